package sim

import (
	"maps"
	"runtime"
	"slices"
	"time"

	"trinas/replica/volume"
)

// This file has the reads of the mixed simulation's workload. A read returns what was written last.
// It may fail only on a block of which the lasting faults have left no good copy.

// blocksOf returns the numbers of the blocks that a read or a write touches.
func blocksOf(op volume.Op) (first, end int) {
	return int(op.Offset) / blockBytes, (int(op.Offset) + max(int(op.Count), len(op.Data)) + blockBytes - 1) / blockBytes
}

// imageOf returns what a read must find, or what a write in flight leaves.
func (w *workload) imageOf(op volume.Op) modelImage {
	switch op.Kind {
	case volume.Read, volume.Write:
		return w.model.images()[op.Files[0].Path]
	case volume.ReadSnapshot:
		if at := slices.IndexFunc(w.snaps, func(s modelSnapshot) bool { return s.name == op.Name }); at >= 0 {
			return w.snaps[at].held
		}
	}
	return modelImage{}
}

// touchesLoss reports whether an operation needs bytes that may have no good copy. A write of whole
// blocks needs none.
func (w *workload) touchesLoss(op volume.Op) bool {
	im := w.imageOf(op)
	for number, end := blocksOf(op); number < end; number++ {
		if w.mayBeLost(im.blocks[number]) {
			return true
		}
	}
	return false
}

// readPastLoss carries out a read from the start of a block. If that fails, it reads each block that
// may be lost alone. In place of a lost one it returns the model's bytes.
func (w *workload) readPastLoss(op volume.Op) (data []byte) {
	res, im := w.do(op), w.imageOf(op)
	first, end := blocksOf(op)
	switch {
	case res.Err == volume.OK:
		return res.Data
	case end-first == 1:
		w.watch.reached(lostBlockRead)
		if op.Kind == volume.Read {
			w.lasting.failed[filePlace{op.Files[0].Path, op.Offset}] = true
		}
		return im.block(first)[:op.Count]
	}
	for from, next := first, first+1; next <= end; next++ {
		if next == end || w.mayBeLost(im.blocks[next-1]) || w.mayBeLost(im.blocks[next]) {
			part := op
			part.Offset, part.Count = uint64(from*blockBytes), uint32(min((next-from)*blockBytes, int(op.Count)-len(data)))
			data, from = append(data, w.readPastLoss(part)...), next
		}
	}
	return data
}

func (w *workload) read(path string, off, n int) []byte {
	return w.readPastLoss(w.on(path, volume.Op{Kind: volume.Read, Offset: uint64(off), Count: uint32(n)}))
}

// expect reads a range, which has to be exactly what was written last.
func (w *workload) expect(path string, off, n int) {
	got := w.read(path, off, n)
	if err := (candidates{{images: w.model.images()}}).check(path, off, got); err != nil || len(got) != n {
		w.t.Errorf("a read gives %d of %d bytes: %v", len(got), n, err)
		runtime.Goexit()
	}
}

func (w *workload) expectWhole(path string) {
	for off := 0; off < mixedImageBytes; off += mib {
		w.expect(path, off, mib)
	}
}

func (w *workload) readSome() {
	path, im := w.someImage()
	for range 8 {
		off, n := w.blockRange(im, 256<<10)
		w.expect(path, off, n)
		time.Sleep(w.step.duration("pause", 0, 100*time.Millisecond))
	}
}

// expectAll reads every image and every snapshot.
func (w *workload) expectAll() {
	w.step = nil
	for _, path := range slices.Sorted(maps.Keys(w.model.images())) {
		w.expectWhole(path)
	}
	for _, s := range w.snaps {
		w.expectWhole(w.clone(s))
	}
}
