package lab

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"
)

// comesToSay waits until trinas status has these words on a node.
func (u *play) comesToSay(n *Node, words string) {
	u.t.Helper()
	u.must(n.Await(u.ctx, words, func(ctx context.Context) (bool, error) {
		out, err := n.CLI(ctx, "status")
		said := fmt.Sprint(string(out), err)
		return strings.Contains(said, words), fmt.Errorf("it says %s", said)
	}))
}

func (u *play) kill(n *Node) {
	n.Kill(syscall.SIGKILL)
	_ = n.Wait(u.ctx) // killed: an error
}

// Goal: one node becomes two and a witness at another site while a guest writes; then any of them may fail, the witness stays small, and every
// command knows what it is. Its machine becomes a third node with data. Method: real agents and the command line, as typed.
func TestWitness(t *testing.T) {
	t.Parallel()
	u := newPlay(t, 5*time.Minute, Options{Witness: true})
	ctx, l := u.ctx, u.lab
	n1, n2, w := l.Nodes[0], l.Nodes[1], l.Nodes[2]
	if _, err := os.Stat("/dev/net/tun"); err == nil && os.Geteuid() == 0 {
		u.must(l.MoveAway(ctx, w, WitnessLink()))
	}
	for _, n := range l.Nodes {
		u.must(n.Start(ctx))
	}
	u.says(n1, 0, "No node may fail until", "init")
	u.says(n1, 0, "Only n1 keeps it", "volume", "create", "v")
	guest := NewWriter(n1.File("v", "disk", true), 256, 4096)
	writing, stop := context.WithCancel(ctx)
	defer stop()
	written := make(chan error, 1)
	go func() { written <- guest.Run(writing) }()

	u.must(n2.Join(ctx, n1))
	u.comesToSay(n2, "no node may fail: volume v is on n1 alone; two nodes need each other")
	u.must(w.Join(ctx, n1))
	for _, lost := range []*Node{w, n2} {
		u.comesToSay(n1, "one more node may fail")
		u.kill(lost)
		u.comesToSay(n1, "no node may fail: "+lost.Name+" is not connected")
		u.awaitWrites(guest, 100)
		u.must(lost.Start(ctx))
	}
	u.comesToSay(n1, "one more node may fail")
	stop()
	u.must(<-written)
	u.kill(n1)
	hasAll := func(n *Node) {
		t.Helper()
		if losses, err := guest.Check(ctx, n.File("v", "disk", false)); err != nil || losses.First != "" {
			t.Errorf("through %s: %v, %+v", n.Name, err, losses)
		}
	}
	hasAll(n2)
	u.must(n1.Start(ctx))
	u.allUpToDate()

	u.says(n1, 0, "2 UpToDate, 1 witness UpToDate", "volume", "list")
	u.says(n1, 0, "connected, witness", "node", "list")
	u.says(n1, 0, "one-copy", "events", "--json")
	u.says(n1, 0, "All replicas are the same", "verify", "v")
	u.says(n1, 0, "", "keys", "renew")
	u.says(w, 1, "do that on a node with data", "volume", "create", "more")
	if out, err := w.CLI(ctx, "check"); !strings.Contains(fmt.Sprint(string(out), err), "margin") || strings.Contains(string(out), "nfs.listen") {
		t.Errorf("check on the witness: %v: %s", err, out)
	}
	_, peak, err := Memory(w.PID())
	u.must(err)
	var kib int
	du, err := exec.Command("du", "-sk", w.DataDir()).Output()
	u.must(err)
	_, err = fmt.Sscan(string(du), &kib)
	u.must(err)
	if t.Logf("the witness takes %d MiB of memory, %d KiB of disk", peak>>20, kib); peak > 64<<20 || kib > 4<<10 {
		t.Error("that is more than 64 MiB, or 4 MiB")
	}

	u.kill(w)
	u.says(w, 1, "witness n3, which has no data", "rescue", "list", w.DataDir())
	u.says(n1, 0, " --witness\n\nWithout --witness", "node", "replace", w.Name)
	inv, err := n1.control.ReplaceNode(ctx, w.Name)
	u.must(err)
	u.says(w, 0, "", "wipe", "--data-dir", w.DataDir(), "--yes", w.Name)
	u.must(runAll(ctx, "ip -n "+l.net.hub.NS+" link set dev port3 master br0")) // it is brought to the others
	u.must(w.Start(ctx))
	u.says(w, 0, "has joined", "join", inv.Address, "--token", inv.Token)
	u.must(n1.AwaitUpToDate(ctx, "v", w.Name))
	u.comesToSay(n1, "connected 3 of 3")
	u.says(n1, 0, "3 UpToDate", "volume", "list")
}

// Goal: when the node is lost that alone was up to date, the other one serves nothing, says why, and goes on when it is told to.
func TestWitness_Forced(t *testing.T) {
	t.Parallel()
	u := newPlay(t, 4*time.Minute, Options{Witness: true})
	ctx, l := u.ctx, u.lab
	n1, n2 := l.Nodes[0], l.Nodes[1]
	u.must(l.Form(ctx))
	u.must(l.CreateVolume(ctx, "v"))
	u.writeThroughAll()
	u.comesToSay(n1, "one more node may fail")
	u.kill(n2)
	u.must(NewWriter(n1.File("v", "alone", true), 1, 4096).Write(ctx, 1))
	u.kill(n1)
	u.must(n2.Launch(ctx))
	u.comesToSay(n2, "no node may fail: volume v waits for n1, which alone has its newest writes")
	u.says(n2, 2, "trinas node survive --without n1, on the other node with data, continues WITHOUT THE WRITES", "status")
	u.says(n2, 1, "continues with the replica on n2, and may lack writes", "node", "survive", "--without", "n1")
	u.says(n2, 0, "continues without n1", "node", "survive", "--without", "n1", "--yes")
	for number := range u.files {
		u.read(n2, number)
	}
}

// Goal: no witness joins while a node is of the first release, neither through that one nor through another; after the upgrade it does, and
// a volume that the first release has made gets it by one command.
func TestWitness_OlderNode(t *testing.T) {
	t.Parallel()
	old, now := programAt(t, firstRelease), currentProgram(t)
	u := newPlay(t, 4*time.Minute, Options{Witness: true})
	ctx, l := u.ctx, u.lab
	n1, n2, w := l.Nodes[0], l.Nodes[1], l.Nodes[2]
	n1.binary = old
	if err := l.Form(ctx); err == nil || !strings.Contains(err.Error(), "upgrade node n1") {
		t.Fatalf("through the older node: %v", err)
	}
	if err := w.Join(ctx, n2); err == nil || !strings.Contains(err.Error(), "node n1 is of an older version") {
		t.Fatalf("through the newer node: %v", err)
	}
	u.says(n1, 0, "", "volume", "create", "v", "--replicas", "1")
	u.writeThroughAll()
	u.kill(n1)
	n1.binary = now
	u.must(n1.Start(ctx))
	u.comesToSay(n1, "connected 2 of 2")
	u.must(w.Join(ctx, n1))
	u.says(n1, 0, "requested number of replicas", "volume", "replicas", "v", "2")
	u.allUpToDate()
	u.readThroughAll()
}
