package volume

import (
	"bytes"
	"slices"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
)

func (r *rig) allChanges(from, to SnapshotRef) (all []ChangedRange, calls int) {
	r.t.Helper()
	for offset := uint64(0); ; {
		c, errno := r.v.Changes(from, to, offset)
		if errno != OK {
			r.t.Fatalf("changes from %+v to %+v: errno %d", from, to, errno)
		}
		if all, calls, offset = append(all, c.Ranges...), calls+1, c.Next; c.Next == c.SizeBytes {
			return all, calls
		}
	}
}

// checkChanges turns each snapshot of the model into each other one, by their changes alone.
func (m *model) checkChanges(what string) {
	m.t.Helper()
	for _, from := range m.v.table.snaps {
		for _, to := range m.v.table.snaps {
			want := m.snaps[snapKey(to.file, to.name)]
			got := make([]byte, len(want))
			copy(got, m.snaps[snapKey(from.file, from.name)])
			changes, _ := m.allChanges(SnapshotRef{from.file, from.gen, from.name}, SnapshotRef{to.file, to.gen, to.name})
			for _, c := range changes {
				start, end := max(c.Offset, modelFrom)-modelFrom, max(c.Offset+c.Length, modelFrom)-modelFrom
				if clear(got[start:end]); !c.Zero {
					copy(got[start:end], want[start:])
				}
			}
			if !bytes.Equal(got, want) || from == to && len(changes) > 0 {
				m.t.Fatalf("%s: the changes from %s to %s miss byte %d: %+v", what, from.name, to.name, differs(got, want), changes)
			}
		}
	}
}

// Goal: the changes are exactly the written and discarded blocks. Data that both snapshots share costs
// nothing, and a large difference comes in parts. TestLayers checks random histories.
func TestChanges(t *testing.T) {
	r := newRig(t, disk.NewMem(1).FS())
	r.v.MarkConsistent(0)
	const size, block = 1 << 40, disk.BlockBytes
	f := r.must(in(rootDir, Create, "f"))
	r.must(on(f, SetAttr).set(SetAttrs{Size: new(uint64(size))}))
	take := func(name string) SnapshotRef {
		r.must(snap(Snapshot, name, f))
		return SnapshotRef{f.File, f.Gen, name}
	}
	empty := take("empty")
	must(t, r.v.Plant(f.File, slices.Values([]Run{{End: 10 << 30}})))
	before := take("before")
	r.fillBlocks(f, extent.Blocks-1, 2)
	r.fillBlocks(f, size/block-1, 1)
	r.must(Op{Kind: Deallocate, File: f.File, Gen: f.Gen, Offset: 1 << 30, Count: block})
	after := take("after")

	want := []ChangedRange{{ExtentBytes - block, 2 * block, false}, {1 << 30, block, true}, {size - block, block, false}}
	if got, calls := r.allChanges(before, after); !slices.Equal(got, want) || calls != 1 {
		t.Errorf("%+v in %d calls", got, calls)
	}
	if got, calls := r.allChanges(before, empty); calls < 10 || !got[0].Zero || got[len(got)-1].Offset+got[len(got)-1].Length != 10<<30 {
		t.Errorf("back to the empty file: %+v in %d calls", got, calls)
	}
	if c, errno := r.v.Changes(before, after, 1<<63); errno != OK || c.Next != size || len(c.Ranges) > 0 {
		t.Errorf("beyond the end: %+v, errno %d", c, errno)
	}
	if _, errno := r.v.Changes(before, SnapshotRef{f.File, f.Gen, "none"}, 0); errno != ENOENT {
		t.Errorf("a missing snapshot: errno %d", errno)
	}
}
