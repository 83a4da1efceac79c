package drive

import (
	"bytes"
	"context"
	"errors"
	"testing"

	"trinas/nfsgw/nbd"
	"trinas/replica/volume"
)

// Goal: connecting in a loop does not make the log grow, whether the image is inactive, active or fenced.
func TestOpen_CostsNoEntry(t *testing.T) {
	v := newShared(t)
	one, two := &node{shared: v, number: 1}, &node{shared: v, number: 2}
	file := one.image("disk", 1<<20)
	s := New(one, Options{})
	loop := func(state string, most uint64) {
		t.Helper()
		before := v.index
		for range 20 {
			c := connect(t, s)
			if _, err := c.Info(t.Context(), "vms/disk"); err != nil {
				t.Fatal(err)
			}
			d, _ := c.open(t, "vms/disk")
			c.far.Close()
			d.Close()
		}
		if got := v.index - before; got > most {
			t.Errorf("%s: 20 connections cost %d entries, want at most %d", state, got, most)
		}
	}
	loop("inactive", 0)
	one.activate(file)
	loop("active", 1) // which ends the attachments of the agent's last run
	two.activate(file)
	loop("fenced", 0)
}

// Goal: a write that a connection has sent before it hung up, and without an attachment, does not land after its successor's.
func TestOpen_UnattachedPredecessor(t *testing.T) {
	n := &node{shared: newShared(t), number: 1}
	file := n.image("disk", 1<<20)
	n.activate(file)
	s := New(n, Options{})
	connect(t, s).open(t, "vms/disk") // the first one attaches at once
	c := connect(t, s)
	late, _ := c.open(t, "vms/disk")
	c.far.Close()
	next, _ := connect(t, s).open(t, "vms/disk")
	if err := next.Write(t.Context(), 0, bytes.Repeat([]byte{2}, 4096), nil, 0); err != nil {
		t.Fatal(err)
	}
	if err := late.Write(t.Context(), 0, bytes.Repeat([]byte{1}, 4096), nil, 0); !errors.Is(err, nbd.ErrNoReply) || n.content(file)[0] != 2 {
		t.Errorf("the late write: %v, and the image holds %d", err, n.content(file)[0])
	}
}

// Goal: under a primary that does not tell where an image is active, an attachment does.
func TestOpen_OlderPrimary(t *testing.T) {
	n := &node{shared: newShared(t), number: 1}
	n.before = func(_ context.Context, op *volume.Op) error {
		if op.Kind == volume.Access {
			op.Count &^= volume.AccessFence
		}
		return nil
	}
	file := n.image("disk", 1<<20)
	s := New(n, Options{})
	for _, active := range []bool{false, true} {
		if active {
			n.activate(file)
		}
		told, err := connect(t, s).Info(t.Context(), "vms/disk")
		if _, info := connect(t, s).open(t, "vms/disk"); err != nil || told != info || info.ReadOnly == active {
			t.Errorf("active %v: %+v, told %+v, %v", active, info, told, err)
		}
	}
}
