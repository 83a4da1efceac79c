package clustercmd

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/cli/clitest"
	"trinas/replica"
	"trinas/test/need"
)

// Goal: with real agents, an admin changes the number of replicas, moves one, replaces a node that is dead by a new one with its
// name, and removes a node, by the command line; each command ends when it is done and says so.
func TestCommand_Move(t *testing.T) {
	need.LongRun(t) // six agents
	ctx := t.Context()
	agents := map[string]*control.Client{}
	sockets, dirs := map[string]string{}, map[string]string{}
	stops := map[string]func() error{}
	begin := func(label, name string) *control.Client {
		c := agenttest.Config(t)
		c.Node = config.Node{Name: name}
		agents[label], stops[label] = clitest.StartAgent(t, c)
		sockets[label], dirs[label] = c.Control.Socket, c.DataDir
		return agents[label]
	}
	agenttest.WaitFor(t, begin("n1", "n1"), "waiting", agenttest.InState(control.Waiting))
	if _, err := agents["n1"].Init(ctx, "home", ""); err != nil {
		t.Fatal(err)
	}
	join := func(label, name string, inv control.Invitation) {
		t.Helper()
		agenttest.WaitFor(t, begin(label, name), "waiting", agenttest.InState(control.Waiting))
		if err := agents[label].Join(ctx, "", inv.Address, inv.Token); err != nil {
			t.Fatalf("%s: %v", label, err)
		}
	}
	for i := 2; i <= 4; i++ {
		inv, err := agents["n1"].Token(ctx)
		if err != nil {
			t.Fatal(err)
		}
		join(fmt.Sprintf("n%d", i), fmt.Sprintf("n%d", i), inv)
	}
	run := func(want string, args ...string) {
		t.Helper()
		out, err := clitest.Run(t, append(args, "--socket", sockets["n1"])...)
		if err != nil || !strings.Contains(out, want) {
			t.Fatalf("trinas %s: %v, %q does not say %q", strings.Join(args, " "), err, out, want)
		}
	}
	run("exported as /vms", "volume", "create", "vms")
	run("of replicas: 1", "volume", "replicas", "vms", "1")
	run("of replicas: 3", "volume", "replicas", "vms", "3")
	st, err := agents["n1"].Status(ctx)
	if err != nil {
		t.Fatal(err)
	}
	without := "n4"
	for _, n := range st.Nodes {
		if !strings.Contains(fmt.Sprint(st.Volumes[0].Replicas), "{"+n.Name+" ") {
			without = n.Name
		}
	}
	if without == "n1" { // which is asked all the time, and lives to the end
		run("has left n4", "volume", "move", "vms", "n4", without)
		without = "n4"
	}
	from := "n2"
	if without == from {
		from = "n3"
	}
	run("has left "+from, "volume", "move", "vms", from, without)
	run(without, "node", "list")
	volumes := filepath.Join(dirs[from], "volumes")
	agenttest.WaitFor(t, agents["n1"], from+" without data", func(control.Status) bool {
		left, err := os.ReadDir(volumes)
		return err != nil || len(left) == 0
	})

	// A node with a replica dies permanently, and a new machine takes its name.
	dead := without
	if err := stops[dead](); err != nil {
		t.Fatal(err)
	}
	inv, err := agents["n1"].ReplaceNode(ctx, dead)
	if err != nil {
		t.Fatal(err)
	}
	join("new", dead, inv)
	agenttest.WaitFor(t, agents["n1"], "the dead node replaced", func(st control.Status) bool {
		good := len(st.Nodes) == 4 && len(st.Volumes[0].Leaving) == 0
		for _, r := range st.Volumes[0].Replicas {
			good = good && r.State == "UpToDate"
		}
		for _, n := range st.Nodes {
			good = good && n.Connected
		}
		return good
	})
	run("is not in the cluster any more.\nThe cluster has new keys: the copy on "+from, "node", "remove", from)
	run("The cluster has new keys.\n", "keys", "renew")
	run("by the present keys", "keys", "list")
	if out, err := clitest.Run(t, "node", "remove", dead, "--socket", sockets["n1"]); err == nil || !strings.Contains(err.Error(), "trinas node replace") {
		t.Errorf("remove a node that nobody can stand in for: %v, %q", err, out)
	}
}

// Goal: a move whose replica had to stay is not called done.
func TestMoveEnd(t *testing.T) {
	at := func(nodes ...string) (v replica.VolumeStatus) {
		v.Name = "vms"
		for _, n := range nodes {
			v.Replicas = append(v.Replicas, replica.ReplicaStatus{Node: n})
		}
		return v
	}
	moving := at("n1", "n2", "n4")
	moving.Leaving = []string{"n3"}
	for _, c := range []struct {
		v    replica.VolumeStatus
		over bool
		say  string
	}{{moving, false, "how far"}, {at("n1", "n2", "n4"), true, ""}, {at("n1", "n2", "n3"), true, "the replica of vms stays on n3"}} {
		if over, say := moveEnd(c.v, "n3", "how far"); over != c.over || !strings.HasPrefix(say, c.say) || (say == "") != (c.say == "") {
			t.Errorf("%v: over %t, %q", c.v.Replicas, over, say)
		}
	}
}
