package power

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"trinas/agent/internal/disarm"
	"trinas/agent/pve"
)

// Goal: the host powers off by its deadline, although it has no quorum and another host does not answer. The
// result names all that has failed. No real command runs.
func TestSiteShutdown_DespiteFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		const members = `{"nodelist": {"N1": {"online": 1}, "n2": {"online": 1}, "n3": {"online": 1}, "n4": {"ip": "192.0.2.4"}}}`
		if err := errors.Join(os.Mkdir(dir+"/nodes", 0o700), os.Mkdir(dir+"/ha", 0o700), os.WriteFile(dir+"/.members", []byte(members), 0o600),
			os.WriteFile(dir+"/ha/resources.cfg", []byte("vm: 100\n"), 0o600)); err != nil {
			t.Fatal(err)
		}
		var calls []string
		run := func(ctx context.Context, command string, args ...string) error {
			if command == "systemctl" {
				calls = append(calls, args[0])
			} else if args[1] == "/nodes/n3/status" {
				<-ctx.Done()
			}
			return nil
		}
		s := SiteShutdown{Host: disarm.Host{Dir: pve.Dir(dir), Name: "n1", Run: run, Say: func(string) {}}, All: true, DeadlineFile: dir + "/d/f"}
		s.Announcement = OfSite(dir + "/socket")
		result, err := s.Run(t.Context(), 2*time.Minute)
		for _, want := range []string{"no quorum", "run trinas shutdown on n3", "n4 is offline"} {
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("the error lacks %q: %v", want, err)
			}
		}
		if _, err := os.Stat(string(s.Announcement)); err != nil {
			t.Errorf("the shutdown is not announced: %v", err)
		}
		deadline, _ := os.ReadFile(s.DeadlineFile)
		if !slices.Equal(result.Hosts, []string{"n2", "n1"}) || !slices.Equal(calls, []string{"daemon-reload", "poweroff"}) ||
			!strings.Contains(string(deadline), "JobTimeoutSec=90\n") {
			t.Errorf("%+v after %q, with\n%s", result, calls, deadline)
		}
	})
}
