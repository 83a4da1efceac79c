package lab

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// newSetupPlay starts agents that have two networks, and no address in their configuration.
// Corosync uses the second network.
func newSetupPlay(t *testing.T) *play {
	u := newPlay(t, 2*time.Minute, Options{SecondNetwork: true})
	for _, n := range u.lab.Nodes {
		text, err := os.ReadFile(n.configFile())
		u.must(err)
		u.must(os.WriteFile(n.configFile(), regexp.MustCompile(`advertise = .*\n`).ReplaceAll(text, nil), 0o644))
	}
	u.startAll(u.lab.Nodes...)
	return u
}

// shows waits until the output of trinas status on a node has these words.
func (u *play) shows(n *Node, words string) {
	u.t.Helper()
	u.must(n.Await(u.ctx, words, func(ctx context.Context) (bool, error) {
		time.Sleep(10 * PollInterval) // each attempt starts a process
		out, err := n.CLI(ctx, "status")
		return strings.Contains(string(out), words), fmt.Errorf("%s%v", out, err)
	}))
}

func (u *play) logged(n *Node, pattern string) {
	u.t.Helper()
	if log, err := os.ReadFile(n.LogFile()); err != nil || !regexp.MustCompile(pattern).Match(log) {
		u.t.Errorf("the log of %s lacks %q (%v):\n%s", n.Name, pattern, err, log)
	}
}

// Goal: later nodes use the network from trinas init, whichever address they join through, and pass
// it on. An automatic join without an address there is refused visibly, until the address exists.
func TestSetup_InheritedNetwork(t *testing.T) {
	t.Parallel()
	u := newSetupPlay(t)
	n1, n2, n3 := u.lab.Nodes[0], u.lab.Nodes[1], u.lab.Nodes[2]
	u.says(n1, 0, "Network:  10.78.0.0/24, address 10.78.0.1:7370 on eth1", "init", "--network", "10.78.0.0/24")
	u.logged(n1, "shares eth1 with corosync's only link")
	inv, err := n1.Invite(u.ctx)
	u.must(err)
	u.says(n2, 0, "address 10.78.0.2:7370 on eth1", "join", n1.Addr, "--token", inv.Token)

	u.stopNodes(n2)
	u.startAll(n2)
	u.must(runAll(u.ctx, "ip -n "+n3.NS+" addr del 10.78.0.3/24 dev eth1", "ip -n "+n3.NS+" route add 10.78.0.0/24 dev eth0"))
	inv, err = n2.Invite(u.ctx)
	u.must(err)
	const refusal = "this host has no address in the cluster's storage network 10.78.0.0/24"
	u.says(n3, 1, refusal, "join", n2.Addr, "--token", inv.Token)
	u.must(os.MkdirAll(filepath.Join(n3.proxmox, "priv"), 0o700))
	u.must(os.MkdirAll(filepath.Join(n3.proxmox, "nodes", n3.Name), 0o755))
	u.shows(n3, "This node cannot join automatically: "+refusal)
	u.must(runAll(u.ctx, "ip -n "+n3.NS+" route del 10.78.0.0/24 dev eth0", "ip -n "+n3.NS+" addr add 10.78.0.3/24 dev eth1"))
	u.shows(n3, "10.78.0.3:7370")
	u.shows(n3, "nodes connected 3 of 3")
	u.logged(n3, `node-set-up.*address=10\.78\.0\.3:7370`)
}

// Goal: in a cluster without a storage network, a node advertises the address from which it reaches
// the member, and keeps it after a restart. peer.network then moves it.
func TestSetup_Route(t *testing.T) {
	t.Parallel()
	u := newSetupPlay(t)
	n1, n2 := u.lab.Nodes[0], u.lab.Nodes[1]
	configure := func(n *Node, line string) {
		u.stopNodes(n)
		text, err := os.ReadFile(n.configFile())
		u.must(err)
		u.must(os.WriteFile(n.configFile(), []byte(strings.Replace(string(text), "[peer]\n", "[peer]\n"+line+"\n", 1)), 0o644))
		u.startAll(n)
	}
	configure(n1, `advertise = "10.77.0.1:7370"`)
	u.says(n1, 0, "address 10.77.0.1:7370 on eth0", "init")
	if log, _ := os.ReadFile(n1.LogFile()); strings.Contains(string(log), "corosync's") {
		t.Errorf("a warning about a link that corosync does not use:\n%s", log)
	}
	inv, err := n1.Invite(u.ctx)
	u.must(err)
	u.says(n2, 0, "address 10.78.0.2:7370 on eth1", "join", "10.78.0.1", "--token", inv.Token)
	configure(n2, "")
	u.shows(n2, "nodes connected 2 of 2")
	if st, err := n2.Status(u.ctx); err != nil || st.Node.Address != "10.78.0.2:7370" {
		t.Errorf("after a restart: %+v, %v", st.Status, err)
	}
	configure(n2, `network = "10.77.0.0/24"`)
	u.must(n1.Await(u.ctx, "the new address", func(ctx context.Context) (bool, error) {
		st, err := n1.Status(ctx)
		return err == nil && st.Nodes[1].Address == "10.77.0.2:7370", err
	}))
}

// Goal: a playbook can run twice, and on all nodes at once. It fails only where it asks for something else.
func TestSetup_IfNotExists(t *testing.T) {
	t.Parallel()
	u := newPlay(t, 2*time.Minute, Options{})
	u.startAll(u.lab.Nodes...)
	n1, n2, n3 := u.lab.Nodes[0], u.lab.Nodes[1], u.lab.Nodes[2]
	words := func(line string) []string { return strings.Fields(line + " --if-not-exists --json") }
	for run, changed := range []string{`"changed": true`, `"changed": false`} {
		u.says(n1, 0, changed, words("init --name office --network "+Subnet+" --data-dir "+n1.DataDir())...)
		for i, flag := range []string{"", " --witness"} {
			inv, err := n1.Invite(u.ctx)
			u.must(err)
			u.says(u.lab.Nodes[i+1], 0, changed, words("join "+n1.Addr+" --token "+inv.Token+flag)...)
		}
		var all sync.WaitGroup
		var creators atomic.Int32
		for _, n := range []*Node{n1, n2} {
			all.Go(func() {
				out, err := n.CLI(u.ctx, words("volume create vms --replicas 2")...)
				if err != nil {
					t.Error(err)
				} else if strings.Contains(string(out), `"changed": true`) {
					creators.Add(1)
				}
			})
		}
		if all.Wait(); int(creators.Load()) != 1-run {
			t.Errorf("run %d: %d nodes have created the volume", run+1, creators.Load())
		}
	}
	u.says(n1, 0, `"token": "trinas1.`, words("init --name office")...)
	u.says(n1, 1, "exists already", "volume", "create", "vms")
	u.says(n3, 1, "correct --witness", words("join "+n1.Addr)...)
	for line, want := range map[string]string{
		"init --name other":                         "correct --name",
		"init --name office --node n9":              "correct --node",
		"init --name office --data-dir /none/other": "correct --data-dir",
		"init --name office --network 10.78.0.0/24": "correct --network",
		"join 10.77.0.9 --token trinas1.0.0":        "correct the address",
		"volume create vms --replicas 1":            "correct --replicas",
		"volume create vms --pool hdd":              "correct --pool",
		"volume create vms --no-trash":              "has a trash",
	} {
		u.says(n2, 1, want, words(line)...)
	}
}
