package object

import (
	"errors"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
)

// A file system needs up to 0.1 ms to free one fragment, and an image may have millions. So Apply
// does not free blocks itself. It notes the range as a pending punch, which a background goroutine
// carries out in small steps (freeing.go). Until then:
//
//   - reads see zeros there,
//   - a write cancels the punch of its blocks,
//   - a read from the disk first punches the part that it touches, and
//   - a sync first punches everything. A checkpoint therefore covers no pending punch, and replay
//     repeats those that a crash has lost.

const (
	// maxPendingPunches bounds the pending punches of one object. Beyond it, Apply punches at once.
	maxPendingPunches = 4096
	// leastPunchCost is the size that PendingPunchBytes counts for a smaller range. So the leader slows
	// small discards down before maxPendingPunches is reached, where they would delay every image.
	leastPunchCost = 128 << 10
	// maxFreeStep and minFreeStep bound the bytes that are freed at a time. A punch holds the
	// object's lock in the kernel, for which Apply may have to wait.
	maxFreeStep = 8 << 20
	minFreeStep = 256 << 10
)

// pendingPunches are those of one object.
type pendingPunches struct {
	gate  chan struct{} // holds one element while a punch is carried out or cancelled, I/O and all
	count atomic.Int64  // len(runs)

	mu    sync.Mutex     // guards below; not held across I/O
	runs  []pendingPunch // the oldest first; each stays until it is carried out
	added uint64
}

type pendingPunch struct {
	extent.Run
	number uint64 // counts up
}

// overlapping returns the pending parts of bytes [off, end).
func (p *pendingPunches) overlapping(off, end uint64) (parts []extent.Run) {
	if p.count.Load() == 0 {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range p.runs {
		if from, to := max(off, r.Offset), min(end, r.End); from < to {
			parts = append(parts, extent.Run{Offset: from, End: to})
		}
	}
	return parts
}

func (p *pendingPunches) add(r extent.Run) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.added++
	p.runs = append(p.runs, pendingPunch{r, p.added})
	p.count.Store(int64(len(p.runs)))
}

// remove takes a range that was punched or written out of the pending punches up to number.
func (p *pendingPunches) remove(done extent.Run, number uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := 0; i < len(p.runs) && p.runs[i].number <= number; {
		r := p.runs[i]
		if r.End <= done.Offset || done.End <= r.Offset {
			i++
			continue
		}
		var left []pendingPunch
		if r.Offset < done.Offset {
			left = append(left, pendingPunch{extent.Run{Offset: r.Offset, End: done.Offset}, r.number})
		}
		if done.End < r.End {
			left = append(left, pendingPunch{extent.Run{Offset: done.End, End: r.End}, r.number})
		}
		p.runs = slices.Replace(p.runs, i, i+1, left...)
		i += len(left)
	}
	p.count.Store(int64(len(p.runs)))
}

// oldest returns the oldest pending punch, and the number of the newest.
func (p *pendingPunches) oldest() (oldest pendingPunch, newest uint64, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.runs) == 0 {
		return pendingPunch{}, p.added, false
	}
	return p.runs[0], p.added, true
}

func (p *pendingPunches) bytes() (n uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range p.runs {
		n += max(r.End-r.Offset, leastPunchCost)
	}
	return n
}

// ReadAt reads the object, with zeros in place of pending punches, and Filler in place of unreadable
// blocks.
func (f *File) ReadAt(p []byte, off int64) (int, error) {
	pending := f.punches.overlapping(uint64(off), uint64(off)+uint64(len(p))) // before they can be carried out
	n, err := f.of.readAround(f.id, p, off, f.File.ReadAt, f.readBlock)
	for _, r := range pending {
		clear(p[r.Offset-uint64(off) : r.End-uint64(off)])
	}
	return n, err
}

// punchStep carries out up to stepBytes of the oldest pending punch, if its number is at most
// upTo. It reports whether it did.
func (f *File) punchStep(stepBytes, upTo uint64) (bool, error) {
	p := &f.punches
	p.gate <- struct{}{}
	defer func() { <-p.gate }()
	oldest, _, ok := p.oldest()
	if !ok || oldest.number > upTo {
		return false, nil
	}
	return true, f.punchPending(extent.Run{Offset: oldest.Offset, End: min(oldest.End, oldest.Offset+stepBytes)}, oldest.number)
}

// punchPending is called with the gate of the pending punches held.
func (f *File) punchPending(r extent.Run, number uint64) error {
	err := f.File.PunchHole(int64(r.Offset), int64(r.End-r.Offset))
	if err == nil {
		f.of.forgetUnreadable(f.id, r.Offset, r.End) // a read may have met it meanwhile
		f.punches.remove(r, number)
	}
	return err
}

// finishAllPunches carries out the punches that are pending now.
func (f *File) finishAllPunches() (err error) {
	_, newest, more := f.punches.oldest()
	for more && err == nil {
		more, err = f.punchStep(maxFreeStep, newest)
	}
	return err
}

// writeOverPunches calls write for bytes [off, end), and cancels the pending punches in their blocks. To
// punch those first would cost each such write a sync on ZFS (disk.File).
func (f *File) writeOverPunches(off, end uint64, write func() error) error {
	p, blocks := &f.punches, extent.Run{Offset: off - off%disk.BlockBytes, End: extent.BlocksOf(end) * disk.BlockBytes}
	if p.overlapping(blocks.Offset, blocks.End) == nil {
		return write()
	}
	p.gate <- struct{}{}
	defer func() { <-p.gate }()
	for _, edge := range []uint64{off, end} { // the rest of a partly written block must become zeros
		if edge%disk.BlockBytes != 0 && p.overlapping(edge, edge+1) != nil {
			if _, err := f.File.WriteAt(ZeroBlock[:], int64(edge-edge%disk.BlockBytes)); err != nil {
				return err
			}
		}
	}
	if err := write(); err != nil {
		return err
	}
	p.remove(blocks, math.MaxUint64)
	return nil
}

// finishPunches carries out the pending punches in the blocks that bytes [off, end) touch.
func (f *File) finishPunches(off, end uint64) error {
	p := &f.punches
	off, end = off-off%disk.BlockBytes, extent.BlocksOf(end)*disk.BlockBytes
	if p.overlapping(off, end) == nil {
		return nil
	}
	p.gate <- struct{}{}
	defer func() { <-p.gate }()
	_, newest, _ := p.oldest()
	for _, r := range p.overlapping(off, end) {
		if err := f.punchPending(r, newest); err != nil {
			return err
		}
	}
	return nil
}

// FinishPunches carries out the pending punches in bytes [off, end) of an object.
func (s *Store) FinishPunches(id ID, off, end uint64) error {
	o := s.acquireOpen(id)
	if o == nil {
		return nil
	}
	defer s.Release(o)
	return o.File.finishPunches(off, end)
}

// PunchSoon is PunchHole of bytes [off, end), but leaves the work to the background goroutine if
// there is one. The caller must mark the object as dirty, which keeps it open. It must also call
// indirectWrites.NoteFreed, because indirect writes do not look for pending punches.
func (s *Store) PunchSoon(f *File, off, end uint64) error {
	if !s.mayDefer(f) {
		return f.PunchHole(int64(off), int64(end-off))
	}
	s.deferPunch(f, extent.Run{Offset: off, End: end})
	return errors.Join(f.clearSumsUnread(int64(off), int64(end)), f.of.replaced(f.id, off, end))
}

// truncateSoon is to Truncate what PunchSoon is to PunchHole. freed is the number of blocks that the
// truncation frees. If they are many, the object keeps its length, which has no meaning.
func (s *Store) truncateSoon(f *File, size, freed uint64) error {
	if !s.mayDefer(f) || size%disk.BlockBytes != 0 || freed*disk.BlockBytes <= minFreeStep {
		return f.Truncate(int64(size))
	}
	info, err := f.File.OnDisk().Stat()
	if err != nil {
		return err
	}
	if end := extent.BlocksOf(uint64(info.SizeBytes)) * disk.BlockBytes; size < end {
		s.deferPunch(f, extent.Run{Offset: size, End: end})
	}
	return f.forget(int64(size / disk.BlockBytes))
}

// mayDefer reports whether a punch may be left pending. On a full disk the space is needed at once.
func (s *Store) mayDefer(f *File) bool {
	return s.freeing.running.Load() && f.punches.count.Load() < maxPendingPunches && s.sums.overflow.Bytes() == 0
}

func (s *Store) deferPunch(f *File, r extent.Run) {
	f.punches.add(r)
	s.freeing.addObject(f.id)
}

// PendingPunchBytes returns the size of an object's pending punches.
func (s *Store) PendingPunchBytes(id ID) uint64 {
	o := s.acquireOpen(id)
	if o == nil {
		return 0
	}
	defer s.Release(o)
	return o.File.punches.bytes()
}
