package volume

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"trinas/replica/disk"
)

// layered is a volume with one file of two blocks, "old" in them, of which there is a snapshot "s".
func layered(t testing.TB) (*rig, Attr) {
	r := newRig(t, disk.NewMem(1).FS())
	r.v.MarkConsistent(0)
	f := r.must(in(rootDir, Create, "f"))
	r.must(on(f, Write).data(0, bytes.Repeat([]byte("old "), 2048)))
	r.must(snap(Snapshot, "s", f))
	return r, f
}

func (r *rig) text(f Attr, off uint64, n uint32) string {
	r.t.Helper()
	return string(r.ask(on(f, Read).read(off, n)).Data)
}

// TestWrite_Stale: a write of a part of a block is refused when what the primary has read for it does not show any more: because of a
// snapshot, a rollback, a cut, or since it went down into another layer after it was changed. Prepared again it is carried out.
func TestWrite_Stale(t *testing.T) {
	for name, between := range map[string]func(r *rig, f Attr){
		"snapshot": func(r *rig, f Attr) {
			r.prepared(on(f, Write).data(100, []byte("NEW")))
			r.must(snap(Snapshot, "t", f))
		},
		"rollback": func(r *rig, f Attr) {
			r.prepared(on(f, Write).data(100, []byte("NEW")))
			r.must(snap(Rollback, "s", f))
		},
		"cut": func(r *rig, f Attr) {
			r.must(on(f, SetAttr).set(SetAttrs{Size: new(uint64(50))}))
			r.must(on(f, SetAttr).set(SetAttrs{Size: new(uint64(8192))}))
		},
		"merge": func(r *rig, f Attr) {
			r.prepared(on(f, Write).data(100, []byte("NEW")))
			r.must(snap(DeleteSnapshot, "s", f))
			op, err := r.v.NextGCStep()
			if err != nil || op == nil || r.do(*op).Err != OK || r.v.table.inodes[f.File].top == nil {
				r.t.Fatalf("no block went down: %+v, %v", op, err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			r, f := layered(t)
			op := on(f, Write).data(10, []byte("late")).by(1, 1)
			if changed, err := r.v.Prepare(&op); !changed || err != nil {
				t.Fatalf("nothing to prepare: %v", err)
			}
			between(r, f)
			want := []byte(r.text(f, 0, 8192))
			if res := r.do(op); res.Err != EUNPREPARED {
				t.Fatalf("errno %d", res.Err)
			}
			if string(want) != r.text(f, 0, 8192) {
				t.Fatal("it has changed something all the same")
			}
			if res := r.prepared(op); res.Err != OK {
				t.Fatalf("prepared again: errno %d", res.Err)
			}
			copy(want[10:], "late")
			if got := r.text(f, 0, 8192); got != string(want) {
				t.Errorf("%q\n%q", got[:120], want[:120])
			}
		})
	}
}

// TestSnapshot_Errno has one row for each way in which an operation on snapshots fails or just passes.
func TestSnapshot_Errno(t *testing.T) {
	r, f := layered(t)
	other := r.must(in(rootDir, Create, "other"))
	gone := r.must(in(rootDir, Create, "gone"))
	r.must(snap(Snapshot, "s", gone))
	r.must(in(rootDir, Remove, "gone"))
	active := r.must(in(rootDir, Create, "active"))
	r.must(snap(Snapshot, "s", active))
	activate := on(active, Activate)
	activate.Node = 2
	r.must(activate)
	stranger := f
	stranger.Gen++
	for _, row := range []struct {
		name string
		op   Op
		want Errno
	}{
		{"name with odd characters", snap(Snapshot, "ü 'x' $(date) \n%s", f), OK},
		{"no name", snap(Snapshot, "", f), EINVAL},
		{"name with a slash", snap(Snapshot, "a/b", f), EINVAL},
		{"long name", snap(Snapshot, strings.Repeat("x", 256), f), EINVAL},
		{"no file", snap(Snapshot, "t"), EINVAL},
		{"a file twice", snap(Snapshot, "t", f, f), EINVAL},
		{"a directory", snap(Snapshot, "t", rootDir), EISDIR},
		{"the same name", snap(Snapshot, "s", f), EEXIST},
		{"the same name on one of two", snap(Snapshot, "s", other, f), EEXIST},
		{"removed file", snap(Snapshot, "t", gone), ESTALE},
		{"another generation", snap(Snapshot, "t", stranger), ESTALE},
		{"rollback to none", snap(Rollback, "none", f), ENOENT},
		{"rollback of one that has none", snap(Rollback, "s", f, other), ENOENT},
		{"rollback of a removed file", snap(Rollback, "s", gone), ESTALE},
		{"rollback where a guest runs", snap(Rollback, "s", f, active), EFENCED},
		{"delete none", snap(DeleteSnapshot, "none", f), ENOENT},
		{"delete of one of two", snap(DeleteSnapshot, "s", f, other), ENOENT},
		{"clone to a name that is there", on(f, Clone).to(rootDir, "other"), EEXIST},
		{"clone to dot", on(f, Clone).to(rootDir, "."), EEXIST},
		{"clone to no name", on(f, Clone).to(rootDir, ""), EACCES},
		{"clone into a file", on(f, Clone).to(other, "x"), ENOTDIR},
		{"clone of a directory", on(rootDir, Clone).to(rootDir, "x"), EISDIR},
		{"clone of a removed file", on(gone, Clone).to(rootDir, "x"), ESTALE},
		{"clone by somebody", on(f, Clone).to(rootDir, "x").as(bob), EACCES},
		{"clone of a removed file's snapshot", Op{Kind: Clone, File: gone.File, Gen: gone.Gen, Name: "s"}.to(rootDir, "back"), OK},
		{"delete a removed file's snapshot", snap(DeleteSnapshot, "s", gone), OK},
	} {
		before := r.v.Snapshots()
		res := r.do(row.op)
		if res.Err != row.want {
			t.Errorf("%s: errno %d, want %d", row.name, res.Err, row.want)
		}
		if res.Err != OK && len(r.v.Snapshots()) != len(before) {
			t.Errorf("%s: something was done", row.name)
		}
		if res.Err == EFENCED && res.Obj.After.File != active.File {
			t.Errorf("%s: file %d is said to be why", row.name, res.Obj.After.File)
		}
	}
}

// TestSnapshot_Life: a file's handle stays through snapshots and rollbacks; its snapshots outlive it; when all is gone that needed them,
// the file is as one that never had any.
func TestSnapshot_Life(t *testing.T) {
	r, f := layered(t)
	r.must(on(f, Link).to(rootDir, "second"))
	r.must(on(f, Write).data(4096, bytes.Repeat([]byte("new "), 1024)))
	clone := r.must(on(f, Clone).to(rootDir, "clone"))
	r.must(snap(Snapshot, "t", f))
	r.must(on(f, SetAttr).set(SetAttrs{Size: new(uint64(4))}))
	r.must(snap(Rollback, "t", f))
	if a := r.attr(f); a.SizeBytes != 8192 || a.UsedBytes != 8192 || a.Nlink != 2 || r.text(f, 4092, 8) != "old new " {
		t.Fatalf("after the rollback: %+v, %q", a, r.text(f, 4092, 8))
	}
	if got := r.v.Snapshots(f.File); len(got) != 2 || got[0].Name != "s" || got[0].Path != "second" && got[0].Path != "f" || got[0].SizeBytes != 8192 || got[1].UsedBytes != 8192 {
		t.Errorf("%+v", got)
	}
	// s alone has the second block's old bytes: the clone and t have the new ones.
	if s, u := r.v.ExclusiveBytes(FileRef{File: f.File, Gen: f.Gen}, "s"), r.v.ExclusiveBytes(FileRef{File: f.File, Gen: f.Gen}, "t"); s != 4096 || u != 0 {
		t.Errorf("s holds %d bytes alone, t %d", s, u)
	}
	used := r.v.Stat().UsedBytes
	r.must(snap(DeleteSnapshot, "s", f))
	r.tidy()
	if now := r.v.Stat().UsedBytes; now != used-4096 {
		t.Errorf("%d bytes are used, %d before s was deleted", now, used)
	}
	r.do(in(rootDir, Remove, "clone"))
	r.prepared(on(f, Write).data(0, []byte("head")))
	r.must(snap(DeleteSnapshot, "t", f))
	r.tidy()
	if top := r.v.table.inodes[f.File].top; top != nil || r.v.Layered() {
		t.Errorf("layers are left: %+v", top)
	}
	must(t, r.v.RemoveDeferred())
	sameObjects(t, r.v.fs, r.v)
	if r.text(f, 0, 8) != "headold " || r.text(f, 4096, 4) != "new " {
		t.Errorf("%q", r.text(f, 0, 8))
	}
	if res := r.ask(on(clone, GetAttr)); res.Err != ESTALE {
		t.Errorf("clone: errno %d", res.Err)
	}
}

// TestSnapshot_Limits: each limit refuses in time, says so, and is no limit any more once snapshots are deleted and tidied.
func TestSnapshot_Limits(t *testing.T) {
	r, f := layered(t)
	idle := r.must(in(rootDir, Create, "idle"))
	name := func(i int) string { return fmt.Sprint("s", i) }
	made := 0
	for ; made < MaxLayers+1; made++ {
		r.must(on(f, Write).data(uint64(made)*disk.BlockBytes, patchless(disk.BlockBytes)))
		if res := r.do(snap(Snapshot, name(made), f)); res.Err != OK {
			if res.Err != ELAYERS || !strings.Contains(res.Err.Limit(), "64 layers") || res.Obj.After.File != f.File {
				t.Fatalf("errno %d, %q", res.Err, res.Err.Limit())
			}
			break
		}
	}
	if depth := r.v.table.inodes[f.File].top.depth(); depth != MaxLayers || made != MaxLayers-2 {
		t.Errorf("%d layers with %d snapshots", depth, made)
	}
	if res := r.do(on(f, Clone).to(rootDir, "clone")); res.Err != ELAYERS {
		t.Errorf("clone: errno %d", res.Err)
	}
	want := r.text(f, 0, 1<<20)
	r.must(snap(Rollback, name(made-1), f))
	for i := 10; i < 20; i++ {
		r.must(snap(DeleteSnapshot, name(i), f))
	}
	r.tidy()
	if depth := r.v.table.inodes[f.File].top.depth(); depth != MaxLayers-10 {
		t.Errorf("%d layers after 10 snapshots were deleted", depth)
	}
	r.must(snap(Snapshot, "again", f))
	if got := r.text(f, 0, 1<<20); got[:len(want)-disk.BlockBytes] != want[:len(want)-disk.BlockBytes] {
		t.Errorf("another content from byte %d on", differs([]byte(got), []byte(want)))
	}

	// A file that nobody writes to stays in two layers.
	for i := range MaxSnapshots {
		r.must(snap(Snapshot, name(i), idle))
	}
	if res := r.do(snap(Snapshot, "more", idle)); res.Err != ESNAPSHOTS || !strings.Contains(res.Err.Limit(), "256 snapshots") {
		t.Errorf("errno %d, %q", res.Err, res.Err.Limit())
	}
	if depth := r.v.table.inodes[idle.File].top.depth(); depth != 2 {
		t.Errorf("%d layers of a file that did not change", depth)
	}

	r.v.opt.TablesFull = func() bool { return true }
	for _, op := range []Op{snap(Snapshot, "full", f), on(f, Clone).to(rootDir, "full")} {
		if e := r.v.Refuses(&op); e != EFULLTABLE || !strings.Contains(e.Limit(), "memory.tables") {
			t.Errorf("errno %d, %q", e, e.Limit())
		}
	}
	if rollback := snap(Rollback, "full", f); r.v.Refuses(&rollback) != OK {
		t.Error("a rollback makes no table larger")
	}
}

// TestUpkeep_Shared: what a removed snapshot and all clones of it have written over is freed, within the bounds of an entry, while what one
// of them still shows stays.
func TestUpkeep_Shared(t *testing.T) {
	r := newRig(t, disk.NewMem(1).FS())
	r.v.MarkConsistent(0)
	f := r.must(in(rootDir, Create, "f"))
	const blocks = 4 * trimRuns
	for off := uint64(0); off < blocks*disk.BlockBytes; off += MaxIOBytes {
		r.must(on(f, Write).data(off, patchless(MaxIOBytes)))
	}
	clone := r.must(on(f, Clone).to(rootDir, "clone"))
	for block := uint64(0); block < blocks; block += 2 {
		for _, f := range []Attr{f, clone} {
			r.must(on(f, Write).data(block*disk.BlockBytes, []byte(strings.Repeat("new ", 1024))))
		}
	}
	want, used := r.text(clone, 0, 1<<20), r.v.Stat().UsedBytes
	if steps := r.tidy(); steps != blocks/2/trimRuns {
		t.Errorf("%d steps", steps)
	}
	if now := r.v.Stat().UsedBytes; now != used-blocks/2*disk.BlockBytes {
		t.Errorf("%d bytes are used of %d", now, used)
	}
	if r.text(clone, 0, 1<<20) != want || r.text(f, 0, 1<<20) != want {
		t.Error("a file has changed")
	}
}

// TestSnapshot_Rescue: who reads what is left of a stopped node gets a snapshot as a file, by an entry of his own that changes nothing on
// the disk.
func TestSnapshot_Rescue(t *testing.T) {
	r, f := layered(t)
	r.prepared(on(f, Write).data(0, []byte("new")))
	at := r.checkpoint()
	r.log = make([][]byte, at-1)
	r.open(r.v.fs, Options{Rescue: func(*BadBlock) {}})
	r.v.MarkConsistent(0)
	left := r.v.Snapshots()
	if len(left) != 1 || left[0].Name != "s" {
		t.Fatalf("%+v", left)
	}
	copied := r.must(Op{Kind: Clone, File: left[0].File, Gen: left[0].Gen, Name: "s"}.to(rootDir, "f@s"))
	if old, now := r.text(copied, 0, 4), r.text(f, 0, 4); old != "old " || now != "new " {
		t.Errorf("%q and %q", old, now)
	}
	if v, err := Open(r.v.fs, Options{}); err != nil || v.Files() != r.v.Files()-1 {
		t.Errorf("the disk has another volume: %v", err)
	}
}

// TestSnapshot_OfCut: a file that was cut, and of which the layer below was cut since, shows as many blocks in its next snapshot as it has.
func TestSnapshot_OfCut(t *testing.T) {
	r, f := layered(t)
	r.must(on(f, SetAttr).set(SetAttrs{Size: new(uint64(100))}))
	r.must(snap(DeleteSnapshot, "s", f))
	op, err := r.v.NextGCStep()
	must(t, err)
	r.must(*op)
	r.must(snap(Snapshot, "t", f))
	if got := r.v.Snapshots(); len(got) != 1 || got[0].UsedBytes != disk.BlockBytes {
		t.Errorf("%+v", got)
	}
}
