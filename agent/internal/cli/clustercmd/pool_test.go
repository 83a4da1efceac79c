package clustercmd

import (
	"fmt"
	"net/http"
	"os"
	"strconv"
	"strings"
	"testing"

	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/cli/clitest"
	"trinas/replica"
)

// Goal: the commands add, use and remove a pool, and each mistake is refused with its cause and leaves
// nothing behind. Method: one real agent. TestAdvice has three, and a rebuild.
func TestPool(t *testing.T) {
	disk := agenttest.PoolDir(t)
	n := &clitest.Site{T: t, Agent: agenttest.StartCluster(t, 1, clitest.RunAgent())[0]}
	dir, shared := disk+"/new", t.TempDir()
	for _, step := range [][2]string{
		{"pool add hdd " + shared + " --on-root", "error: directory " + shared + " for pool hdd: it is on the same file system as the data directory"},
		{"pool add hdd " + disk + "/no/parent", "error: directory " + disk + "/no/parent for pool hdd: " + disk + "/no does not exist"},
		{"pool add default " + dir, "error: node n1 has pool default already"},
		{"pool add h/d " + dir, `error: pool name "h/d"`},
		{"pool remove hdd", `error: node n1 has no pool "hdd"`},
		{"pool rebuild default", "error: pool default is the data directory"},
		{"volume create bulk --pool hdd", `error: create volume "bulk": it needs pool hdd`},
		{"volume create bulk --pool=", "error: --pool is empty"},
	} {
		n.Says(step[0], step[1])
	}
	if left, _ := os.ReadDir(disk); len(left) > 0 {
		t.Errorf("the refused commands have left %v", left)
	}
	for _, step := range [][2]string{
		{"pool add hdd " + dir + " --if-not-exists --json", `"changed": true`},
		{"pool add hdd " + dir + " --if-not-exists --json", `"changed": false`},
		{"pool add hdd " + disk + "/other --if-not-exists", "error: node n1 has pool hdd already"},
		{"pool add hdd " + dir, "Node n1 has pool hdd"},
		{"pool add hdd " + dir + " --json", `"file_system": "tmpfs"`},
		{"pool add other " + disk + "/other", "error: directory " + disk + "/other for pool other: it is on the same file system as pool hdd"},
		{"pool move hdd " + dir, "Pool hdd is in " + dir + " already"},
		{"pool move hdd " + disk + "/other", "error: directory " + disk + "/other for pool hdd: it is on the same file system as pool hdd"},
		{"pool rebuild hdd", "error: pool hdd on node n1 is in service"},
		{"volume create bulk --pool hdd", "Its replicas are in pool hdd"},
		{"volume show bulk --json", `"trash": "3d"`},
		{"pool list", dir + "  bulk\n"},
		{"pool remove hdd", "error: pool hdd on node n1 is used by volume bulk"},
		{"volume set bulk --pool=", "error: --pool is empty"},
		{"volume set bulk --pool default --json", `"done": true`},
		{"volume set bulk --pool hdd --wait=false", "Volume bulk is moving to pool hdd"},
		{"volume set bulk --pool hdd", "All replicas of bulk are in pool hdd"},
	} {
		n.Says(step[0], step[1])
	}
	for line, want := range map[string]string{"pool remove": "hdd\n:4", "pool rebuild": "hdd\n:4", "volume set bulk --pool": "default\nhdd\n:4"} {
		args := append(append([]string{"__complete", "--socket", n.Config.Control.Socket}, strings.Fields(line)...), "")
		if out, err := clitest.Run(t, args...); err != nil || !strings.HasPrefix(out, want) {
			t.Errorf("trinas %s completes %q (%v), want %q", line, out, err, want)
		}
	}

	t.Log("the disk gets another mount point")
	moved := disk + "/moved"
	if err := os.Rename(dir, moved); err != nil {
		t.Fatal(err)
	}
	n.ComesToSay("volume list", "Failed")
	n.Says("pool rebuild hdd", "error: volume bulk has its only replica on the old disk")
	n.Says("pool add hdd "+moved, "Node n1 has pool hdd")
	n.ComesToSay("volume list", "UpToDate")
	n.Says("volume set bulk --pool default", "All replicas of bulk are in pool default")
	n.Says("pool remove hdd", "Pool hdd is removed")
	if left, err := os.ReadDir(moved); err != nil || len(left) > 0 {
		t.Errorf("the removed pool has left %v (%v)", left, err)
	}
}

// Goal: an agent that knows no pools is asked in a way that it refuses. Method: a stand-in checks the level
// as every released agent does.
func TestPool_OlderAgent(t *testing.T) {
	socket := clitest.StandIn(t, func(w http.ResponseWriter, r *http.Request) {
		if level, _ := strconv.Atoi(r.Header.Get(control.LevelHeader)); level > 13 {
			w.WriteHeader(http.StatusUpgradeRequired)
			fmt.Fprint(w, `{"error":"too old"}`)
			return
		}
		fmt.Fprint(w, `{}`)
	})
	for _, line := range []string{"volume create bulk --pool hdd", "pool add hdd /none/hdd", "pool remove hdd"} {
		if out, err := clitest.Run(t, append(strings.Fields(line), "--socket", socket)...); err == nil || err.Error() != "too old" {
			t.Errorf("trinas %s: %q, %v", line, out, err)
		}
	}
}

// Goal: a move counts as complete only when every replica is known to be in the pool.
func TestPoolMove_Progress(t *testing.T) {
	const current = replica.UpToDate
	for _, tt := range []struct {
		second    replica.ReplicaStatus
		connected bool
		over      bool
		how       string
	}{
		{replica.ReplicaStatus{State: current}, true, true, ""},
		{replica.ReplicaStatus{State: current}, false, false, "n2 is unreachable"},
		{replica.ReplicaStatus{State: replica.Failed}, true, true, "on n2 has failed"},
		{replica.ReplicaStatus{State: current, Pool: "hdd"}, true, false, "1 of 2 replicas in pool default"},
		{replica.ReplicaStatus{State: current, Pool: "hdd", PoolMove: &replica.PoolMove{To: "default", DoneBytes: 1 << 20, TotalBytes: 2 << 20}},
			true, false, "n2 has copied 1.0 MiB of 2.0 MiB"},
		{replica.ReplicaStatus{State: current, Pool: "hdd", PoolMove: &replica.PoolMove{To: "default", Failure: "no space"}}, true, true, "no space"},
	} {
		tt.second.Node = "n2"
		over, how := (&poolMove{volume: "vm", pool: replica.DefaultPool}).progress(replica.Status{
			Nodes: []replica.NodeStatus{{Name: "n1", Connected: true}, {Name: "n2", Connected: tt.connected}},
			Volumes: []replica.VolumeStatus{{Name: "vm", Replicas: []replica.ReplicaStatus{
				{Node: "n1", State: current}, tt.second, {Node: "w", Role: replica.RoleWitness}}}},
		})
		if over != tt.over || !strings.Contains(how, tt.how) || (how == "") != (tt.how == "") {
			t.Errorf("%+v: %t, %q; want %t, %q", tt.second, over, how, tt.over, tt.how)
		}
	}
}
