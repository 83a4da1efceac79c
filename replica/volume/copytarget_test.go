package volume

import (
	"errors"
	"strings"
	"syscall"
	"testing"
	"time"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/object"
)

// beginCopy has the rig's file receive a copy on a disk with a slow flush. It fills quarters 16 to 31.
func (d *indirectRig) beginCopy() {
	d.v.SetSlowFlush(true)
	d.v.DetectCopies(true)
	for at := range uint64(copyWrites) {
		d.log(d.next(), d.write(16+at, 1))
		d.commitAll()
	}
	if !d.v.ReceivesCopy() || d.v.BatchesCopy() {
		d.t.Fatal("short writes at depth 1 must be a copy that is not batched")
	}
	d.log(d.next(), d.write(28, 4))
	d.commitAll()
}

// Goal: the scattered writes of a copy are durable after one sync, unless that would have much else to write.
func TestCopy_SharesSync(t *testing.T) {
	for seed := range uint64(4) {
		for perSeek, want := range map[time.Duration]int{time.Millisecond: 1, time.Second: 3} {
			d := newIndirectRig(t, seed)
			d.beginCopy()
			d.v.objects.AssumeSpeed(perSeek)
			syncs, written := 0, false
			d.mem.OnOp(func(op, name string, _, _ int64) error {
				written = written || strings.HasPrefix(op, "write") // ZFS also needs a sync before that
				if written && op == "sync" && strings.HasPrefix(name, object.TopDir) {
					syncs++
				}
				return nil
			})
			if n := d.log(d.next(), d.write(50, 2), d.write(40, 1), d.write(60, 4)); n != 3 || syncs != want {
				t.Errorf("with a seek of %s: %d indirect writes and %d syncs, want 3 and %d", perSeek, n, syncs, want)
			}
			d.crashAndCheck()
		}
	}
}

// Goal: a write that finds no space leaves the batch to the log. A failed sync stops the replica, whatever its
// error. Neither leaves an indirect entry, or bytes in a hole.
func TestCopy_Fails(t *testing.T) {
	for _, c := range []struct {
		op        string
		err, want error
	}{{"write", syscall.ENOSPC, nil}, {"sync", syscall.ENOSPC, syscall.ENOSPC}, {"sync", syscall.EIO, syscall.EIO}} {
		d := newIndirectRig(t, 1)
		d.beginCopy()
		var entries []Entry
		for i, op := range []Op{d.write(40, 4), d.write(50, 4)} {
			data, err := op.Encode(nil)
			d.ok(err)
			entries = append(entries, Entry{d.next() + uint64(i), data})
		}
		failure := c.err
		d.mem.OnOp(func(op, _ string, off, _ int64) error {
			if op == c.op && off != 40*quarter {
				return failure
			}
			return nil
		})
		planned := d.v.Plan(entries, func() bool { return true })
		if err := d.v.Store(planned, disk.AlignedBytes(MaxIOBytes)); !errors.Is(err, c.want) || planned[0].indirectRecord != nil {
			t.Errorf("%+v: %v, and a record of %d bytes", c, err, len(planned[0].indirectRecord))
		}
		failure = nil
		d.crashAndCheck()
	}
}

// Goal: a copy outlasts a few overwrites, such as those of its guest's journal, but no more.
func TestCopy_Ends(t *testing.T) {
	d := newIndirectRig(t, 1)
	d.beginCopy()
	for n := 1; n <= recentWrites; n++ {
		d.log(d.next(), d.write(0, 1))
		if got := d.v.ReceivesCopy(); got != (n <= recentWrites-copyWrites) {
			t.Errorf("after %d overwrites: %t", n, got)
		}
	}
}
