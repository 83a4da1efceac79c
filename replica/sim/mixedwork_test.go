package sim

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/volume"
)

const (
	mixedImageBytes = 10 * mib
	mainImage       = "disk"
	sectorBytes     = 512
	maxMixedSnaps   = 5
)

// workload is the guests and the admin of the mixed simulation: one step after the other, each recorded in the model.
type workload struct {
	*mixed
	rng     *rand.Rand
	ctx     context.Context // ends when the step in flight is given up
	xid     atomic.Uint32
	serial  int // of the data and names made so far
	handles map[string]volume.FileRef
	snaps   []modelSnapshot

	cloneDir  volume.Attr // the root, or images if the volume has a trash
	mayBeGone bool        // the operation in flight is on a snapshot that may have given way
}

type modelSnapshot struct {
	name string
	file volume.FileRef
	held modelImage
}

func (w *workload) run(stop <-chan struct{}) {
	var steps []func()
	for _, s := range []struct {
		weight int
		do     func()
	}{
		{12, w.smallWrites}, {4, w.copyImage}, {3, w.largeWrite}, {2, w.deepWrites}, {2, w.discard}, {1, w.resize}, {3, w.readSome},
		{6, w.snapshot}, {4, w.deleteSnapshot}, {2, w.rollback}, {3, w.copyChanges}, {1, w.cloneOrRemove},
	} {
		steps = append(steps, slices.Repeat([]func(){s.do}, s.weight)...)
	}
	if w.trash {
		steps = append(steps, w.cloneOrRemove, w.cloneOrRemove, w.cloneOrRemove)
	}
	if w.rng.IntN(4) == 0 {
		steps = append(steps, w.rollbackUnderWrite)
	}
	for !w.t.Failed() {
		select {
		case <-stop:
			return
		case <-time.After(w.upTo(200 * time.Millisecond)):
			steps[w.rng.IntN(len(steps))]()
		}
	}
}

func (w *workload) upTo(most time.Duration) time.Duration {
	return time.Duration(w.rng.Int64N(int64(most)))
}

// try repeats an operation until it is answered, which has it take effect once. False: the workload has ended.
func (w *workload) try(op volume.Op) (volume.Result, bool) {
	if op.Kind.Mutates() {
		op.ID = volume.RequestID{Client: 1, XID: w.xid.Add(1)}
	}
	for began, turn := time.Now(), op.ID.XID; w.ctx.Err() == nil && !w.t.Failed(); turn++ {
		node := w.home
		if node == 0 {
			node = 1 + uint64(turn)%w.dataNodes
		}
		res, err := w.c.Do(node, w.vol, op, 5*time.Second)
		switch {
		case err == nil && res.Err == volume.ENOSPC && w.guests.wasFull.Load() && time.Since(began) < 5*time.Minute:
		case err == nil && res.Err == volume.EIO && w.damaged.Load() && time.Since(began) < time.Minute: // the good copy's node may be down
		case err == nil && res.Err == volume.ENOENT && w.mayBeGone && w.guests.wasFull.Load():
			return res, true
		case err == nil && res.Err != volume.OK:
			w.t.Errorf("operation %d through node %d: errno %d", op.Kind, node, res.Err)
		case err == nil:
			return res, true
		case time.Since(began) > 5*time.Minute:
			w.t.Errorf("operation %d has no answer after five minutes: %v", op.Kind, err)
		}
		time.Sleep(50 * time.Millisecond)
	}
	return volume.Result{}, false
}

// do is try that ends its goroutine with the workload.
func (w *workload) do(op volume.Op) volume.Result {
	res, ok := w.try(op)
	if !ok {
		runtime.Goexit()
	}
	return res
}

// change carries out operations, three at a time, after which the image at path is next.
func (w *workload) change(path string, next modelImage, ops ...volume.Op) {
	w.changeAtDepth(3, time.Millisecond, path, next, ops)
}

func (w *workload) changeAtDepth(most int, pause time.Duration, path string, next modelImage, ops []volume.Op) {
	w.model.begin(path, &next)
	var running sync.WaitGroup
	depth := make(chan struct{}, most)
	for _, op := range ops {
		depth <- struct{}{}
		running.Go(func() {
			w.try(w.on(path, op))
			<-depth
		})
		time.Sleep(pause)
	}
	running.Wait()
	w.acknowledge()
}

func (w *workload) acknowledge() {
	if w.ctx.Err() != nil || w.t.Failed() {
		runtime.Goexit()
	}
	w.model.acknowledge(w.watch.highestIndex())
}

func (w *workload) on(path string, op volume.Op) volume.Op {
	f := w.handles[path]
	op.File, op.Gen, op.Files = f.File, f.Gen, []volume.FileRef{f}
	return op
}

// someImage is mostly the main one.
func (w *workload) someImage() (string, modelImage) {
	images, path := w.model.images(), mainImage
	if w.rng.IntN(3) == 0 {
		paths := slices.Sorted(maps.Keys(images))
		path = paths[w.rng.IntN(len(paths))]
	}
	return path, images[path]
}

// data gives bytes that no other write has, and that differ from block to block.
func (w *workload) data(n int) []byte {
	w.serial++
	b := make([]byte, 0, n+blockBytes)
	for len(b) < n {
		b = append(b, bytes.Repeat(fmt.Appendf(nil, "%8d/%6d\n", w.serial, len(b)/blockBytes), blockBytes/16)...)
	}
	return b[:n]
}

func (w *workload) name(prefix string) string {
	w.serial++
	return fmt.Sprint(prefix, w.serial)
}

func (w *workload) write(path string, off int, data []byte) {
	w.change(path, w.model.images()[path].written(off, data), volume.Op{Kind: volume.Write, Offset: uint64(off), Data: data})
}

func (w *workload) createMainImage() {
	f := w.do(createOp(mainImage, volume.RequestID{})).Obj.After
	w.handles[mainImage] = volume.FileRef{File: f.File, Gen: f.Gen, Path: mainImage}
	if w.cloneDir = (volume.Attr{File: volume.RootID, Gen: 1}); w.trash {
		w.cloneDir = w.do(volume.Op{Kind: volume.MkDir, File: volume.RootID, Gen: 1, Name: "images"}).Obj.After
	}
	w.setSize(mainImage, mixedImageBytes)
	w.copyImage()
}

// smallWrites writes sectors, and now and then bytes anywhere.
func (w *workload) smallWrites() {
	path, im := w.someImage()
	for range 1 + w.rng.IntN(8) {
		off, n := w.rng.IntN(im.size/sectorBytes)*sectorBytes, sectorBytes
		if w.rng.IntN(4) == 0 {
			n = 1 + w.rng.IntN(3*blockBytes)
			off = w.rng.IntN(im.size - n)
		}
		w.watch.writesPartly(func() { w.write(path, off, w.data(n)) })
		time.Sleep(w.upTo(150 * time.Millisecond))
	}
}

// blockRange gives some whole blocks of an image.
func (w *workload) blockRange(im modelImage, most int) (off, n int) {
	n = (1 + w.rng.IntN(most/blockBytes)) * blockBytes
	return w.rng.IntN((im.size-n)/blockBytes) * blockBytes, n
}

func (w *workload) largeWrite() {
	path, im := w.someImage()
	off, n := w.blockRange(im, mib)
	data := w.data(n)
	if at := w.rng.IntN(n); w.rng.IntN(3) == 0 {
		clear(data[at:min(n, at+w.rng.IntN(200_000))])
	}
	w.write(path, off, data)
}

// deepWrites has more writes in flight than an image's share, beside the steady guests.
func (w *workload) deepWrites() {
	const blocks = 80
	path, im := w.someImage()
	off, data := w.rng.IntN(im.size/blockBytes-blocks)*blockBytes, w.data(blocks*blockBytes)
	var ops []volume.Op
	for _, i := range w.rng.Perm(blocks) {
		ops = append(ops, volume.Op{Kind: volume.Write, Offset: uint64(off + i*blockBytes), Data: data[i*blockBytes:][:blockBytes]})
	}
	w.changeAtDepth(blocks, 0, path, im.written(off, data), ops)
}

func (w *workload) discard() {
	path, im := w.someImage()
	off, n := w.blockRange(im, 2*mib)
	w.change(path, im.written(off, make([]byte, n)), volume.Op{Kind: volume.Deallocate, Offset: uint64(off), Count: uint32(n)})
}

// copyImage writes an image from its start, as a restore does, with some runs of zeros in its second half.
func (w *workload) copyImage() {
	path, im := w.someImage()
	all := w.data((4 + w.rng.IntN(mixedImageBytes/mib-3)) * mib)
	var ops []volume.Op
	for off := 0; off < len(all); off += mib {
		op := volume.Op{Kind: volume.Write, Offset: uint64(off), Data: all[off : off+mib]}
		if off >= 4*mib && w.rng.IntN(3) == 0 {
			if clear(op.Data); w.rng.IntN(2) == 0 {
				op = volume.Op{Kind: volume.Deallocate, Offset: op.Offset, Count: mib}
			}
		}
		ops = append(ops, op)
	}
	w.change(path, im.written(0, all), ops...)
}

func (w *workload) setSize(path string, size int) {
	w.change(path, w.model.images()[path].resized(size), volume.Op{Kind: volume.SetAttr, Set: volume.SetAttrs{Size: new(uint64(size))}})
}

// resize cuts an image anywhere, and lets it grow again.
func (w *workload) resize() {
	path, _ := w.someImage()
	w.setSize(path, w.rng.IntN(mixedImageBytes))
	w.setSize(path, mixedImageBytes)
}

func (w *workload) read(path string, off, n int) []byte {
	return w.do(w.on(path, volume.Op{Kind: volume.Read, Offset: uint64(off), Count: uint32(n)})).Data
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
		time.Sleep(w.upTo(100 * time.Millisecond))
	}
}

func (w *workload) snapshot() {
	if len(w.snaps) >= maxMixedSnaps {
		w.deleteSnapshot()
		return
	}
	path, _ := w.someImage()
	w.snapshotOf(path)
}

func (w *workload) snapshotOf(path string) modelSnapshot {
	s := modelSnapshot{w.name("s"), w.handles[path], w.model.images()[path]}
	w.do(w.on(path, volume.Op{Kind: volume.Snapshot, Name: s.name}))
	w.snaps = append(w.snaps, s)
	return s
}

func (w *workload) deleteSnapshot() {
	if len(w.snaps) > 0 {
		w.delete(w.snaps[w.rng.IntN(len(w.snaps))])
	}
}

func (w *workload) delete(s modelSnapshot) {
	w.do(volume.Op{Kind: volume.DeleteSnapshot, Name: s.name, Files: []volume.FileRef{s.file}})
	w.snaps = slices.DeleteFunc(w.snaps, func(other modelSnapshot) bool { return other.name == s.name })
}

// rollback first reads the whole image, since what it discards could have been wrong.
func (w *workload) rollback() {
	if len(w.snaps) == 0 {
		return
	}
	s := w.snaps[w.rng.IntN(len(w.snaps))]
	if _, there := w.model.images()[s.file.Path]; there {
		w.expectWhole(s.file.Path)
		w.rollbackTo(s)
	}
}

func (w *workload) rollbackTo(s modelSnapshot) {
	w.change(s.file.Path, s.held, volume.Op{Kind: volume.Rollback, Name: s.name})
}

// cloneOrRemove keeps one clone at most: of the main image, or of any snapshot.
func (w *workload) cloneOrRemove() {
	for path := range w.model.images() {
		if path != mainImage {
			w.remove(path)
			return
		}
	}
	from := modelSnapshot{file: w.handles[mainImage], held: w.model.images()[mainImage]}
	if len(w.snaps) > 0 && w.rng.IntN(3) > 0 {
		from = w.snaps[w.rng.IntN(len(w.snaps))]
	}
	w.clone(from)
}

// clone returns "" if the snapshot has given way.
func (w *workload) clone(from modelSnapshot) (path string) {
	name := w.name("clone") + ".raw"
	if path = name; w.trash {
		path = "images/" + name
	}
	res := w.do(volume.Op{Kind: volume.Clone, File: from.file.File, Gen: from.file.Gen, Name: from.name,
		File2: w.cloneDir.File, Gen2: w.cloneDir.Gen, Name2: name})
	if res.Err != volume.OK {
		return ""
	}
	w.model.begin(path, &from.held)
	w.handles[path] = volume.FileRef{File: res.Obj.After.File, Gen: res.Obj.After.Gen, Path: path}
	w.acknowledge()
	return path
}

func (w *workload) remove(path string) {
	w.expectWhole(path)
	removed := modelSnapshot{file: w.handles[path], held: w.model.images()[path]}
	w.model.begin(path, nil)
	w.do(volume.Op{Kind: volume.Remove, File: w.cloneDir.File, Gen: w.cloneDir.Gen, Name: strings.TrimPrefix(path, "images/")})
	w.acknowledge()
	if w.trash {
		time.Sleep(w.upTo(2 * time.Second))
		w.restoreFromTrash(removed)
	}
}

// restoreFromTrash expects a removed image in the trash, unless the volume has been short of space.
func (w *workload) restoreFromTrash(removed modelSnapshot) {
	for turn := uint64(0); ; turn++ {
		if w.ctx.Err() != nil || w.t.Failed() {
			runtime.Goexit()
		}
		time.Sleep(50 * time.Millisecond)
		n := w.c.Node(1 + turn%w.dataNodes)
		if n == nil {
			continue
		}
		ctx, cancel := context.WithTimeout(w.ctx, 5*time.Second)
		list, err := n.Snapshots(ctx, "v", removed.file.Path, false)
		if cancel(); err == nil {
			for _, s := range list {
				if s.File == removed.file.File && volume.IsAutomatic(s.Name) {
					removed.name = s.Name
				}
			}
			break
		}
	}
	if removed.name == "" {
		if !w.guests.wasFull.Load() {
			w.t.Errorf("%s is not in the trash", removed.file.Path)
		}
		return
	}
	w.mayBeGone = true
	path := w.clone(removed)
	if w.mayBeGone = false; path != "" {
		w.expectWhole(path)
		w.watch.reached(trashRestored)
	}
}

// rollbackUnderWrite goes from one branch of snapshots to another and deletes that one's snapshot, while a sector write waits for a slow read of
// its block. The write may come before the rollback or after it.
func (w *workload) rollbackUnderWrite() {
	off := w.rng.IntN(mixedImageBytes/blockBytes) * blockBytes
	base := w.snapshotOf(mainImage)
	w.write(mainImage, (off+mib)%mixedImageBytes, w.data(blockBytes))
	target := w.snapshotOf(mainImage)
	w.rollbackTo(base)
	w.write(mainImage, off, w.data(blockBytes))
	left := w.snapshotOf(mainImage)

	sector := w.data(sectorBytes)
	after := target.held.written(off, sector)
	for _, im := range []modelImage{left.held.written(off, sector), after, target.held} {
		w.model.begin(mainImage, &im)
	}
	w.slowPartialReads(12 * time.Second)
	var writing sync.WaitGroup
	defer writing.Wait()
	writing.Go(func() { w.try(w.on(mainImage, volume.Op{Kind: volume.Write, Offset: uint64(off), Data: sector})) })
	time.Sleep(20 * time.Millisecond)
	w.slowPartialReads(0)
	w.do(w.on(mainImage, volume.Op{Kind: volume.Rollback, Name: target.name}))
	w.delete(target)
	writing.Wait()
	time.Sleep(12 * time.Second) // an attempt that timed out is still reading
	if bytes.Equal(w.read(mainImage, off, sectorBytes), sector) {
		w.watch.reached(writeAfterRollback)
		w.model.begin(mainImage, &after)
	}
	w.acknowledge()
	w.expect(mainImage, off, blockBytes)
	w.delete(base)
	w.delete(left)
}

func (w *workload) slowPartialReads(d time.Duration) {
	for _, m := range w.c.nodes {
		m.trouble.set(func(t *trouble) { t.partialRead = d })
	}
}

// expectAll reads every image and every snapshot.
func (w *workload) expectAll() {
	for path := range w.model.images() {
		w.expectWhole(path)
	}
	for _, s := range w.snaps {
		w.expectWhole(w.clone(s))
	}
}
