package main

import "time"

const (
	kib        = 1 << 10
	mib        = 1 << 20
	blockBytes = 4 * kib
	diskBytes  = 4 << 30 // as in build.sh

	// checkpointInterval is a sixth of the default, because the emulated guest is slow.
	checkpointInterval = 10 * time.Second
)

// These limits are those of the product.
const (
	largeBytes   = 256 * kib // minIndirectBytes in replica/volume/plan.go, and the other two also there
	streamBytes  = 512 * kib
	claimedBytes = 4 * mib
	smallBytes   = 64 * kib  // a smaller write has larger ones split (replica/group/DESIGN.md) ...
	mixedEntries = 64        // ... for this many entries
	pieceBytes   = 256 * kib // nfsgw/drive/pieces.go
	cloneBytes   = 256 * kib // replica/volume/internal/object/copy.go
)

// scenario is a state of the disk to which a trace is applied.
type scenario struct {
	name     string
	discards bool // take effect
	full     bool // every block has been written before
	points   bool // each workload begins with a new top layer
}

// tally counts the bytes of one workload.
type tally struct {
	workload    string
	written     int64
	overwritten int64 // in blocks that the top layer holds

	// The overwritten bytes in aligned writes of at least 64 KiB, 256 KiB and 1 MiB.
	bySize [3]int64

	today, twin, reflink design

	layer, layerCloned int64 // the top layer at the end, and its part that a merge can reflink

	agentOnce, agentMerged int64 // the agent's counters
	agentPoints            bool  // it was recorded with a snapshot
}

// design counts the bytes that a design writes once.
type design struct{ once, overwritten int64 }

func (d *design) add(bytes, overwritten int64) {
	d.once += bytes
	d.overwritten += overwritten
}

// model is the top layer of an image.
type model struct {
	scenario
	held       []bool // by block
	inTwin     []bool // by block: it would be in the twin file
	heldBlocks int64
	freedUntil time.Duration // the checkpoint after the last punch
	mixedFor   int           // entries until large writes are no longer split
	tally
}

// analyse applies a trace to a disk, and returns a tally for each workload.
func analyse(trace []event, s scenario) (tallies []tally) {
	m := &model{scenario: s, held: make([]bool, diskBytes/blockBytes), inTwin: make([]bool, diskBytes/blockBytes)}
	if s.full {
		m.hold(0, diskBytes)
	}
	for _, e := range trace {
		switch e.kind {
		case write:
			m.write(e)
		case zero, discard:
			if e.kind == zero || s.discards {
				m.punch(e)
			}
		case begin:
			m.tally = tally{workload: e.workload}
			if s.points {
				clear(m.held)
				clear(m.inTwin)
				m.heldBlocks, m.freedUntil = 0, 0
			}
		case once:
			m.agentOnce = e.length
		case merged:
			m.agentMerged, m.agentPoints = e.length, true
		case end:
			m.layer, m.layerCloned = m.heldBlocks*blockBytes, m.cloneable()
			tallies = append(tallies, m.tally)
		}
	}
	return tallies
}

// blocks returns the blocks that a range touches.
func blocks(offset, length int64) (first, limit int64) {
	return offset / blockBytes, (offset + length + blockBytes - 1) / blockBytes
}

func (m *model) hold(offset, length int64) {
	for b, limit := blocks(offset, length); b < limit; b++ {
		if !m.held[b] {
			m.held[b] = true
			m.heldBlocks++
		}
	}
}

func (m *model) heldBytes(offset, length int64) (bytes int64) {
	for b, limit := blocks(offset, length); b < limit; b++ {
		if m.held[b] {
			bytes += min(offset+length, (b+1)*blockBytes) - max(offset, b*blockBytes)
		}
	}
	return bytes
}

func (m *model) punch(e event) {
	for b := (e.offset + blockBytes - 1) / blockBytes; b < (e.offset+e.length)/blockBytes; b++ {
		if m.held[b] {
			m.held[b], m.inTwin[b] = false, false
			m.heldBlocks--
			m.freedUntil = e.at.Truncate(checkpointInterval) + checkpointInterval
		}
	}
}

// write splits a request into entries as the NBD server does.
func (m *model) write(e event) {
	overwritten := m.heldBytes(e.offset, e.length)
	m.written += e.length
	m.overwritten += overwritten
	for i, least := range []int64{64 * kib, 256 * kib, mib} {
		if e.length >= least && (e.offset|e.length)%blockBytes == 0 {
			m.bySize[i] += overwritten
		}
	}
	for split := m.mixedFor > 0; split && e.length >= 2*pieceBytes; {
		piece := e
		piece.length = pieceBytes
		m.apply(piece)
		e.offset, e.length = e.offset+pieceBytes, e.length-pieceBytes
	}
	m.apply(e)
}

// apply counts one entry for each design that would write it once.
func (m *model) apply(e event) {
	if m.mixedFor = max(m.mixedFor-1, 0); e.length < smallBytes {
		m.mixedFor = mixedEntries
	}
	overwritten := m.heldBytes(e.offset, e.length)
	large := e.length >= largeBytes && (e.offset|e.length)%blockBytes == 0
	eligible := large && e.streamBytes >= streamBytes && m.heldBlocks*blockBytes >= claimedBytes
	indirect := eligible && overwritten == 0 && e.at >= m.freedUntil
	if indirect {
		m.today.add(e.length, 0)
	}
	if indirect || eligible && overwritten > 0 {
		m.reflink.add(e.length, overwritten)
	}
	switch first, limit := blocks(e.offset, e.length); {
	case indirect:
		m.twin.add(e.length, 0)
	case eligible && overwritten > 0 && e.length >= largeBytes*m.runs(first, limit):
		m.twin.add(e.length, overwritten)
		m.switchSides(first, limit)
	case large: // through the log into the first file, which joins fragmented runs
		clear(m.inTwin[first:limit])
	}
	m.hold(e.offset, e.length)
}

// runs returns the number of runs of blocks on the same side. A hole joins its neighbours.
func (m *model) runs(first, limit int64) (runs int64) {
	side := false
	for b := first; b < limit; b++ {
		if m.held[b] && (runs == 0 || m.inTwin[b] != side) {
			runs, side = runs+1, m.inTwin[b]
		}
	}
	return runs
}

// switchSides moves blocks to their idle side, and holes to the side of their run. One block must be held.
func (m *model) switchSides(first, limit int64) {
	firstHeld := first
	for !m.held[firstHeld] {
		firstHeld++
	}
	side := !m.inTwin[firstHeld]
	for b := first; b < limit; b++ {
		if m.held[b] {
			side = !m.inTwin[b]
		}
		m.inTwin[b] = side
	}
}

// cloneable returns the bytes in runs that are long enough for a reflink. A run ends with its MiB.
func (m *model) cloneable() (bytes int64) {
	run := int64(0)
	for b, held := range m.held {
		if held {
			run += blockBytes
		}
		if !held || (b+1)%(mib/blockBytes) == 0 {
			if run >= cloneBytes {
				bytes += run
			}
			run = 0
		}
	}
	return bytes
}
