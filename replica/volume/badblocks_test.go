package volume

import (
	"bytes"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/object"
)

// Goal: a volume's only replica never serves a bad block, although it has nobody to compare with.
// Method: the block loses its checksum, or a replay writes a part of it, where a mismatch is normal.
func TestBadBlock_NeverServed(t *testing.T) {
	unreadable := func(r *lossRig, data string) { must(r.t, r.mem.MakeUnreadable(data, ExtentBytes)) }
	changed := func(r *lossRig, data string) {
		content := r.content(data)
		content[ExtentBytes+9]++
		r.replace(data, content)
	}
	for name, spoil := range map[string]func(*lossRig, string){"unreadable": unreadable, "changed": changed} {
		t.Run(name, func(t *testing.T) {
			r := newLossRig(t, false)
			data, sums := r.paths()
			spoil(r, data)
			r.refused("at first")
			if passes, err := r.v.Recheck(r.file.File, ExtentBytes, true); passes || err != nil {
				t.Fatalf("the block passes: %t, %v", passes, err)
			}

			r.replace(sums, make([]byte, len(r.content(sums))))
			r.restart()
			r.refused("without its checksum")

			must(t, r.v.Close())
			r.open(r.mem.FS(), r.opt) // not consistent, as in a replay
			r.must(on(r.file, Write).data(ExtentBytes+100, bytes.Repeat([]byte{1}, 3900)))
			r.v.MarkConsistent(0)
			r.refused("after a write of a part of it")

			r.must(on(r.file, Write).data(ExtentBytes, bytes.Repeat([]byte{7}, disk.BlockBytes)))
			if got := r.ask(on(r.file, Read).read(ExtentBytes, ExtentBytes)); !bytes.Equal(got.Data, bytes.Repeat([]byte{7}, ExtentBytes)) {
				t.Error("a write of the whole block does not cure it")
			}
			if r.restart(); r.v.BadExtents() != nil {
				t.Errorf("the records of %v remain", r.v.BadExtents())
			}
		})
	}
}

// Goal: an unreadable sector is reported once and not read again and again, and one without a checksum
// is not served either.
func TestBadBlock_DiskIsAskedOnce(t *testing.T) {
	r, reported, asked := newLossRig(t, false), 0, 0
	data, sums := r.paths()
	r.replace(sums, make([]byte, len(r.content(sums))))
	r.opt.ReadFailed = func(error) { reported++ }
	r.restart()
	must(t, r.mem.MakeUnreadable(data, ExtentBytes))
	r.mem.OnOp(func(op, name string, off, n int64) error {
		if op == "read" && name == data && off <= ExtentBytes && ExtentBytes < off+n {
			asked++
		}
		return nil
	})
	for range 5 {
		r.refused("without a checksum")
	}
	if reported != 1 || asked != 2 { // the read that fails, and that of the block alone
		t.Errorf("it was reported %d times, and read %d times", reported, asked)
	}
}

// Goal: the records are bounded. An object with more bad blocks counts as lost, so none is forgotten.
func TestBadBlock_TooMany(t *testing.T) {
	const extents = object.MaxBadBlocks*disk.BlockBytes/ExtentBytes + 1
	r := newLossRig(t, false)
	for num := range uint64(extents) {
		r.must(on(r.file, Write).data(num*ExtentBytes, bytes.Repeat([]byte{7}, ExtentBytes)))
	}
	r.checkpoint()
	data, _ := r.paths()
	r.replace(data, bytes.Repeat([]byte{8}, extents*ExtentBytes))
	for num := range uint64(extents) {
		_, err := r.v.Recheck(r.file.File, num*ExtentBytes, true)
		must(t, err)
	}
	r.restart()
	if bad, lost := r.v.BadExtents(), r.v.LostObjects(); len(bad) != extents-1 || len(lost) != 1 || lost[0].Offset != (extents-1)*ExtentBytes {
		t.Errorf("%d extents are recorded, and the lost objects are %v", len(bad), lost)
	}
}

// Goal: a write of all that a file has of its last block cures that block, and a shorter one does not.
func TestBadBlock_LastOfFile(t *testing.T) {
	r := newLossRig(t, false)
	r.must(on(r.file, SetAttr).set(SetAttrs{Size: new(uint64(ExtentBytes + 100))}))
	r.checkpoint()
	data, _ := r.paths()
	must(t, r.mem.MakeUnreadable(data, ExtentBytes))
	content := bytes.Repeat([]byte{1}, 100)
	r.must(on(r.file, Write).data(ExtentBytes, content[:99]))
	r.refused("after a shorter write")
	r.must(on(r.file, Write).data(ExtentBytes, content))
	if got := r.ask(on(r.file, Read).read(ExtentBytes, disk.BlockBytes)); !bytes.Equal(got.Data, content) {
		t.Errorf("the block holds %v", got.Data)
	}
}
