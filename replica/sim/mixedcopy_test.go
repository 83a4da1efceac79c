package sim

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

// This file has the copies of the mixed simulation: streams of large writes into holes, which bypass the log.

// copyImage writes an image from its start, as a restore does, with some runs of zeros in its second half.
func (w *workload) copyImage() {
	path, _ := w.someImage()
	w.copyTo(path)
}

func (w *workload) copyTo(path string) {
	im := w.model.images()[path]
	all := w.data(w.step.number("mib", 4, mixedImageBytes/mib) * mib)
	var ops []volume.Op
	for off := 0; off < len(all); off += mib {
		op := volume.Op{Kind: volume.Write, Offset: uint64(off), Data: all[off : off+mib]}
		if off >= 4*mib {
			switch pick(w.step, "from-4-mib", "data", "data", "data", "data", "zeros", "discard") {
			case "zeros":
				clear(op.Data)
			case "discard":
				clear(op.Data)
				op = volume.Op{Kind: volume.Deallocate, Offset: op.Offset, Count: mib}
			}
		}
		ops = append(ops, op)
	}
	w.change(path, im.written(0, all), ops...)
}

// scatteredCopy fills a new top layer out of order and at depth, between small writes. Its writes share their syncs
// on the nodes with a slow flush.
func (w *workload) scatteredCopy() {
	const piece = mib/4 + blockBytes
	path, im := w.someImage()
	if len(w.snaps) >= maxMixedSnaps {
		w.deleteSnapshot()
	}
	w.snapshotOf(path)
	all := w.data(mib + (mixedImageBytes-mib)/piece*piece)
	part := func(off, n int) volume.Op {
		return volume.Op{Kind: volume.Write, Offset: uint64(off), Data: all[off:][:n]}
	}
	var ops []volume.Op
	for _, i := range w.step.random("order").Perm((len(all) - mib) / piece) {
		ops = append(ops, part(mib+i*piece, blockBytes), part(mib+i*piece+blockBytes, mib/4))
	}
	w.changeAtDepth(8, 0, path, im.written(0, all), slices.Insert(ops, len(ops)/2, part(0, mib)))
}

// racingCopy fills a new top layer with all writes in flight at once. Meanwhile another operation changes what they may
// do, and so meets data that is stored and not applied yet. Each write must take effect entirely or not at all.
func (w *workload) racingCopy() {
	if w.lasting.begun { // it finds the order of events by reading, which needs a good copy of each block
		return
	}
	path, _ := w.someImage()
	for len(w.snaps) >= maxMixedSnaps {
		w.deleteSnapshot()
	}
	w.snapshotOf(path)
	w.write(path, 0, w.data(mib))
	r := &race{workload: w, path: path, before: w.model.images()[path],
		copyAfter: w.step.duration("copy-after", 0, 50*time.Millisecond), rivalAfter: w.step.duration("rival-after", 0, 150*time.Millisecond)}
	for off, n := mib, pick(w.step, "bytes", mib/4, mib, mib); off < mixedImageBytes; off += n {
		r.writes = append(r.writes, volume.Op{Kind: volume.Write, Offset: uint64(off), Data: w.data(n)})
	}
	rivals := []action{{name: "snapshot", do: r.snapshot}, {name: "discard", do: r.discard}, {name: "write", do: r.smallWrite},
		{name: "give-up", do: r.giveUp}}
	if w.home != 0 && path == mainImage {
		rivals = append(rivals, action{name: "fence", do: r.fence}, action{name: "fence", do: r.fence})
	}
	w.racingCopies.Add(1)
	pickBy(w.step, "rival", rivals, func(a action) string { return a.name }).do()
	w.acknowledge()
	w.expectWhole(path)
}

// race is one racingCopy.
type race struct {
	*workload
	path                  string
	before                modelImage
	writes                []volume.Op
	copyAfter, rivalAfter time.Duration
}

// with returns the image after those of the writes for which took holds.
func (r *race) with(took func(i int) bool) modelImage {
	im := r.before
	for i, op := range r.writes {
		if took(i) {
			im = im.written(int(op.Offset), op.Data)
		}
	}
	return im
}

func (r *race) copied() modelImage { return r.with(func(int) bool { return true }) }

func (r *race) mayBecome(im modelImage) { r.model.begin(r.path, &im) }

// run carries out the writes beside rival, and returns their results.
func (r *race) run(rival func()) []volume.Result {
	r.mayBecome(r.copied())
	var running sync.WaitGroup
	results := make([]volume.Result, len(r.writes))
	for i, op := range r.writes {
		running.Go(func() {
			time.Sleep(r.copyAfter)
			results[i], _ = r.try(r.on(r.path, op))
		})
	}
	running.Go(func() {
		time.Sleep(r.rivalAfter)
		rival()
	})
	running.Wait()
	r.racedCopies.Add(1)
	return results
}

// snapshot keeps the snapshot, so that the final check reads all of it.
func (r *race) snapshot() {
	s := modelSnapshot{name: r.name("s"), file: r.handles[r.path]}
	r.run(func() { r.do(r.on(r.path, volume.Op{Kind: volume.Snapshot, Name: s.name})) })
	s.held = r.with(func(i int) bool {
		op := r.writes[i]
		res := r.do(r.on(r.path, volume.Op{Kind: volume.ReadSnapshot, Name: s.name, Offset: op.Offset, Count: blockBytes}))
		return bytes.Equal(res.Data, op.Data[:blockBytes])
	})
	r.snaps = append(r.snaps, s)
}

func (r *race) discard() {
	r.overlap(volume.Op{Kind: volume.Deallocate, Count: volume.PunchBytes}, make([]byte, volume.PunchBytes))
}

func (r *race) smallWrite() {
	data := r.data(blockBytes)
	r.overlap(volume.Op{Kind: volume.Write, Data: data}, data)
}

// overlap lets an operation that leaves data race one of the writes.
func (r *race) overlap(op volume.Op, data []byte) {
	off := r.step.multiple("offset", volume.PunchBytes, mib, mixedImageBytes-volume.PunchBytes)
	op.Offset = uint64(off)
	rivalLast := r.copied().written(off, data)
	r.mayBecome(rivalLast)
	r.run(func() { r.do(r.on(r.path, op)) })
	if bytes.Equal(r.read(r.path, off, len(data)), data) {
		r.mayBecome(rivalLast)
	}
}

// giveUp abandons each write after a while, and sends it again.
func (r *race) giveUp() {
	r.mayBecome(r.copied())
	node := r.home
	if node == 0 {
		node = r.step.node("node", r.dataNodes)
	}
	var running sync.WaitGroup
	for i := range r.writes {
		r.writes[i].ID = volume.RequestID{Client: 1, XID: r.xid.Add(1)}
		running.Go(func() {
			_ = r.request(node, "a write of a copy", r.rivalAfter, func(ctx context.Context, n *replica.Node) error {
				return n.Do(ctx, r.vol, new(r.on(r.path, r.writes[i])), new(volume.Result))
			})
		})
	}
	running.Wait()
	r.run(func() {})
}

// fence starts the image on another node, and then on the guest's node again.
func (r *race) fence() {
	activate := func(node uint64) {
		r.tryThrough(node, r.on(r.path, volume.Op{Kind: volume.Activate, Nodes: []uint16{uint16(node)}}))
	}
	r.mayBeFenced = true
	results := r.run(func() { activate(r.home%r.dataNodes + 1) })
	r.mayBeFenced = false
	activate(r.home)
	r.mayBecome(r.with(func(i int) bool { return results[i].Err == volume.OK }))
	if slices.ContainsFunc(results, func(res volume.Result) bool { return res.Err == volume.EFENCED }) {
		r.watch.reached(copyFenced)
	}
}

// outageAfterCopy stops all nodes as soon as a racingCopy is acknowledged, before a checkpoint can sync its image.
func (m *mixed) outageAfterCopy() {
	before := m.racedCopies.Load()
	m.copyIsDue.Store(true)
	m.await(15*time.Second, func() bool { return m.racedCopies.Load() > before })
	m.outage(m.fault.duration("off", 0, time.Second), nodesUpTo(m.size)...)
}

// interruptCopy asks the workload for a racingCopy, and injects a fault while its writes are in flight.
func (m *mixed) interruptCopy() {
	before := m.racingCopies.Load()
	m.copyIsDue.Store(true)
	if !m.await(15*time.Second, func() bool { return m.racingCopies.Load() > before }) {
		return
	}
	m.pause("after", 150*time.Millisecond)
	m.watch.reached(copyInterrupted)
	switch pick(m.fault, "by", "outage", "outage-of-all", "long-outage", "hand-over", "network", "full-disks") {
	case "outage":
		m.outage(m.fault.duration("off", 0, time.Second), m.dataNode("node"))
	case "outage-of-all":
		m.outage(m.fault.duration("off", 0, time.Second), nodesUpTo(m.size)...)
	case "long-outage":
		m.longOutage(m.dataNode("node"))
	case "hand-over":
		m.handOver(m.dataNode("to"))
	case "network":
		m.badNetwork(m.dataNode("node"))
	default:
		m.fullDisks()
	}
}
