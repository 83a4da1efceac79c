package lab

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// Goal: snapshots of images are refused while a node is of the first release, which is named; from then on images, snapshots and clones hold what
// they shall through every node, when nodes are lost and all start again, and on the disk of a stopped node. Method: real agents.
func TestSnapshots(t *testing.T) {
	t.Parallel()
	old, now := programAt(t, firstRelease), currentProgram(t)
	u := newPlay(t, 3*time.Minute, Options{Binary: old})
	ctx, l := u.ctx, u.lab
	n1, n2, n3 := l.Nodes[0], l.Nodes[1], l.Nodes[2]
	u.must(l.Form(ctx))
	u.must(l.CreateVolume(ctx, "v"))
	u.writeThroughAll() // file0 to file2
	upgrade := func(n *Node) {
		t.Helper()
		n.Kill(syscall.SIGTERM)
		u.must(n.Wait(ctx))
		n.binary = now
		u.must(n.Start(ctx))
		u.allUpToDate()
	}
	run := func(n *Node, args ...string) string {
		t.Helper()
		out, err := n.CLI(ctx, args...)
		u.must(err)
		return string(out)
	}
	upgrade(n1)
	upgrade(n2)
	if out, err := n1.CLI(ctx, "image", "snapshot", "v", "one", "file0"); err == nil || !strings.Contains(err.Error()+string(out), "n3 is of an older version") {
		t.Errorf("a snapshot while n3 is older: %v: %s", err, out)
	}
	upgrade(n3)

	write := func(n *Node, name string, number int) {
		t.Helper()
		f := n.File("v", name, false)
		defer f.Close()
		u.must(f.Write(ctx, u.content(number)[:50000], 12345)) // parts of blocks at both ends
	}
	holds := func(n *Node, name string, first, changed int) {
		t.Helper()
		want := bytes.Clone(u.content(first))
		if changed >= 0 {
			copy(want[12345:], u.content(changed)[:50000])
		}
		f := n.File("v", name, false)
		defer f.Close()
		got, err := f.Read(ctx, len(want), 0)
		u.must(err)
		if !bytes.Equal(got, want) {
			t.Errorf("%s through %s is not what it shall be", name, n.Name)
		}
	}
	run(n1, "image", "snapshot", "v", "one", "file0", "file1")
	write(n2, "file0", 100)
	write(n3, "file1", 101)
	run(n2, "image", "clone", "v", "file0", "clone", "--snapshot", "one")
	run(n3, "image", "snapshot", "v", "two", "file0")
	write(n1, "file0", 102)
	primary, err := n1.AwaitPrimary(ctx, "v", n1.Name, n2.Name, n3.Name)
	u.must(err)
	lost := slices.IndexFunc(l.Nodes, func(n *Node) bool { return n.Name == primary })
	l.Nodes[lost].Kill(syscall.SIGKILL)
	_ = l.Nodes[lost].Wait(ctx) // killed: an error
	left := l.Nodes[(lost+1)%3]
	write(left, "clone", 103)
	run(left, "image", "rollback", "v", "one", "file1", "--yes")
	u.must(l.Nodes[lost].Start(ctx))
	u.allUpToDate()
	same := func() {
		t.Helper()
		for _, n := range l.Nodes {
			holds(n, "file0", 0, 102)
			holds(n, "file1", 1, -1)
			holds(n, "clone", 0, 103)
		}
	}
	same()
	u.allCaughtUp()
	stopAll(ctx, l, syscall.SIGKILL)
	for _, n := range l.Nodes {
		dir := filepath.Join(t.TempDir(), n.Name)
		if out, err := exec.CommandContext(ctx, now, "rescue", "copy", "--uncommitted", n.DataDir(), "v", dir).CombinedOutput(); err != nil {
			t.Fatalf("rescue from %s: %v: %s", n.Name, err, out)
		}
		want := bytes.Clone(u.content(0))
		copy(want[12345:], u.content(102)[:50000])
		if got, err := os.ReadFile(filepath.Join(dir, "file0")); err != nil || !bytes.Equal(got, want) {
			t.Errorf("the disk of %s has something else for file0: %v", n.Name, err)
		}
	}
	for _, n := range l.Nodes {
		u.must(n.Launch(ctx))
	}
	u.must(n1.AwaitStart(ctx))
	u.allUpToDate()
	same()
	if out := run(n3, "image", "snapshots", "v", "file0", "--held"); !strings.Contains(out, "one") || !strings.Contains(out, "two") {
		t.Errorf("snapshots of file0: %s", out)
	}
	run(n1, "image", "delete-snapshot", "v", "one", "file0", "file1")
	run(n1, "image", "delete-snapshot", "v", "two", "file0")
	u.must(n1.Await(ctx, "the room of the snapshots", func(ctx context.Context) (bool, error) {
		v, err := n1.Volume(ctx, "v")
		return err == nil && v.UsedBytes <= 5*65536, err // file0 to file2, clone, and what the directory takes
	}))
	same()
	if out := run(n2, "verify", "v"); !strings.Contains(out, "All replicas are the same") {
		t.Errorf("verify: %s", out)
	}
}
