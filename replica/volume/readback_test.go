package volume

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/internal/damagetest"
	"trinas/replica/internal/readback"
	"trinas/replica/volume/internal/object"
)

// readBackRig is a volume with a small and a large file. With tableFile it has a table file.
type readBackRig struct {
	*rig
	mem          *disk.Mem
	small, large Attr
}

func newReadBackRig(t *testing.T, tableFile bool) readBackRig {
	mem := disk.NewMem(1)
	r := readBackRig{rig: newRig(t, mem.FS()), mem: mem}
	if tableFile {
		r.v.opt.WholeTableBytes = 1
	}
	r.v.MarkConsistent(0)
	r.small, r.large = r.file("small"), r.file("large")
	for i := range 300 { // so that later records are appended to the table file
		r.file(fmt.Sprintf("%0200d", i))
	}
	r.change()
	return r
}

// change changes all files that a checkpoint writes, and takes one.
func (r readBackRig) change() {
	r.write(r.small, 0, bytes.Repeat([]byte{byte(r.index)}, disk.BlockBytes))
	r.write(r.large, 0, bytes.Repeat([]byte{byte(r.index)}, 2*object.SmallBytes))
	r.do(Op{Kind: VerifyNote, Data: fmt.Append(nil, "note ", r.index)})
	r.checkpoint()
}

func (r readBackRig) readBack(repair bool) []readback.Damage {
	r.t.Helper()
	found, err := r.v.ReadBack(r.t.Context(), repair, readback.Unpaced)
	must(r.t, err)
	return found
}

// mustFind expects one damaged file.
func (r readBackRig) mustFind(name string, repair bool) {
	r.t.Helper()
	if found := r.readBack(repair); len(found) != 1 || found[0].Path != r.mem.FS().Path(name) || found[0].Repaired != repair {
		r.t.Fatalf("repair %t: found %+v, want %s", repair, found, name)
	}
}

func (r readBackRig) mustBeIntact() {
	r.t.Helper()
	if found := r.readBack(false); len(found) != 0 {
		r.t.Fatalf("found %+v", found)
	}
}

// crashAndCompare expects the same table, note and checksums after a crash.
func (r readBackRig) crashAndCompare() {
	r.t.Helper()
	digest, note, known := r.digest(true), r.v.Note(), checkSums(r.t.(*testing.T), r.v)
	r.mem.Crash()
	r.open(r.mem.FS(), Options{})
	r.v.MarkConsistent(0)
	if r.digest(true) != digest || !bytes.Equal(r.v.Note(), note) || checkSums(r.t.(*testing.T), r.v) != known {
		r.t.Error("the volume differs after a crash")
	}
	r.mustBeIntact()
}

// Goal: every kind of damage to every file of a checkpoint is reported, and is repaired on an idle
// volume, so that the volume opens after a crash.
func TestReadBack_Damage(t *testing.T) {
	for file, name := range map[string]func(*Volume) string{
		"checkpoint": func(*Volume) string { return checkpointFile },
		"reference":  func(*Volume) string { return checkpointFile },
		"table":      func(v *Volume) string { return v.saved.file.name() },
		"mark":       func(*Volume) string { return object.SumsMark },
		"small":      func(v *Volume) string { return object.SmallPath(v.saved.index) },
		"note":       func(*Volume) string { return noteFile },
	} {
		for _, kind := range damagetest.Kinds() {
			t.Run(file+"/"+string(kind), func(t *testing.T) {
				r := newReadBackRig(t, file == "table" || file == "reference")
				older := damagetest.Read(t, r.mem.FS(), name(r.v))
				r.change()
				r.mustBeIntact()
				damaged := name(r.v)
				kind.Apply(t, r.mem.FS(), damaged, older)
				r.mustFind(damaged, false)
				r.mustFind(damaged, true)
				r.mustBeIntact()
				r.crashAndCompare()
			})
		}
	}
}

// Goal: a regular checkpoint does not append to a table file that is missing or short.
func TestCheckpoint_ReplacesLostTableFile(t *testing.T) {
	for _, kind := range []damagetest.Kind{damagetest.Remove, damagetest.Truncate} {
		r := newReadBackRig(t, true)
		kind.Apply(t, r.mem.FS(), r.v.saved.file.name(), nil)
		r.change()
		r.crashAndCompare()
	}
}

// Goal: checkpoints continue while the table file is read, and are not taken for damage.
func TestReadBack_BesideCheckpoints(t *testing.T) {
	r := newReadBackRig(t, true)
	for range 20 { // some of these start a new file
		found, err := r.v.ReadBack(t.Context(), false, func(context.Context, int) error { r.change(); return nil })
		if err != nil || len(found) != 0 {
			t.Fatal(found, err)
		}
	}
	if r.v.saved.file.generation < 2 {
		t.Error("the table file was never replaced")
	}
}

// Goal: an unreadable table file is damage. On a full disk it stays so, and the volume continues.
func TestReadBack_UnreadableAndFull(t *testing.T) {
	r := newReadBackRig(t, true)
	table, full := r.v.saved.file.name(), true
	r.mem.OnOp(func(op, name string, _, _ int64) error {
		switch {
		case op == "read" && name == table:
			return syscall.EIO
		case op == "write" && full:
			return syscall.ENOSPC
		}
		return nil
	})
	if found := r.readBack(true); len(found) != 1 || found[0].Repaired || !strings.Contains(found[0].Cause, ErrNoSpace.Error()) {
		t.Fatalf("on a full disk: found %+v", found)
	}
	full = false
	r.mustFind(table, true)
	r.crashAndCompare()
}

// Goal: a write intent, the resync marker and the record of a loss are restored if removed.
func TestReadBack_Markers(t *testing.T) {
	r := newReadBackRig(t, false)
	end, err := r.v.BeginResync(t.Context())
	defer end()
	must(t, errors.Join(err, r.v.claim(&IndirectWrite{object: r.large.File, end: 1, index: r.index + 1})))
	must(t, r.v.objects.RecordLoss(r.large.File, 3))
	loss := object.LostPath(r.large.File, 3)
	for _, name := range []string{resyncMark, loss, writeIntent{object: r.large.File}.path()} {
		r.mustBeIntact()
		damagetest.Remove.Apply(t, r.mem.FS(), name, nil)
		r.mustFind(name, false)
		r.mustFind(name, true)
	}
	r.mustBeIntact()
}
