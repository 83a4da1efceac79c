package volume

import (
	"testing"

	"trinas/replica/disk"
)

// Goal: each record that a write covers in part is read once, and only on ZFS.
func TestPrefetch_Records(t *testing.T) {
	const block, record = disk.BlockBytes, 128 << 10
	for _, onZFS := range []bool{false, true} {
		mem := disk.NewMem(1)
		mem.SetZFSReplay(onZFS)
		r := newRig(t, mem.FS())
		f := r.must(in(rootDir, Create, "disk"))
		r.must(on(f, Write).data(0, []byte("opens the object")))
		r.v.objects.SetBackground(true) // without the goroutines, so the reads stay queued
		for i, c := range []struct{ off, bytes, reads int }{
			{0, block, 1}, {block, block, 1}, {record - block, block, 1}, {record - block, 2 * block, 2},
			{0, record, 0}, {0, record + block, 1}, {block, 2 * record, 2},
		} {
			op := on(f, Write).data(uint64(c.off), make([]byte, c.bytes))
			data, err := op.Encode(nil)
			must(t, err)
			e, before := Entry{r.index + 1 + uint64(i), data}, len(r.v.prefetcher.queue)
			if i < 4 { // the others are fetched by a resync
				r.v.NoteEntries([]Entry{e})
			}
			r.v.Prefetch(e)
			if got := len(r.v.prefetcher.queue) - before; onZFS && got != c.reads || !onZFS && got != 0 {
				t.Errorf("on ZFS: %t, %+v: %d reads", onZFS, c, got)
			}
		}
	}
}
