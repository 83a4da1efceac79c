package hostcmd

import (
	"encoding/binary"
	"hash/crc32"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/cli/clitest"
	"trinas/replica"
)

// Goal: a log or a checkpoint of a newer format is found before a start, and a damaged header is not
// taken for one. Method: the files of a real agent, with changed headers.
func TestPreflight_NewerFormat(t *testing.T) {
	a := agenttest.StartCluster(t, 1, clitest.RunAgent())[0]
	if _, err := clitest.Run(t, "--socket", a.Config.Control.Socket, "volume", "create", "vms"); err != nil {
		t.Fatal(err)
	}
	if err := a.Stop(); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		files        string
		sum, refused bool
	}{{"volumes/*/checkpoint", true, true}, {"volumes/*/checkpoint", false, false}, {replica.LogDir + "/*1.wal", false, true}} {
		paths, _ := filepath.Glob(filepath.Join(a.Config.DataDir, c.files))
		if len(paths) != 1 {
			t.Fatalf("%s: %q", c.files, paths)
		}
		b, err := os.ReadFile(paths[0])
		if err != nil {
			t.Fatal(err)
		}
		b[8] += 50
		if c.sum {
			binary.LittleEndian.PutUint32(b[28:], crc32.Checksum(b[:28], crc32.MakeTable(crc32.Castagnoli)))
		}
		if err := os.WriteFile(paths[0], b, 0o600); err != nil {
			t.Fatal(err)
		}
		out, _ := clitest.Run(t, "agent", "--preflight=member", "--data-dir", a.Config.DataDir, "--config", os.DevNull)
		if refused := strings.Contains(out, paths[0]) && strings.Contains(out, "install the trinas version"); refused != c.refused || !refused && out != "null\n" {
			t.Errorf("%+v: %s", c, out)
		}
	}
}
