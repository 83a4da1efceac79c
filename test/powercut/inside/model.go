package inside

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
)

const (
	sectorBytes = 512
	blockBytes  = 4096
	mib         = 1 << 20
)

// guestKind says which steps a guest takes.
type guestKind int

const (
	nbdGuest   guestKind = iota // writes, discards and snapshots
	nfsGuest                    // writes, runs of zeros, truncations and snapshots
	copyGuest                   // fills a new image again and again
	batchGuest                  // does that with scattered writes at depth (batchedcopy.go)
	guestKinds
)

func (k guestKind) image() string {
	return [guestKinds]string{"nbd.raw", "nfs.raw", "copy.raw", "batch.raw"}[k]
}
func (k guestKind) sizeBytes() int {
	return [guestKinds]int{2 * mib, mib, mib + copyBursts*burstBytes, stripes * stripeBytes}[k]
}

type action int

const (
	write    action = iota
	discard         // over NFS, a write of zeros
	truncate        // to the start of the range, and back to the full size
	recreate
	takeSnapshot
	deleteSnapshot
)

// step is what a guest does next. Repeating it changes nothing.
type step struct {
	action   action
	off, end int    // the bytes that it changes
	content  uint64 // the seed of what it leaves there; 0: zeros
	snapshot string
}

const (
	// snapshotSteps is the distance between snapshots. Each is deleted after the next one is taken.
	snapshotSteps = 24
	// A copy begins with one MiB, which creates its object. The bursts that follow are deep enough to bypass the log, even if
	// a flush is slow.
	copyBursts, burstBytes = 2, 4 * mib
	copySteps              = 1 + 1 + copyBursts + 1
)

// model is a guest's image and its snapshots after some steps. The seed decides all steps.
type model struct {
	kind      guestKind
	seed      uint64
	done      int
	image     sectors
	snapshots map[string]sectors
}

// sectors has step.content for each sector of an image.
type sectors []uint64

func newModel(kind guestKind, seed uint64, steps int) *model {
	m := &model{kind: kind, seed: seed, image: make(sectors, kind.sizeBytes()/sectorBytes), snapshots: map[string]sectors{}}
	for range steps {
		m.advance()
	}
	return m
}

func (m *model) random(purpose, number int) *rand.Rand {
	return rand.New(rand.NewPCG(m.seed, uint64(m.kind)<<40|uint64(purpose)<<32|uint64(number)))
}

// next returns the step after those that are done.
func (m *model) next() step {
	size, random := m.kind.sizeBytes(), m.random(0, m.done)
	s := step{content: random.Uint64() | 1}
	switch {
	case m.done == 0 || m.kind == copyGuest && m.done%copySteps == 0 || m.kind == batchGuest && m.done%(stripes+1) == 0:
		return step{action: recreate, end: size}
	case m.kind == copyGuest:
		s.off, s.end = copyRange(m.done%copySteps - 1)
		return s
	case m.kind == batchGuest:
		s.end = m.done % (stripes + 1) * stripeBytes
		s.off = s.end - stripeBytes
		return s
	case m.done%snapshotSteps == 0:
		return step{action: takeSnapshot, snapshot: fmt.Sprintf("s%06d", m.done)}
	case m.done%snapshotSteps == snapshotSteps/3 && len(m.snapshots) > 1:
		return step{action: deleteSnapshot, snapshot: slices.Sorted(maps.Keys(m.snapshots))[0]}
	}
	// Four steps in a row overlap: a small write, a large one, one that frees, and another large write.
	const nearbySteps, nearbyBytes = 4, 256 << 10
	s.off = m.random(1, m.done/nearbySteps).IntN((size-nearbyBytes)/blockBytes)*blockBytes + random.IntN(16)*blockBytes
	s.end = s.off + (16+random.IntN(32))*blockBytes
	switch place := m.done % nearbySteps; {
	case place == 0:
		s.off += random.IntN(8) * sectorBytes
		s.end = s.off + (1+random.IntN(32))*sectorBytes
	case place == 2 && m.kind == nfsGuest && random.IntN(3) == 0:
		return step{action: truncate, off: s.off + random.IntN(2)*sectorBytes, end: size}
	case place == 2:
		s.action, s.content = discard, 0
	}
	return s
}

// copyRange returns the range of a copy's nth write. The last one changes data that has bypassed the log, so
// a replica that has missed the copy needs a resync.
func copyRange(n int) (off, end int) {
	if n == 0 {
		return 0, mib
	}
	if off = mib + (n-1)*burstBytes; off < copyGuest.sizeBytes() {
		return off, off + burstBytes
	}
	return off - 2*mib - blockBytes, off - 2*mib + blockBytes
}

func (m *model) advance() {
	s := m.next()
	for i := s.off / sectorBytes; i < s.end/sectorBytes; i++ {
		m.image[i] = s.content
	}
	switch s.action {
	case takeSnapshot:
		m.snapshots[s.snapshot] = slices.Clone(m.image)
	case deleteSnapshot:
		delete(m.snapshots, s.snapshot)
	}
	m.done++
}

// fill gives p the bytes that a content has at off. They do not compress.
func fill(p []byte, off int, content uint64) []byte {
	if content == 0 {
		clear(p)
		return p
	}
	for i := 0; i < len(p); i += 8 {
		x := content * uint64(off+i+1)
		binary.LittleEndian.PutUint64(p[i:], (x^x>>29)*content)
	}
	return p
}

// compare returns an error unless each sector of got is the wanted one, or that of the step in flight.
func (want sectors) compare(got []byte, inFlight step) error {
	var wrong []int
	buf, zeros := make([]byte, sectorBytes), 0
	for i, content := range want {
		off := i * sectorBytes
		has := func(content uint64) bool { return bytes.Equal(got[off:off+sectorBytes], fill(buf, off, content)) }
		if has(content) || inFlight.off <= off && off < inFlight.end && has(inFlight.content) {
			continue
		}
		if wrong = append(wrong, off); has(0) {
			zeros++
		}
	}
	if len(wrong) > 0 {
		return fmt.Errorf("%d sectors from byte %d to %d are wrong, and %d of them are zeros", len(wrong), wrong[0], wrong[len(wrong)-1]+sectorBytes, zeros)
	}
	return nil
}
