package stopped

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/setup"
)

// agentFunc stands in for an agent.
type agentFunc func() (control.Status, error)

func (f agentFunc) Status(context.Context) (control.Status, error) { return f() }

// Goal: a host continues as the node on its disk, unless it is another node already.
func TestResume(t *testing.T) {
	found, member := newNode(t).DataDir, newNode(t).DataDir
	absent := agentFunc(func() (control.Status, error) { return control.Status{}, errors.New("refused") })
	for dataDir, want := range map[string]string{t.TempDir(): "", member: "a member of a cluster already"} {
		file := t.TempDir() + "/trinas.toml"
		must(t, os.WriteFile(file, fmt.Appendf(nil, "data_dir = %q\nstate_dir = %q\n[node]\nname = \"n1\"\n", dataDir, t.TempDir()), 0o600))
		cfg, err := config.Load(file, false)
		must(t, err)
		r, refusal := Resume(t.Context(), setup.This(cfg, file), absent, found)
		cfg, err = config.Load(file, false)
		must(t, err)
		if (refusal == nil) != (want == "") || !strings.Contains(fmt.Sprint(refusal), want) || (cfg.DataDir == found) != (want == "") || r.Running {
			t.Errorf("%+v and %v, want %q; the data directory is %s", r, refusal, want, cfg.DataDir)
		}
	}
}
