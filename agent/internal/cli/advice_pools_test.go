package cli

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"

	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/cli/clitest"
	"trinas/agent/internal/cli/clustercmd"
	"trinas/replica"
)

// adviseOnPools also takes a pool through its life on three nodes.
func adviseOnPools(a *admin) {
	site, dirs := map[string]*adviceNode{}, map[*adviceNode]string{}
	start := func(name string) *adviceNode {
		dir := agenttest.PoolDir(a.t)
		n := a.newNodeWith(site, name, agenttest.Config(a.t))
		dirs[n] = dir
		return n
	}
	n1, n2, n3 := start("n1"), start("n2"), start("n3")
	n2.join(n1.Says("init", ""))
	n3.join(n1.Says("token", ""))
	n1.Says("volume create vm", "is created")
	image := agenttest.ImagePath(100, 0)
	clitest.WriteFiles(a.t, n1.Agent, map[string]clitest.SparseFile{image: clitest.Dense(adviceImage)})
	n1.Says("pool add hdd "+dirs[n1], "Node n1 has pool hdd")
	n1.Says("volume set vm --pool hdd", "error: volume vm cannot move to pool hdd: pool hdd is missing on n2 and n3")
	n2.Says("pool add hdd "+dirs[n2], "")
	n3.Says("pool add hdd "+dirs[n3], "")
	n1.awaitOK()

	a.t.Log("a move that fails")
	obstacle := filepath.Join(clitest.PoolSubdir(a.t, dirs[n1]), "rebuild") // where the copy is filled
	a.must(os.RemoveAll(obstacle))
	a.must(os.WriteFile(obstacle, nil, 0o600))
	n2.Says("volume set vm --pool hdd", "error: the replica of vm on n1 cannot move to pool hdd")
	p := n2.problem("pool-move-failed")
	if out := p.follow("volume set"); !strings.Contains(out, "All replicas of vm are in pool default") {
		a.t.Errorf("the cancellation says %q", out)
	}
	p.ends()
	a.must(os.Remove(obstacle))
	n2.Says("volume set vm --pool hdd", "All replicas of vm are in pool hdd")
	n1.ComesToSay("events", "The replica of volume vm on n3 moved from pool default to pool hdd")

	a.t.Log("a lost disk")
	a.must(os.Rename(clitest.PoolSubdir(a.t, dirs[n3]), filepath.Join(agenttest.PoolDir(a.t), "unmounted")))
	p = n1.problem("pool-failed")
	n1.Says("pool list", "Pool hdd on n3 is unavailable")
	n3.Says("image export vm "+image+" -", string(adviceImage))
	if left, err := os.ReadDir(dirs[n3]); err != nil || len(left) > 0 {
		a.t.Errorf("the empty mount point has %v (%v)", left, err)
	}
	n1.awaitHealth("only that problem", func(l []replica.Problem) bool { return len(l) == 1 })
	if out := p.follow("pool rebuild"); !strings.Contains(out, "has given up the old one.\nIts replicas of vm are copied") ||
		!strings.Contains(out, "rebuilt and UpToDate") {
		a.t.Errorf("the rebuild says %q", out)
	}
	p.ends()
	n1.awaitOK()
	n1.Says("verify vm", "All replicas are the same")

	a.t.Log("a replaced node")
	a.must(n3.Stop())
	n4 := start("n4")
	n4.join(n1.Says("node replace n3", ""))
	p = n1.problem("pool-missing")
	p.follow("pool add", "DIRECTORY", dirs[n3])
	p.ends()
	n1.awaitOK()
	n1.Says("verify vm", "All replicas are the same")

	a.must(n2.Stop())
	n1.ComesToSay("pool list", "The pools of n2 are unknown")
	var listing clustercmd.PoolListing
	a.must(json.Unmarshal([]byte(n1.Says("pool list --json", "")), &listing))
	var got []string
	for _, p := range listing.Pools {
		got = append(got, p.Name+"@"+p.Node+":"+strings.Join(p.Volumes, ","))
	}
	if want := "default@n1: default@n4: hdd@n1:vm hdd@n4:vm"; strings.Join(got, " ") != want {
		a.t.Errorf("the list has %q, want %q", got, want)
	}
}
