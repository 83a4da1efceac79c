package volume

import (
	"bytes"
	"testing"

	"trinas/replica/disk"
)

func badWrite(a Attr, off uint64, blocks int) Op {
	op := on(a, Write).data(off, make([]byte, blocks*disk.BlockBytes))
	op.Bad = true
	return op
}

// Goal: a Write with Bad makes exactly its blocks fail, over data, holes and a snapshot's layer, also
// after a restart. It keeps the file's size, and an overwrite cures the blocks.
func TestWrite_Bad(t *testing.T) {
	const block, size = disk.BlockBytes, 40*disk.BlockBytes + 100
	for name, layered := range map[string]bool{"plain": false, "above a snapshot": true} {
		t.Run(name, func(t *testing.T) {
			fs := disk.NewMem(1).FS()
			r := newRig(t, fs)
			r.v.MarkConsistent(0)
			f := r.must(in(rootDir, Create, "f"))
			want := make([]byte, size)
			copy(want, bytes.Repeat([]byte("data"), block))
			r.must(on(f, Write).data(0, want))
			if layered {
				r.must(Op{Kind: Snapshot, Name: "s", Files: []FileRef{{File: f.File, Gen: f.Gen}}})
			}
			for _, op := range []Op{badWrite(f, 3*block, 2), badWrite(f, 40*block, 1)} {
				if needed, _ := r.v.SpaceNeeded(&op); needed == 0 {
					t.Errorf("the mark at %d needs no space", op.Offset)
				}
				r.must(op)
			}
			for _, op := range []Op{badWrite(f, 40*block, 2), badWrite(f, 0, 0)} {
				if res := r.do(op); res.Err != EINVAL {
					t.Errorf("%d bytes at %d: errno %d, want EINVAL", len(op.Data), op.Offset, res.Err)
				}
			}
			expect := func(when string, bad map[uint64]bool) {
				t.Helper()
				for off := uint64(0); off < size; off += block {
					op := on(f, Read).read(off, block)
					res, err := r.v.Query(&op)
					if isBad(err) != bad[off/block] || !isBad(err) && !bytes.Equal(res.Data, want[off:min(size, off+block)]) {
						t.Errorf("%s: block %d gives %d bytes and the error %v", when, off/block, len(res.Data), err)
					}
				}
			}
			expect("marked", map[uint64]bool{3: true, 4: true, 40: true})
			r.checkpoint()
			r.v.Close()
			r.open(fs, Options{})
			r.v.MarkConsistent(0)
			expect("reopened", map[uint64]bool{3: true, 4: true, 40: true})
			r.must(on(f, Write).data(3*block, want[3*block:4*block]))
			expect("overwritten", map[uint64]bool{4: true, 40: true})

			r.must(Op{Kind: Snapshot, Name: "marked", Files: []FileRef{{File: f.File, Gen: f.Gen}}})
			last := on(f, Write).data(40*block, want[40*block:])
			if _, err := r.v.Prepare(&last); err != nil {
				t.Fatalf("a write of all of the last block: %v", err)
			}
			r.must(last)
			expect("last block overwritten", map[uint64]bool{4: true})
		})
	}
}
