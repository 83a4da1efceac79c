package sim

import (
	"bytes"
	"context"
	"errors"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

func (s modelSnapshot) ref() volume.SnapshotRef {
	return volume.SnapshotRef{File: s.file.File, Gen: s.file.Gen, Name: s.name}
}

// copyChanges does what a mirror does: it turns one snapshot, or an empty image, into another one by
// reading only their changes.
func (w *workload) copyChanges() {
	if len(w.snaps) == 0 {
		return
	}
	to, from := w.someSnapshot("to"), modelSnapshot{}
	if !w.step.oneIn("whole", 4) {
		from = w.someSnapshot("from")
	}
	got := from.held.resized(to.held.size)
	for offset := uint64(0); offset < uint64(to.held.size); {
		changes, ok := w.changes(from, to, offset)
		if !ok {
			return
		}
		for _, r := range changes.Ranges {
			for at, end := r.Offset, r.Offset+r.Length; at < end; at += mib {
				data := make([]byte, min(mib, end-at))
				if !r.Zero {
					data = w.readPastLoss(volume.Op{Kind: volume.ReadSnapshot, File: to.file.File, Gen: to.file.Gen, Name: to.name, Offset: at, Count: uint32(len(data))})
				}
				got = got.written(int(at), data)
			}
		}
		offset = changes.Next
	}
	for block := 0; block*blockBytes < to.held.size; block++ {
		if !bytes.Equal(got.block(block), to.held.block(block)) {
			w.t.Errorf("after the changes from %q to %q, block %d differs", from.name, to.name, block)
			return
		}
	}
}

// changes asks any data node once.
func (w *workload) changes(from, to modelSnapshot, offset uint64) (volume.Changes, bool) {
	id := w.step.node("node", w.dataNodes)
	n := w.c.Node(id)
	if n == nil || w.lasting.out.has(id) {
		return volume.Changes{}, false
	}
	ctx, cancel := context.WithTimeout(w.ctx, 5*time.Second)
	defer cancel()
	changes, err := n.ChangesBetween(ctx, w.vol, from.ref(), to.ref(), offset)
	if errors.Is(err, replica.ErrNoSnapshot) {
		w.t.Errorf("node %s lacks the snapshot %q or %q", n.Name(), from.name, to.name)
	}
	return changes, err == nil
}
