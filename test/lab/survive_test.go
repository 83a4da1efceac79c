package lab

import (
	"context"
	"slices"
	"syscall"
	"testing"
	"time"

	"trinas/replica"
)

// Goal: an admin who has lost two of three nodes continues with the third one, gets back to three copies, and is not served what the lost ones
// had when they come back. Method: real agents and the command line, as typed.
func TestSurvive(t *testing.T) {
	t.Parallel()
	u := newPlay(t, 4*time.Minute, Options{})
	ctx, l := u.ctx, u.lab
	n1, lost := l.Nodes[0], l.Nodes[1:]
	without := lost[0].Name + "," + lost[1].Name
	u.must(l.Form(ctx))
	u.must(l.CreateVolume(ctx, "v"))
	u.writeThroughAll()
	u.says(n1, 0, "this node", "status")
	u.says(n1, 1, "trinas node remove", "node", "survive", "--without", without, "--yes")
	for _, n := range lost {
		n.Kill(syscall.SIGKILL)
		_ = n.Wait(ctx) // killed: an error
	}
	u.must(n1.Await(ctx, "the loss to show", func(ctx context.Context) (bool, error) {
		v, err := n1.Volume(ctx, "v")
		return err == nil && v.Primary == "", err
	}))
	// The cluster's own group notices the loss on its own timer, which may be later than the volume's.
	u.must(n1.Await(ctx, "the loss of the majority to show", func(ctx context.Context) (bool, error) {
		st, err := n1.Status(ctx)
		return err == nil && slices.ContainsFunc(st.Health.Problems, func(p replica.Problem) bool { return p.Check == "no-majority" }), err
	}))
	u.says(n1, 2, "trinas node survive --without "+without, "status")
	u.says(n1, 1, "nothing was changed", "node", "survive", "--without", without)
	u.says(n1, 0, "continues without", "node", "survive", "--without", without, "--yes")
	for number := range u.files {
		u.read(n1, number)
	}
	f := n1.File("v", u.nextFile(), true)
	u.must(f.Write(ctx, u.content(u.files-1), 0))
	f.Close()
	u.says(n1, 0, "was forced to continue without n2, n3", "status")

	for _, n := range lost { // both at once: they were a majority
		u.must(n.Launch(ctx))
	}
	for _, n := range lost {
		if err := n.Wait(ctx); err == nil {
			t.Errorf("%s stops without an error", n.Name)
		}
		u.must(n.Start(ctx)) // as systemd does
		u.says(n, 2, "removed from its cluster", "status")
		u.says(n, 2, "trinas rescue reads them", "check", "--config", n.configFile())
		u.says(n, 1, "was removed from cluster", "volume", "list")
		n.Kill(syscall.SIGTERM)
		u.must(n.Wait(ctx))
		u.says(n, 0, "Deleted", "wipe", "--data-dir", n.DataDir(), "--yes", n.Name)
		u.must(n.Start(ctx))
		inv, err := n1.Invite(ctx)
		u.must(err)
		u.says(n, 0, "", "join", inv.Address, "--token", inv.Token)
	}
	u.allUpToDate()
	n1.Kill(syscall.SIGKILL)
	_ = n1.Wait(ctx)
	for number := range u.files {
		u.read(lost[0], number)
	}
	if v, err := lost[1].Volume(ctx, "v"); err != nil || len(v.Replicas) != 3 || v.Replicas[0].State == replica.Failed {
		t.Errorf("volume v: %v %+v", err, v)
	}
}

// Goal: where the two others were not lost, and only a cable was out, both sides continue with what they have, and say that there are two clusters.
// Method: real agents; the cable comes back, and then a node of the majority is killed and started again.
func TestSurvive_OnlyACable(t *testing.T) {
	t.Parallel()
	u := newPlay(t, 4*time.Minute, Options{})
	ctx, l := u.ctx, u.lab
	n1, n2, n3 := l.Nodes[0], l.Nodes[1], l.Nodes[2]
	u.must(l.Form(ctx))
	u.must(l.CreateVolume(ctx, "v"))
	u.must(l.SetPrimary(ctx, "v", n2))
	u.must(l.Cut(ctx, n1))
	u.must(n1.Await(ctx, "the cut to show", func(ctx context.Context) (bool, error) { // until then they answer, and it is refused
		_, err := n1.CLI(ctx, "node", "survive", "--without", n2.Name+","+n3.Name, "--yes")
		return err == nil, err
	}))
	write := func(n *Node, file string, number int) {
		t.Helper()
		f := n.File("v", file, true)
		defer f.Close()
		u.must(f.Write(ctx, u.content(number), 0))
	}
	write(n1, "file0", 100)
	write(n3, "file0", 0)
	u.files = 1
	u.must(l.Heal(ctx, n1))
	split := func(n *Node) {
		t.Helper()
		u.must(n.Await(ctx, "word of two clusters", func(ctx context.Context) (bool, error) {
			st, err := n.Status(ctx)
			return err == nil && st.Status != nil && st.Cluster.Split != nil, err
		}))
	}
	split(n1)
	split(n2)
	n2.Kill(syscall.SIGKILL)
	_ = n2.Wait(ctx) // killed: an error
	u.must(n2.Start(ctx))
	split(n2)
	for _, n := range []*Node{n2, n3} {
		u.read(n, 0)
		write(n, "more", 1)
	}
	write(n1, "more", 2)
}
