package lab

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"trinas/replica"
)

// Goal: a node whose data directory is put back from an older backup does not have the others forget what was acknowledged since, and comes back by
// itself. Method: real agents. n1 is backed up; n2 is off while files are written; all are killed; n1 gets its backup and starts with n2, then n3, which
// alone has everything.
func TestRestored(t *testing.T) {
	t.Parallel()
	u := newPlay(t, 3*time.Minute, Options{})
	ctx, l := u.ctx, u.lab
	stop := func(n *Node, sig syscall.Signal) {
		n.Kill(sig)
		_ = n.Wait(ctx) // killed: an error
	}
	u.must(l.Form(ctx))
	u.must(l.CreateVolume(ctx, "v"))
	n1, n2, n3 := l.Nodes[0], l.Nodes[1], l.Nodes[2]
	stop(n1, syscall.SIGTERM)
	backup := filepath.Join(t.TempDir(), "backup")
	if out, err := exec.Command("cp", "-a", n1.DataDir(), backup).CombinedOutput(); err != nil {
		t.Fatalf("back up: %v: %s", err, out)
	}
	u.must(n1.Start(ctx))
	u.allUpToDate()
	stop(n2, syscall.SIGTERM)
	const files = 5
	for range files {
		f := n3.File("v", u.nextFile(), true)
		u.must(f.Write(ctx, u.content(u.files-1), 0))
		f.Close()
	}
	stop(n1, syscall.SIGKILL)
	stop(n3, syscall.SIGKILL)
	if err := os.RemoveAll(n1.DataDir()); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("cp", "-a", backup, n1.DataDir()).CombinedOutput(); err != nil {
		t.Fatalf("restore: %v: %s", err, out)
	}
	u.must(n1.Launch(ctx))
	u.must(n2.Launch(ctx))
	u.must(n1.Await(ctx, "the restored node to know it", func(ctx context.Context) (bool, error) {
		st, err := n1.Status(ctx)
		return err == nil && st.Status != nil && st.Node.Health == replica.Degraded, nil
	}))
	short, end := context.WithTimeout(ctx, 5*time.Second)
	f := n2.File("v", "late", true)
	if err := f.Write(short, u.content(0), 0); err == nil {
		t.Error("a write was acknowledged that the third node may know nothing of")
	}
	f.Close()
	end()
	u.must(n3.Start(ctx))
	u.allUpToDate()
	for _, n := range l.Nodes {
		for i := range files {
			u.read(n, i)
		}
	}
}
