package imagecmd

import (
	"strings"
	"testing"

	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/cli/clitest"
)

// Goal: a node with a replica and one without list the same changes, and name a missing snapshot.
func TestImageDiff(t *testing.T) {
	agents := agenttest.StartCluster(t, 2, clitest.RunAgent())
	a, ctx := agents[0], t.Context()
	const file = "images/100/vm-100-disk-0.raw"
	if _, err := a.CreateVolume(ctx, "vm", 1); err != nil {
		t.Fatal(err)
	}
	for i, name := range []string{"a", "b"} {
		clitest.WriteFiles(t, a, map[string]clitest.SparseFile{file: {Size: uint64(i+1) << 30, Data: []byte("end")}})
		if err := a.TakeSnapshot(ctx, "vm", name, []string{file}); err != nil {
			t.Fatal(err)
		}
	}
	for _, a := range agents {
		diff := []string{"--socket", a.Config.Control.Socket, "image", "diff", "vm:100/vm-100-disk-0.raw", "a"}
		const want = "OFFSET      LENGTH  TYPE\n2147479552  4096    data\n4.0 KiB written and 0 B discarded, of 2.0 GiB\n"
		if out, err := clitest.Run(t, append(diff, "b")...); out != want || err != nil {
			t.Errorf("on %s: %q, %v", a.Config.Node.Name, out, err)
		}
		if _, err := clitest.Run(t, append(diff, "c")...); err == nil || !strings.Contains(err.Error(), `no such snapshot: "c"`) {
			t.Errorf("a missing snapshot: %v", err)
		}
	}
}
