package sim

import (
	"bytes"
	"context"
	"maps"
	"path"
	"slices"
	"sync"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/volume"
)

// This file has the faults that stay in place until progress has been checked. They take turns with
// the workload's operations, so that it is known which blocks have a good copy. A fault is skipped if
// it would leave no majority, or no node with all blocks but those that the model lists as bad.

const (
	maxLastingFaults = 4
	maxBadSectors    = 3 // that one fault adds to a disk; a disk with many may be given up
)

// nodeSet has one bit for each node.
type nodeSet uint8

func (s nodeSet) has(id uint64) bool { return s&(1<<id) != 0 }
func (s *nodeSet) add(id uint64)     { *s |= 1 << id }

// lastingFaults is what stays wrong with a cluster.
type lastingFaults struct {
	begun      bool
	out        nodeSet            // nodes that are not expected to work
	isolated   nodeSet            // those of them that are unreachable
	incomplete nodeSet            // nodes that may lack a good copy of any block
	resyncs    [maxMixedNodes]int // of each node, before the first lasting fault
	problems   map[uint64]string  // by node that health must name: how the check begins
	failed     map[filePlace]bool // the blocks whose reads have failed
	spoilt     []*modelBlock      // those with a bad copy
	hadLoss    bool               // one of them may have had no good copy
	undo       []func()
}

type filePlace struct {
	path   string
	offset uint64
}

// serving returns the data nodes that have to work.
func (m *mixed) serving() []uint64 {
	return slices.DeleteFunc(nodesUpTo(m.dataNodes), m.lasting.out.has)
}

// complete returns the nodes that have a good copy of every block which is not listed as bad on them.
// A resync may have had no good copy to fetch.
func (m *mixed) complete() []uint64 {
	return slices.DeleteFunc(m.serving(), func(id uint64) bool {
		n := m.watch.node(id)
		return m.lasting.incomplete.has(id) || n.resyncing || n.resyncs > m.lasting.resyncs[id-1]
	})
}

// mayBeLost reports whether a block may have no good copy on a working node. b may be nil.
func (m *mixed) mayBeLost(b *modelBlock) bool {
	var bad nodeSet
	for ; b != nil; b = b.rest {
		bad |= b.badOn
	}
	return bad != 0 && !slices.ContainsFunc(m.complete(), func(id uint64) bool { return !bad.has(id) })
}

// victim chooses one of the nodes for a fault, and marks it as incomplete. Another complete node has to
// remain. It returns 0 if that is impossible.
func (w *workload) victim(ids []uint64) uint64 {
	ids = slices.DeleteFunc(ids, func(id uint64) bool {
		return w.lasting.out.has(id) || !slices.ContainsFunc(w.complete(), func(other uint64) bool { return other != id })
	})
	if len(ids) == 0 {
		return 0
	}
	id := pick(w.step, "node", ids...)
	w.lasting.incomplete.add(id)
	return id
}

// dispensable returns those of the nodes 1 to last without which a majority and the guest's node remain.
func (m *mixed) dispensable(last uint64) []uint64 {
	if len(slices.DeleteFunc(nodesUpTo(m.size), m.lasting.out.has))-1 <= int(m.size)/2 {
		return nil
	}
	return slices.DeleteFunc(nodesUpTo(last), func(id uint64) bool { return id == m.home })
}

func (w *workload) lastingFaults() []action {
	fault := func(name string, weight int, do func()) action {
		return action{name, weight, func() {
			w.fault = w.step
			w.damaged.Store(true)
			do()
		}}
	}
	poolOut := 0
	if len(w.pools.named) > 0 {
		poolOut = 4
	}
	return []action{
		fault("bad-sectors", 2, w.badSectors), fault("bad-checksum-sectors", 1, w.badChecksumSectors),
		fault("bad-merge-source", 2, w.badMergeSource), fault("bad-resync-source", 3, w.badResyncSource),
		fault("lost-snapshot-objects", 2, w.lostSnapshotObjects), fault("node-stays-out", 3, w.nodeStaysOut),
		fault("marked-block", 1, w.markedBlock), fault("pool-stays-out", poolOut, w.poolStaysOut), {"move", 0, func() { w.move(w.step) }},
	}
}

// addLastingFaults begins with replicas that are known to be equal, so that the repair at the end hides
// nothing that the earlier faults have caused.
func (w *workload) addLastingFaults() {
	w.scenario.setup(livenessStep)
	w.awaitReplicas()
	if found := w.verify(1, false).Findings; len(found) > 0 {
		w.t.Fatalf("a verification has found %+v", found)
	}
	w.checkLogAll()
	w.tell("from now on, faults stay")
	w.lasting = lastingFaults{begun: true, problems: map[uint64]string{}, failed: map[filePlace]bool{}}
	for _, id := range w.serving() {
		w.lasting.resyncs[id-1] = w.watch.node(id).resyncs
		w.guests.takeLongest(id)
	}
	w.mustServe.Store(true)

	rng := w.scenario.random(livenessStep)
	faults, operations, move := 1+rng.IntN(maxLastingFaults), 0, w.pools.moving
	w.scenario.play(w.ctx, &w.step, rng, append(w.lastingFaults(), w.operations()...), func() (string, time.Duration) {
		switch {
		case move:
			move = false
			return "move", 0
		case operations > 0:
			operations--
			return byWeight(rng, w.operations()), upTo(rng, 200*time.Millisecond)
		case faults > 0:
			faults, operations = faults-1, rng.IntN(6)
			return byWeight(rng, w.lastingFaults()), 0
		}
		return "", 0
	})
}

// badSectors hits blocks of an image or of a snapshot. A guest may then write a sector of one of them.
func (w *workload) badSectors() {
	path, im := w.someImage()
	if len(w.snaps) > 0 && w.step.oneIn("in-snapshot", 3) {
		im = w.someSnapshot("snapshot").held
	}
	number := w.spoilBlocks(im, modelImage{})
	switch pick(w.step, "then", "nothing", "write", "snapshot-and-write") {
	case "snapshot-and-write":
		w.snapshotOf(path)
		fallthrough
	case "write":
		w.write(path, number*blockBytes+w.step.multiple("offset", sectorBytes, 0, blockBytes-sectorBytes), w.data(sectorBytes))
	}
}

// markedBlock marks a block as bad, as a mirror does. The model gives it bytes that no replica has, so
// a read that succeeds is wrong.
func (w *workload) markedBlock() {
	path, im := w.someImage()
	off := w.step.multiple("offset", blockBytes, 0, im.size-blockBytes)
	next := im.written(off, bytes.Repeat([]byte("lost"), blockBytes/4))
	marked := next.blocks[off/blockBytes]
	for _, id := range nodesUpTo(w.dataNodes) {
		marked.badOn.add(id)
	}
	w.lasting.spoilt = append(w.lasting.spoilt, marked)
	w.change(path, next, volume.Op{Kind: volume.Write, Offset: uint64(off), Data: zeroBlock[:], Bad: true})
}

// spoilBlocks makes the copies of some blocks unreadable, on one node or on all. It chooses among the
// blocks that im does not share with except, and returns the number of the last one.
func (w *workload) spoilBlocks(im, except modelImage) (number int) {
	ids := nodesUpTo(w.dataNodes)
	switch pick(w.step, "copies", "all", "all", "primary", "one") {
	case "primary":
		ids = []uint64{w.primary()}
	case "one":
		ids = []uint64{w.dataNode("on")}
	}
	numbers := slices.DeleteFunc(slices.Sorted(maps.Keys(im.blocks)), func(n int) bool { return im.blocks[n] == except.blocks[n] })
	rng := w.step.random("blocks")
	for range min(len(numbers), w.step.number("sectors", 1, maxBadSectors)) {
		number = numbers[rng.IntN(len(numbers))]
		equal := w.equalBlocks(number, im.blocks[number])
		w.lasting.spoilt = append(w.lasting.spoilt, equal...)
		for _, id := range ids {
			for _, b := range equal {
				b.badOn.add(id)
			}
			w.spoilCopies(id, int64(number)*blockBytes, im.block(number))
		}
	}
	return number
}

// equalBlocks returns b and the model's other blocks with its number and content, because spoilCopies
// hits them all. A snapshot during a copy has such blocks.
func (w *workload) equalBlocks(number int, b *modelBlock) []*modelBlock {
	images := slices.Collect(maps.Values(w.model.images()))
	for _, s := range w.snaps {
		images = append(images, s.held)
	}
	equal := []*modelBlock{b}
	for _, im := range images {
		for other := im.blocks[number]; other != nil; other = other.rest {
			if other.data == b.data && !slices.Contains(equal, other) {
				equal = append(equal, other)
			}
		}
	}
	return equal
}

// spoilCopies makes a block unreadable in every object of a node that has this content at that offset.
func (m *mixed) spoilCopies(id uint64, offset int64, content []byte) {
	if m.pools.down[id-1].Load() {
		return // its disk may hang
	}
	d, names := m.volumeFiles(id, "objects/")
	found := make([]byte, blockBytes)
	for _, name := range names {
		file, err := d.FS().Open(name, disk.ReadOnly)
		if err != nil {
			continue // the agent has removed it
		}
		clear(found)
		_, _ = file.ReadAt(found, offset) // what is past the end or unreadable stays zeros
		if m.c.must(file.Close()); bytes.Equal(found, content) && d.MakeUnreadable(name, offset) == nil {
			m.tell("%s on node %d is unreadable at byte %d", name, id, offset)
		}
	}
}

// badChecksumSectors may restart the node, which has the checksums in memory until then.
func (w *workload) badChecksumSectors() {
	if id := w.victim(w.serving()); id != 0 {
		d, names := w.volumeFiles(id, "sums/0")
		w.spoilSectors(id, d, names)
		if !w.step.oneIn("keeps-running", 3) {
			w.outage(0, id)
			w.handOver(id)
		}
	}
}

// badMergeSource deletes a snapshot after blocks that were written since have gone bad.
func (w *workload) badMergeSource() {
	s := w.snapshotOf(mainImage)
	w.copyTo(mainImage)
	w.pause("bad-after", 3*time.Second)
	w.spoilBlocks(w.model.images()[mainImage], s.held)
	w.watch.reached(mergePastBadSector)
	w.delete(s)
}

// badResyncSource has a node miss more than the log keeps, or lose its disk. Blocks that it needs go
// bad before it returns.
func (w *workload) badResyncSource() {
	id := w.victim(w.dispensable(w.dataNodes))
	if id == 0 {
		return
	}
	w.awaitReplicas()
	before, newDisk := w.watch.node(id).resyncs, w.step.oneIn("new-disk", 2)
	if newDisk {
		w.failDisk(id)
	} else {
		w.stop(id)
		for range 3 {
			w.copyTo(mainImage)
		}
	}
	w.pause("bad-after", 6*time.Second)
	w.spoilBlocks(w.model.images()[mainImage], modelImage{})
	if newDisk {
		w.tell("node %d gets a new disk", id)
		_, err := w.c.ReplaceDisk(id)
		w.c.must(err)
	} else {
		w.start(id)
	}
	if w.await(3*time.Second, func() bool { n := w.watch.node(id); return n.resyncing || n.resyncs > before }) {
		w.watch.reached(resyncPastBadSector)
	}
	if newDisk { // the node has no vote until then, so the next fault could leave no majority
		w.awaitProgress("a new disk has no vote", func() string {
			for _, p := range w.c.status(id).Health.Problems {
				if p.Check == "node-restored" {
					return p.Text
				}
			}
			return ""
		})
	}
}

// lostSnapshotObjects removes the objects of a stopped node after a snapshot. The node then becomes the
// primary, and guests write to parts of blocks that it has lost.
func (w *workload) lostSnapshotObjects() {
	id := w.victim(w.serving())
	if id == 0 {
		return
	}
	w.awaitReplicas()
	w.snapshotOf(mainImage)
	w.pause("lost-after", 6*time.Second)
	w.stop(id)
	d, allSums := w.volumeFiles(id, "sums/0") // only large objects have one
	_, names := w.volumeFiles(id, "objects/", "sums/0")
	fsys, withChecksums := d.FS(), !w.step.oneIn("checksums-stay", 3)
	for _, sums := range allSums {
		for _, name := range names {
			if path.Base(name) == path.Base(sums) && (name != sums || withChecksums) {
				w.tell("%s on node %d is removed", name, id)
				w.c.must(removeFile(fsys, name))
			}
		}
	}
	w.start(id)
	if w.await(5*time.Second, func() bool { return w.transfer(id) == nil }) {
		w.watch.reached(lostUnderSnapshot)
	}
	w.unalignedWritesTo(mainImage, w.model.images()[mainImage])
}

// nodeStaysOut takes a node away, also in the middle of a resync or a merge.
func (w *workload) nodeStaysOut() {
	id := w.victim(w.dispensable(w.size))
	if id == 0 {
		return
	}
	ways := []string{"down", "unreachable", "frozen", "stalling", "diskless"}
	if id > w.dataNodes {
		ways = ways[:4]
	} else if w.dataNodes == 2 && !w.watch.node(id).resyncing {
		w.awaitReplicas() // the witness votes only for a node that has all writes
	}
	how, undo := pick(w.step, "how", ways...), func() { w.c.Net.repair(id) }
	w.tell("node %d stays out: %s", id, how)
	w.lasting.out.add(id)
	w.lasting.problems[id] = "node-unreachable"
	switch how {
	case "down":
		w.stop(id)
		undo = func() { w.c.Start(id) }
	case "unreachable":
		w.c.Net.Isolate(id)
		w.lasting.isolated.add(id)
	case "frozen":
		w.c.Net.Hang(id)
		w.lasting.problems[id] = "" // on the simulated network, a node that starts is connected even to a frozen one
	case "stalling":
		delete(w.lasting.problems, id)
		undo = w.keepStalling(id)
	case "diskless":
		w.failDisk(id)
		w.lasting.problems[id], undo = "node-diskless", func() { w.c.RepairDisk(id) }
	}
	w.lasting.undo = append(w.lasting.undo, undo)
}

// poolStaysOut fails the pool that has a node's replica, unless that is the default pool.
func (w *workload) poolStaysOut() {
	id := w.victim(slices.DeleteFunc(w.dispensable(w.dataNodes), func(id uint64) bool {
		if w.lasting.out.has(id) {
			return true
		}
		p, _ := w.replicaPool(id)
		return p.name == replica.DefaultPool
	}))
	if id == 0 {
		return
	}
	if w.dataNodes == 2 && !w.watch.node(id).resyncing {
		w.awaitReplicas() // the witness votes only for a node that has all writes
	}
	if p, _ := w.replicaPool(id); p.name != replica.DefaultPool {
		w.lasting.out.add(id)
		f := w.failPool(id, p.name)
		if w.lasting.problems[id] = "pool-failed"; f.how == "hangs" {
			w.lasting.problems[id] = "" // it is disk-slow at first
		}
		w.lasting.undo = append(w.lasting.undo, f.repair)
	}
}

// keepStalling stalls a disk again and again, each time too briefly for an agent to give it up.
func (w *workload) keepStalling(id uint64) (stop func()) {
	ctx, cancel := context.WithCancel(w.ctx)
	rng := w.step.random("stalls")
	var running sync.WaitGroup
	running.Go(func() {
		for sleep(ctx, upTo(rng, 3*time.Second)) == nil {
			w.stall(upTo(rng, stuckAfter-time.Second), id)
		}
	})
	stop = func() { cancel(); running.Wait() }
	w.t.Cleanup(stop)
	return stop
}
