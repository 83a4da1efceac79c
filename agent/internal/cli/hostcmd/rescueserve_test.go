package hostcmd

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/willscott/go-nfs"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/cli/clitest"
	"trinas/nfsgw/nfs3"
)

// Goal: rescue serve lists the blocks that a client could not read, and then fails. Method: a real agent
// writes a file, whose object is then removed.
func TestRescueServe_ListsRefusedBlocks(t *testing.T) {
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	agent := agenttest.StartCluster(t, 1, func(ctx context.Context, c config.Config) error {
		c.Checkpoint.Interval = config.Duration(time.Second)
		return clitest.RunAgent()(ctx, c)
	})[0]
	_, err := agent.CreateVolume(t.Context(), "vm", 1)
	must(err)
	mount := agent.Mount(t, "vm")
	handle := mount.CreateFile(t, "disk.raw", 5)
	mount.CreateFile(t, "later", 0)
	checkpoints, _ := filepath.Glob(filepath.Join(agent.Config.DataDir, "volumes/*/checkpoint"))
	agenttest.WaitFor(t, agent.Client, "checkpoint", func(control.Status) bool {
		table, _ := os.ReadFile(checkpoints[0])
		return strings.Contains(string(table), "later")
	})
	must(agent.Stop())
	objects, _ := filepath.Glob(filepath.Join(agent.Config.DataDir, "volumes/*/objects/*/*"))
	for _, object := range objects {
		must(os.Remove(object))
	}

	address, ended := agenttest.FreeAddress(t), make(chan error, 1)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	printed, out := io.Pipe()
	var report strings.Builder
	cmd := clitest.NewTree(out, &report)
	cmd.SetArgs([]string{"rescue", "serve", agent.Config.DataDir, "--without-log", "--scratch", t.TempDir(), "--listen", address, "--any-port"})
	go func() {
		ended <- cmd.ExecuteContext(ctx)
		out.Close()
	}()
	_, err = printed.Read(make([]byte, 1)) // it listens before it prints
	must(err)
	go io.Copy(io.Discard, printed)

	client, err := nfs3.Dial(ctx, address, "test", false)
	must(err)
	defer client.Close()
	var res nfs3.ReadRes
	must(client.Call(ctx, nfs.NFSProcedureRead, &nfs3.ReadArgs{FH: handle, Count: 5}, &res))
	interrupt()
	if err := <-ended; res.Status != nfs.NFSStatusIO || err == nil || !strings.Contains(report.String(), "vm/disk.raw: bytes 0-4095 cannot be read") {
		t.Errorf("the read has status %d; the command ends with %v, and reports %q", res.Status, err, &report)
	}
}
