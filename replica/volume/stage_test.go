package volume

import (
	"errors"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/object"
)

// isStored reports whether the rig's object has other bytes than zeros at a quarter of a MiB.
func (d *indirectRig) isStored(at uint64) bool {
	p := make([]byte, disk.BlockBytes)
	file, err := d.mem.FS().Open(object.Path(d.file().File), disk.ReadWrite)
	d.ok(err)
	defer file.Close()
	n, _ := file.ReadAt(p, int64(at*quarter)) // the file may end before
	return !object.IsZero(p[:n])
}

// Goal: an entry adopts its staged data only if nothing has touched that since. No read shows the data before that, and
// none is left otherwise. The write is 1 MiB at 8 MiB.
func TestStage_Races(t *testing.T) {
	const at = 32
	done := func(d *indirectRig, ops ...Op) { d.log(d.next(), ops...); d.commitAll() }
	for name, c := range map[string]struct {
		between func(d *indirectRig)
		adopted int
	}{
		"nothing":            {func(*indirectRig) {}, 1},
		"a write elsewhere":  {func(d *indirectRig) { done(d, d.write(at+4, 1)) }, 1},
		"a checkpoint":       {func(d *indirectRig) { done(d, d.write(0, 1)); d.checkpoint() }, 1},
		"one check":          {(*indirectRig).withdrawOverdue, 1},
		"two checks":         {func(d *indirectRig) { d.withdrawOverdue(); d.withdrawOverdue() }, 0},
		"a small write":      {func(d *indirectRig) { done(d, on(d.file(), Write).data(at*quarter+5, []byte("x"))) }, 0},
		"other bytes":        {func(d *indirectRig) { done(d, d.write(at, 4)) }, 0},
		"an unapplied write": {func(d *indirectRig) { d.log(d.next(), d.write(at+1, 1)) }, 0},
		"a discard":          {func(d *indirectRig) { done(d, on(d.file(), Deallocate).read(at*quarter, quarter)) }, 0},
		"a snapshot":         {func(d *indirectRig) { done(d, snap(Snapshot, "s", d.file())) }, 0},
		"a truncation":       {func(d *indirectRig) { done(d, on(d.file(), SetAttr).set(SetAttrs{Size: new(uint64(5 << 20))})) }, 0},
		"a fence":            {func(d *indirectRig) { op := on(d.file(), Activate); op.Node = 2; done(d, op) }, 0},
		"a pause":            {func(d *indirectRig) { _, resume := d.v.PauseIndirectWrites(); resume() }, 0},
		"a crash":            {(*indirectRig).crashAndCheck, 0},
		"a checkpoint and a crash": {func(d *indirectRig) {
			done(d, d.write(0, 1))
			d.checkpoint()
			d.crashAndCheck()
		}, 0},
		"a resync": {func(d *indirectRig) {
			end, err := d.v.BeginResync(d.t.Context())
			if end(); d.ok(err) && d.isStored(at) {
				d.t.Error("the resync begins beside staged data")
			}
			d.v.MarkConsistent(0)
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			d := newIndirectRig(t, 1)
			entries := d.stage(d.write(at, 4))
			if !d.isStored(at) {
				t.Fatal("nothing is staged")
			}
			d.reads(at)
			c.between(d)
			d.reads(at)
			if got := d.logEntries(d.next(), entries); got != c.adopted {
				t.Errorf("%d entries are indirect, want %d", got, c.adopted)
			}
			d.check()
			d.crashAndCheck()
		})
	}
}

// Goal: a claim outlasts the checkpoints that may not have synced the withdrawal of its write, and no later one.
func TestStage_WithdrawalIsDurable(t *testing.T) {
	for seed := range uint64(8) {
		d := newIndirectRig(t, seed)
		d.stage(d.write(32, 4))
		d.withdrawOverdue()
		withdrawn := false
		d.mem.OnOp(func(op, _ string, _, _ int64) error {
			if op == "rename" && !withdrawn { // the checkpoint has synced the objects
				withdrawn = true
				d.withdrawOverdue()
			}
			return nil
		})
		if d.checkpoint(); !withdrawn || d.isStored(32) {
			t.Fatal("the write is not withdrawn")
		}
		d.ok(d.mem.FS().SyncDir(claimsDir))
		d.crashAndCheck()
		d.log(d.next(), d.write(0, 1))
		d.commitAll()
		d.checkpoint()
		if names, err := d.mem.FS().List(claimsDir); err != nil || len(names) > 0 {
			t.Errorf("claims: %v, %v", names, err)
		}
	}
}

// Goal: a write that is logged whole while a slow disk still stages other bytes there is not overwritten by those.
func TestStage_SlowDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newIndirectRig(t, 1)
		d.mem.OnOp(func(op, _ string, _, _ int64) error {
			if op == "writesync" {
				time.Sleep(time.Second)
			}
			return nil
		})
		older, newer := d.write(32, 4), d.write(32, 4)
		staged, err := older.Encode(nil)
		logged, err2 := newer.Encode(nil)
		d.ok(errors.Join(err, err2))
		ended := make(chan error)
		go func() {
			_, err := d.v.Stage([][]byte{staged}, d.buf)
			ended <- err
		}()
		synctest.Wait()
		d.logEntries(d.next(), [][]byte{logged})
		d.commitAll()
		d.ok(<-ended)
		d.reads(32)
		d.check()
	})
}

// Goal: the scattered writes of a batch are durable after one sync, unless that would have much else to write.
func TestStage_SharesSync(t *testing.T) {
	for seed := range uint64(4) {
		for perSeek, want := range map[time.Duration]int{time.Millisecond: 1, time.Second: 3} {
			d := newIndirectRig(t, seed)
			d.v.SetSlowFlush(true)
			d.log(d.next(), d.write(28, 4), d.write(0, 4)) // the claim, and dirty data
			d.commitAll()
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

// Goal: a write that finds no space leaves the batch to the log, and frees at once what the others have stored. A failed
// sync stops the replica, whatever its error. Neither leaves bytes in a hole.
func TestStage_Fails(t *testing.T) {
	for _, c := range []struct {
		op        string
		err, want error
	}{{"write", syscall.ENOSPC, nil}, {"sync", syscall.ENOSPC, syscall.ENOSPC}, {"sync", syscall.EIO, syscall.EIO}} {
		d := newIndirectRig(t, 1)
		d.v.SetSlowFlush(true)
		d.log(d.next(), d.write(28, 4)) // the claim
		d.commitAll()
		var entries [][]byte
		for _, op := range []Op{d.write(40, 4), d.write(50, 4)} {
			data, err := op.Encode(nil)
			d.ok(err)
			entries = append(entries, data)
		}
		failure := c.err
		d.mem.OnOp(func(op, _ string, off, _ int64) error {
			if op == c.op && off != 40*quarter {
				return failure
			}
			return nil
		})
		if stored, err := d.v.Stage(entries, disk.AlignedBytes(MaxIOBytes)); !errors.Is(err, c.want) || stored > 0 || err == nil && d.isStored(40) {
			t.Errorf("%+v: %v, and %d bytes are stored", c, err, stored)
		}
		failure = nil
		d.crashAndCheck()
	}
}

// Goal: CanStage tells the first write of a layer apart, and advises against staging for a while after a conflict.
func TestCanStage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newIndirectRig(t, 1)
		expect := func(when string, wantNow, wantAfter bool) {
			if now, after := d.v.CanStage(new(d.write(40, 4))); now != wantNow || after != wantAfter {
				t.Errorf("%s: %t and %t", when, now, after)
			}
		}
		expect("at first", true, false)
		d.stage(d.write(32, 4))
		d.log(d.next(), snap(Snapshot, "s", d.file()))
		d.commitAll()
		expect("after a conflict", false, false)
		time.Sleep(conflictPause)
		expect("in an empty layer", false, true)
		d.log(d.next(), d.write(0, 1))
		d.commitAll()
		expect("after the first write", true, false)
	})
}
