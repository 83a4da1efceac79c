package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"trinas/agent/control"
)

// renumber gives the host of a node whose agent is off another address, and the node's configuration too.
func (u *play) renumber(n *Node, address string) {
	u.t.Helper()
	u.must(runAll(u.ctx, "ip -n "+n.NS+" addr flush dev eth0", "ip -n "+n.NS+" addr add "+address+"/24 dev eth0"))
	n.Addr = address
	u.must(n.configure())
}

// stopAll stops all agents at once, as a loss of power does.
func (u *play) stopAll() {
	for _, n := range u.lab.Nodes {
		n.Kill(syscall.SIGKILL)
	}
	for _, n := range u.lab.Nodes {
		_ = n.Wait(u.ctx) // killed: an error
	}
}

// check is what trinas check says on a node: on its own network, since it connects to the others.
func (n *Node) check(ctx context.Context) []byte {
	out, _ := n.Output(ctx, n.binary, "check", "--config", n.configFile(), "--socket", n.Socket()) // an error: it has found some
	return out
}

// connected waits until each node knows that all have joined, and is connected with them at their addresses.
func (u *play) connected() {
	u.t.Helper()
	for _, n := range u.lab.Nodes {
		u.must(n.Await(u.ctx, "all nodes at their addresses", func(ctx context.Context) (bool, error) {
			st, err := n.Status(ctx)
			if err != nil || st.Status == nil || len(st.Nodes) < len(u.lab.Nodes) {
				return false, err
			}
			for i, other := range st.Nodes {
				if !other.Connected || other.Joining || other.AddressTrouble != "" || other.Address != u.lab.Nodes[i].Addr+":7370" {
					return false, fmt.Errorf("%+v", other)
				}
			}
			return true, nil
		}))
	}
}

// Goal: nodes are given other addresses, one at a time and all at once, while guests write: with the same last numbers in another network
// they find each other by themselves, else one command is enough for each that is missing. Status and check say so in between, and nothing
// that was acknowledged is lost. Method: real agents.
func TestReaddressed(t *testing.T) {
	t.Parallel()
	u := newPlay(t, 4*time.Minute, Options{})
	ctx, l := u.ctx, u.lab
	u.must(l.Form(ctx))
	u.must(l.CreateVolume(ctx, "v"))
	n1, n2, n3 := l.Nodes[0], l.Nodes[1], l.Nodes[2]

	guest := NewWriter(n1.File("v", "disk", true), 64, 4096)
	writing, stopWriting := context.WithCancel(ctx)
	defer stopWriting()
	written := make(chan error, 1)
	go func() { written <- guest.Run(writing) }()
	writesGoOn := func() {
		t.Helper()
		before := guest.Acknowledged()
		u.must(n1.Await(ctx, "further writes", func(context.Context) (bool, error) { return guest.Acknowledged() > before+100, nil }))
	}
	writesGoOn()

	for i, n := range []*Node{n3, n2} {
		n.Kill(syscall.SIGTERM)
		u.must(n.Wait(ctx))
		u.renumber(n, fmt.Sprintf("10.77.0.%d", 200+i))
		u.must(n.Start(ctx))
		u.connected()
		u.allUpToDate()
		writesGoOn()
	}

	u.stopAll()
	began := time.Now()
	for _, n := range l.Nodes {
		u.renumber(n, strings.Replace(n.Addr, "10.77.0.", "10.78.0.", 1))
		u.must(n.Start(ctx))
	}
	writesGoOn()
	t.Logf("a whole network that has moved is back %s after its first agent was started", time.Since(began).Round(time.Second))
	u.connected()

	u.stopAll()
	for i, n := range l.Nodes {
		u.renumber(n, fmt.Sprintf("10.79.0.%d", 31+i))
		u.must(n.Start(ctx))
	}
	time.Sleep(3 * time.Second)
	status, _ := n1.CLI(ctx, "status") // exit status 2: requests wait
	check := n1.check(ctx)
	t.Logf("status and check of the first node while it finds nobody:\n%s\n%s", status, check)
	for _, said := range [][]byte{status, check} {
		if !strings.Contains(string(said), "trinas node address n2 ADDRESS") {
			t.Error("nobody says what to do")
		}
	}
	out, err := n1.CLI(ctx, "node", "address", "n2", "10.79.0.32")
	u.must(err)
	t.Logf("%s", out)
	writesGoOn()
	_, err = n3.CLI(ctx, "node", "address", "n2", "10.79.0.32")
	u.must(err)
	u.connected()
	u.allUpToDate()
	writesGoOn()
	stopWriting()
	u.must(<-written)
	if lost, err := guest.Check(ctx, n3.File("v", "disk", false)); err != nil || lost.Lost+lost.Damaged > 0 {
		t.Errorf("what the guest has written: %+v, %v", lost, err)
	}
}

// Goal: a host whose address changes while its agent runs is followed, without a word in trinas.toml. Method: real agents, of which one finds its
// address out.
func TestReaddressed_Running(t *testing.T) {
	t.Parallel()
	u := newPlay(t, 3*time.Minute, Options{})
	ctx, l := u.ctx, u.lab
	n3 := l.Nodes[2]
	config, err := os.ReadFile(n3.configFile())
	u.must(err)
	peer := fmt.Sprintf("listen = %[1]q\nadvertise = %[1]q\n", n3.Addr+":7370")
	if !strings.Contains(string(config), peer) {
		t.Fatalf("the configuration has no %q", peer)
	}
	u.must(os.WriteFile(n3.configFile(), []byte(strings.Replace(string(config), peer, "", 1)), 0o644))
	u.must(l.Form(ctx))
	u.must(l.CreateVolume(ctx, "v"))
	n3.Addr = "10.77.0.77"
	u.must(runAll(ctx, "ip -n "+n3.NS+" addr flush dev eth0", "ip -n "+n3.NS+" addr add "+n3.Addr+"/24 dev eth0"))
	u.connected()
	u.allUpToDate()
	u.writeThroughAll()
}

// Goal: a machine that is a copy of a running node disturbs nobody: its agent stops, says why and what to do, and is not started again; the
// others name both addresses, once. Method: real agents; guests write through the node that was copied and through another one.
func TestCloned(t *testing.T) {
	t.Parallel()
	u := newPlay(t, 3*time.Minute, Options{})
	ctx, l := u.ctx, u.lab
	u.must(l.Form(ctx))
	u.must(l.CreateVolume(ctx, "v"))
	n1, n2 := l.Nodes[0], l.Nodes[1]
	n2.Kill(syscall.SIGTERM)
	u.must(n2.Wait(ctx))
	host, address, err := l.AddHost(ctx, "copy")
	u.must(err)
	clone := newNode(&Host{Name: "n2", NS: host.NS}, address, filepath.Join(l.Dir, "copy"), n2.binary)
	u.must(clone.configure())
	if out, err := exec.Command("cp", "-a", n2.DataDir()+"/.", clone.DataDir()).CombinedOutput(); err != nil {
		t.Fatalf("copy: %v: %s", err, out)
	}
	u.must(n2.Start(ctx))
	u.allUpToDate()

	writing, stopWriting := context.WithCancel(ctx)
	defer stopWriting()
	written := make(chan error, 2)
	guests := map[string]*Writer{}
	for _, n := range []*Node{n1, n2} {
		guests[n.Name] = NewWriter(n.File("v", "disk-"+n.Name, true), 64, 4096)
		go func() { written <- guests[n.Name].Run(writing) }()
	}
	time.Sleep(2 * time.Second)
	for _, g := range guests {
		u.awaitWrites(g, 1)
		g.Longest()
	}
	began := time.Now().Add(-time.Second)
	u.must(clone.Start(ctx))
	defer func() {
		clone.Kill(syscall.SIGKILL)
		_ = clone.Wait(ctx)
	}()
	var said control.Status
	u.must(clone.Await(ctx, "the end of the copy", func(ctx context.Context) (ended bool, err error) {
		said, err = clone.Status(ctx)
		return err == nil && said.Status == nil, err
	}))
	t.Logf("the copy stops %s after its start, and says: %s", time.Since(began).Round(time.Second), said.Agent.State)
	if !strings.Contains(said.Agent.State, n2.Addr) || !strings.Contains(said.Agent.State, "trinas wipe") {
		t.Error("it does not say where the node is and what to do")
	}
	if _, err := clone.CLI(ctx, "volume", "create", "other"); err == nil || !strings.Contains(err.Error(), n2.Addr) {
		t.Errorf("a command there: %v", err)
	}
	if check := clone.check(ctx); !strings.Contains(string(check), "runs as this same node") {
		t.Errorf("check on the copy:\n%s", check)
	}
	time.Sleep(5 * time.Second)
	for name, g := range guests {
		u.awaitWrites(g, 20)
		t.Logf("the longest write through %s took %s", name, g.Longest()) // TestTwice_Clone bounds it, in virtual time
	}
	stopWriting()
	u.must(errors.Join(<-written, <-written))
	for name, g := range guests {
		if lost, err := g.Check(ctx, n1.File("v", "disk-"+name, false)); err != nil || lost.Lost+lost.Damaged > 0 {
			t.Errorf("what was written through %s: %+v, %v", name, lost, err)
		}
	}
	for _, n := range []*Node{n1, l.Nodes[2]} {
		st, err := n.Status(ctx)
		u.must(err)
		if n := st.Nodes[1]; n.Twice == nil || n.Twice.Older != n2.Addr || n.Twice.Younger != address || !n.Connected {
			t.Errorf("status of the node: %+v", n)
		}
	}
	status, _ := n1.CLI(ctx, "status") // exit status 2: requests wait
	t.Logf("status:\n%s", status)
	events, err := n1.control.Events(ctx, began)
	u.must(err)
	twice := 0
	for _, e := range events.Events {
		t.Logf("event %s %s: %s", e.Event, e.Nodes, e.Text)
		if e.Event == "node-twice" {
			twice++
		}
	}
	if twice != 1 || len(events.Events) > 5 {
		t.Errorf("%d events, of which %d name the copy", len(events.Events), twice)
	}
}
