package sim

import (
	"bytes"
	"context"
	"fmt"
	"maps"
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
	step    *step           // the one in progress; nil during the final check
	ctx     context.Context // ends when the step in flight is given up
	xid     atomic.Uint32
	serial  int             // of the data and names made so far
	names   map[string]bool // that have been used
	handles map[string]volume.FileRef
	snaps   []modelSnapshot

	slowRollbacks int    // the weight of rollbackUnderWrite, which takes long
	firstTry      uint64 // the node through which an operation is tried first, unless there is a home; 0: any

	cloneDir  volume.Attr // the root, or images if the volume has a trash
	mayBeGone bool        // the operation in flight is on a snapshot that may have given way

	mayBeFenced bool // the writes in flight race a start of their image on another node
}

type modelSnapshot struct {
	name string
	file volume.FileRef
	held modelImage
}

// operations returns all kinds, with the weights that they have now.
func (w *workload) operations() []action {
	snapshot, deleteSnapshot := 6, 4
	if len(w.snaps) >= maxMixedSnaps {
		snapshot, deleteSnapshot = 0, 10
	}
	clone, removeClone := 1, 0
	if w.trash {
		clone = 4
	}
	if len(w.model.images()) > 1 { // one clone at most
		clone, removeClone = 0, clone
	}
	return []action{
		{"small-writes", 12, w.smallWrites}, {"large-write", 3, w.largeWrite}, {"deep-writes", 2, w.deepWrites},
		{"unaligned-writes", 2, w.unalignedWrites}, {"writes-everywhere", 3, w.writesEverywhere}, {"fill-port", 3, w.fillPort},
		{"copy-image", 4, w.copyImage}, {"scattered-copy", 2, w.scatteredCopy}, {"racing-copy", 4, w.racingCopy},
		{"discard", 2, w.discard}, {"reuse", 2, w.reuse}, {"resize", 1, w.resize}, {"read", 3, w.readSome},
		{"snapshot", snapshot, w.snapshot}, {"delete-snapshot", deleteSnapshot, w.deleteSnapshot},
		{"rollback", 2, w.rollback}, {"copy-changes", 3, w.copyChanges}, {"snapshot-across", 2, w.snapshotAcross},
		{"clone", clone, w.cloneSome}, {"remove-clone", removeClone, w.removeClone},
		{"rollback-under-write", w.slowRollbacks, w.rollbackUnderWrite}, {"merge-behind-move", 0, w.mergeBehindMove},
	}
}

// run works until the faults are over.
func (w *workload) run() {
	defer func() { w.slowRollbacks = 0 }() // it would read a block that may be lost
	rng := w.scenario.random("operations")
	if rng.IntN(4) == 0 {
		w.slowRollbacks = 1
	}
	mergeIsDue := w.pools.moving // early, before damage excuses a difference between the replicas
	w.scenario.play(w.ctx, &w.step, rng, w.operations(), func() (string, time.Duration) {
		if w.faultsDone.Load() {
			return "", 0
		}
		if mergeIsDue {
			mergeIsDue = false
			return "merge-behind-move", 0
		}
		if w.copyIsDue.Swap(false) {
			return "racing-copy", 0
		}
		return byWeight(rng, w.operations()), upTo(rng, 200*time.Millisecond)
	})
}

// change carries out operations, three at a time, after which the image at path is next.
func (w *workload) change(path string, next modelImage, ops ...volume.Op) {
	w.changeAtDepth(3, time.Millisecond, path, next, ops)
}

// changeAtDepth overwrites the whole blocks of a write that has failed on a lost block.
func (w *workload) changeAtDepth(most int, pause time.Duration, path string, next modelImage, ops []volume.Op) {
	w.model.begin(path, &next)
	var running sync.WaitGroup
	depth := make(chan struct{}, most)
	results := make([]volume.Result, len(ops))
	for i, op := range ops {
		depth <- struct{}{}
		running.Go(func() {
			results[i], _ = w.try(w.on(path, op))
			<-depth
		})
		time.Sleep(pause)
	}
	running.Wait()
	var again []volume.Op
	for i, op := range ops {
		if results[i].Err == volume.EIO {
			w.watch.reached(lostBlockWritten)
			first, end := blocksOf(op)
			data := w.data((end - first) * blockBytes)
			next = next.written(first*blockBytes, data)
			again = append(again, volume.Op{Kind: volume.Write, Offset: uint64(first * blockBytes), Data: data})
		}
	}
	if len(again) > 0 {
		w.change(path, next, again...)
		return
	}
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
	images := w.model.images()
	paths := slices.Sorted(maps.Keys(images))
	path := pick(w.step, "image", append(paths, mainImage, mainImage, mainImage, mainImage)...)
	return path, images[path]
}

// someSnapshot needs at least one.
func (w *workload) someSnapshot(key string) modelSnapshot {
	return pickBy(w.step, key, w.snaps, func(s modelSnapshot) string { return s.name })
}

// data returns bytes that no other write has, and that differ from block to block. All blocks have one CRC.
func (w *workload) data(n int) []byte {
	w.serial++
	b := make([]byte, 0, n+blockBytes)
	for len(b) < n {
		b = append(b, bytes.Repeat(fmt.Appendf(nil, "%8d/%6d\n", w.serial, len(b)/blockBytes), blockBytes/16)...)
		endWithOwnCRC(b[len(b)-blockBytes:])
	}
	return b[:n]
}

// name returns one that is new. A scenario keeps it, so that later steps can refer to it.
func (w *workload) name(prefix string) string {
	fresh := prefix
	for fresh == prefix || w.names[fresh] {
		w.serial++
		fresh = fmt.Sprint(prefix, w.serial)
	}
	if w.step != nil {
		fresh = w.step.choose("name", fresh, func(given string) bool { return !w.names[given] })
	}
	w.names[fresh] = true
	return fresh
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
	for range w.step.number("count", 1, 8) {
		n, unit := sectorBytes, sectorBytes
		if w.step.oneIn("unaligned", 4) {
			n, unit = w.step.number("bytes", 1, 3*blockBytes), 1
		}
		off := w.step.multiple("offset", unit, 0, im.size-n)
		w.watch.writesPartly(func() { w.write(path, off, w.data(n)) })
		time.Sleep(w.step.duration("pause", 0, 150*time.Millisecond))
	}
}

// blockRange returns some whole blocks of an image.
func (w *workload) blockRange(im modelImage, most int) (off, n int) {
	n = w.step.multiple("bytes", blockBytes, blockBytes, most)
	return w.step.multiple("offset", blockBytes, 0, im.size-n), n
}

func (w *workload) largeWrite() {
	path, im := w.someImage()
	off, n := w.blockRange(im, mib)
	data := w.data(n)
	if w.step.oneIn("with-zeros", 3) {
		at := w.step.number("zeros-at", 0, n-1)
		clear(data[at:min(n, at+w.step.number("zeros", 0, 200_000))])
	}
	w.write(path, off, data)
}

// deepWrites has more writes in flight than an image's share, beside the steady guests.
func (w *workload) deepWrites() {
	const blocks = 80
	path, im := w.someImage()
	off, data := w.step.multiple("offset", blockBytes, 0, im.size-blocks*blockBytes), w.data(blocks*blockBytes)
	var ops []volume.Op
	for _, i := range w.step.random("order").Perm(blocks) {
		ops = append(ops, volume.Op{Kind: volume.Write, Offset: uint64(off + i*blockBytes), Data: data[i*blockBytes:][:blockBytes]})
	}
	w.changeAtDepth(blocks, 0, path, im.written(off, data), ops)
}

// unalignedWrites has large writes in flight together. They begin and end within blocks, so each needs
// a read if a snapshot shares those.
func (w *workload) unalignedWrites() {
	path, im := w.someImage()
	w.unalignedWritesTo(path, im)
}

func (w *workload) unalignedWritesTo(path string, im modelImage) {
	const writes, share = 16, mixedImageBytes / 16
	n := w.step.multiple("bytes", sectorBytes, 64<<10, 160<<10)
	var ops []volume.Op
	for off := w.step.multiple("offset", sectorBytes, 0, share-n); len(ops) < writes; off += share {
		ops = append(ops, volume.Op{Kind: volume.Write, Offset: uint64(off), Data: w.data(n)})
		im = im.written(off, ops[len(ops)-1].Data)
	}
	w.changeAtDepth(writes, 0, path, im, ops)
}

// writesEverywhere keeps a queue of large writes for a while. Unless the image is fenced, they come from all
// nodes, which then push them to each other.
func (w *workload) writesEverywhere() {
	const writes, share = 20, mixedImageBytes / 20
	path, im := w.someImage()
	n := w.step.multiple("bytes", blockBytes, 64<<10, 128<<10)
	var ops []volume.Op
	for off := w.step.multiple("offset", blockBytes, 0, share-n); len(ops) < writes; off += share {
		ops = append(ops, volume.Op{Kind: volume.Write, Offset: uint64(off), Data: w.data(n)})
		im = im.written(off, ops[len(ops)-1].Data)
	}
	w.changeAtDepth(8, w.step.duration("pause", 5*time.Millisecond, 15*time.Millisecond), path, im, ops)
}

// fillPort writes through the primary's node while the ports are slow, so that it relays. A fenced image is
// written through its guest's node.
func (w *workload) fillPort() {
	const n = 64 << 10
	path, im := w.someImage()
	all := w.data(w.step.number("writes", 32, 64) * n)
	var ops []volume.Op
	for off := 0; off < len(all); off += n {
		ops = append(ops, volume.Op{Kind: volume.Write, Offset: uint64(off), Data: all[off : off+n]})
	}
	w.c.Net.setPortSpeed(2 * mib)
	defer w.c.Net.SetRate(0)
	for _, node := range w.serving() {
		if leads(w.c.Node(node)) {
			w.firstTry = node
		}
	}
	defer func() { w.firstTry = 0 }()
	w.changeAtDepth(6, 0, path, im.written(0, all), ops)
}

func (w *workload) discard() {
	path, im := w.someImage()
	off, n := w.blockRange(im, 2*mib)
	w.change(path, im.written(off, make([]byte, n)), volume.Op{Kind: volume.Deallocate, Offset: uint64(off), Count: uint32(n)})
}

// reuse writes a range, discards it and writes it again, as for a guest's temporary file.
func (w *workload) reuse() {
	path, im := w.someImage()
	off, n := w.blockRange(im, mib/2)
	w.write(path, off, w.data(n))
	w.change(path, im.written(off, make([]byte, n)), volume.Op{Kind: volume.Deallocate, Offset: uint64(off), Count: uint32(n)})
	w.write(path, off, w.data(n))
}

func (w *workload) setSize(path string, size int) {
	w.change(path, w.model.images()[path].resized(size), volume.Op{Kind: volume.SetAttr, Set: volume.SetAttrs{Size: new(uint64(size))}})
}

// resize cuts an image anywhere, and lets it grow again.
func (w *workload) resize() {
	path, _ := w.someImage()
	w.setSize(path, w.step.number("down-to", 0, mixedImageBytes-1))
	w.setSize(path, mixedImageBytes)
}

func (w *workload) snapshot() {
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
		w.delete(w.someSnapshot("snapshot"))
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
	s := w.someSnapshot("snapshot")
	if _, there := w.model.images()[s.file.Path]; there {
		w.expectWhole(s.file.Path)
		w.rollbackTo(s)
	}
}

func (w *workload) rollbackTo(s modelSnapshot) {
	w.change(s.file.Path, s.held, volume.Op{Kind: volume.Rollback, Name: s.name})
}

func (w *workload) removeClone() {
	for _, path := range slices.Sorted(maps.Keys(w.model.images())) {
		if path != mainImage {
			w.remove(path)
			return
		}
	}
}

// cloneSome clones the main image, or any snapshot.
func (w *workload) cloneSome() {
	from := modelSnapshot{file: w.handles[mainImage], held: w.model.images()[mainImage]}
	if len(w.snaps) > 0 && !w.step.oneIn("live", 3) {
		from = w.someSnapshot("snapshot")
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
		time.Sleep(w.step.duration("restore-after", 0, 2*time.Second))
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
		id := 1 + turn%w.dataNodes
		n := w.c.Node(id)
		if n == nil || w.lasting.out.has(id) {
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
		if !w.wasShort.Load() {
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
	off := w.step.multiple("offset", blockBytes, 0, mixedImageBytes-blockBytes)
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
	for i, m := range w.c.nodes {
		w.excuseDisk(uint64(i+1), 2*d)
		for _, disk := range m.troubles() {
			disk.set(func(t *trouble) { t.partialRead = d })
		}
	}
}
