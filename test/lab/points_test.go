package lab

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// awaitPoints waits until guest 100 has at least so many.
func (u *play) awaitPoints(n *Node, count int) {
	u.t.Helper()
	u.must(n.Await(u.ctx, "restore points", func(ctx context.Context) (bool, error) {
		out, err := n.CLI(ctx, "points", "100")
		return bytes.Count(out, []byte("point=")) >= count, err
	}))
}

// Goal: the copy of a test is removed even if the command is killed.
func TestPointsTest_Killed(t *testing.T) {
	bin := t.TempDir()
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	u := newPlay(t, 2*time.Minute, Options{Proxmox: true})
	n := u.lab.Nodes[0]
	configs := filepath.Dir(n.GuestFile(""))
	u.must(os.WriteFile(bin+"/qm", []byte("#!/bin/sh\ncase $1 in\nstart) kill -KILL $PPID ;;\ndestroy) rm '"+configs+"'/$2.conf && touch $0.done ;;\nesac\n"), 0o700))
	u.must(u.lab.Form(u.ctx))
	u.must(u.lab.CreateVolume(u.ctx, ProxmoxStorage))
	u.must(u.lab.SetPrimary(u.ctx, ProxmoxStorage, n))
	u.says(n, 0, "", "image", "import", ProxmoxStorage, "images/100/vm-100-disk-0.raw", bin+"/qm")
	u.must(os.WriteFile(n.GuestFile("100"), []byte("memory: 16\nscsi0: vms:100/vm-100-disk-0.raw\n"), 0o600))
	u.says(n, 0, "", "protect", ProxmoxStorage, "--keep", "daily=2")
	u.awaitPoints(n, 1)
	u.says(n, -1, "killed", "points", "test", "100", n.ConfigFlag(), "--run-dir", t.TempDir())
	u.must(n.Await(u.ctx, "the removal of the copy", func(context.Context) (bool, error) {
		_, err := os.Stat(bin + "/qm.done")
		return err == nil, nil
	}))
	if left, _ := os.ReadDir(configs); len(left) != 1 {
		t.Errorf("the guests are %v", left)
	}
}
