package staging

import (
	"context"
	"sync/atomic"
	"time"

	"trinas/replica/disk"
	"trinas/replica/volume"
)

// The groups on one disk take turns with one buffer. That limits what is queued on the disk ahead of the log's next
// write. But a batch is first copied and checksummed and then written, so one buffer leaves a fast disk idle most of the
// time. A group whose last batch was fast may therefore take a spare buffer. If too many do, their batches slow down, and
// they take turns again.

const (
	// fastBytesPerSecond is more than a SATA link carries.
	fastBytesPerSecond = 600e6
	bufferBytes        = 4 << 20
	// requestBytes is the most that the log's write finds ahead of it in a slower disk. It takes about one flush.
	requestBytes = 2 << 20
	// overdueTime is how long a staged write waits for its entry at least, and half of the longest wait.
	overdueTime = 5 * time.Second
)

// StorerOptions are the parts of a group that its Storer uses.
type StorerOptions struct {
	Volume *volume.Volume
	// Each element of Buffer and SpareBuffers is memory, or nil before its first use. SpareBuffers may be nil.
	Buffer, SpareBuffers chan []byte
	OwnDisk              bool // the log is on another disk
	// Prepare reports whether the member may stage writes now. It may wait for the disk.
	Prepare func() bool
}

// Storer stages batches on this member, one at a time. Only its goroutine waits for the disk.
type Storer struct {
	opt  StorerOptions
	jobs chan job
	fast bool // the last batch was stored at fastBytesPerSecond; only Run uses it

	busySince atomic.Pointer[time.Time] // nil while it is idle
}

type job struct {
	entries [][]byte
	done    chan struct{}
}

// NewStorer returns a Storer. The caller must call Run.
func NewStorer(opt StorerOptions) *Storer { return &Storer{opt: opt, jobs: make(chan job)} }

// Stage returns once the member has staged what it can of some entries, or when ctx ends. They must not change afterwards.
func (s *Storer) Stage(ctx context.Context, entries [][]byte) {
	j := job{entries, make(chan struct{})}
	select {
	case s.jobs <- j:
	case <-ctx.Done():
		return
	}
	select {
	case <-j.done:
	case <-ctx.Done():
	}
}

// Run stages batches, and withdraws the writes that no entry adopts, until ctx ends. An error means that the replica is
// broken.
func (s *Storer) Run(ctx context.Context) error {
	var overdue <-chan time.Time // nil while nothing is staged
	for {
		select {
		case j := <-s.jobs:
			err := s.store(ctx, j.entries)
			if close(j.done); err != nil {
				return err
			}
			if overdue == nil {
				overdue = time.After(overdueTime)
			}
		case <-overdue:
			othersLeft, err := s.opt.Volume.WithdrawOverdue()
			if overdue = nil; err != nil {
				return err
			}
			if othersLeft {
				overdue = time.After(overdueTime)
			}
		case <-ctx.Done():
			return nil
		}
	}
}

func (s *Storer) store(ctx context.Context, entries [][]byte) error {
	s.busySince.Store(new(time.Now()))
	defer s.busySince.Store(nil)
	if len(entries) == 0 || !s.opt.Prepare() {
		return nil
	}
	buf, owner := s.takeBuffer(ctx)
	if owner == nil {
		return nil
	}
	defer func() { owner <- buf }()
	request, began := buf, time.Now()
	if !s.opt.OwnDisk && !s.fast {
		request = buf[:requestBytes:requestBytes]
	}
	storedBytes, err := s.opt.Volume.Stage(entries, request)
	s.fast = float64(storedBytes) > time.Since(began).Seconds()*fastBytesPerSecond
	return err
}

// takeBuffer waits for memory, which the caller sends back to its owner. That is nil if ctx has ended.
func (s *Storer) takeBuffer(ctx context.Context) (buf []byte, owner chan []byte) {
	var spares chan []byte
	if s.fast && len(s.opt.Buffer) == 0 {
		spares = s.opt.SpareBuffers
	}
	select {
	case buf = <-s.opt.Buffer:
		owner = s.opt.Buffer
	case buf = <-spares:
		owner = spares
	case <-ctx.Done():
		return nil, nil
	}
	if buf == nil {
		buf = disk.HugeBytes(bufferBytes)
	}
	return buf, owner
}

// BusyFor reports whether the batch in flight has taken that long.
func (s *Storer) BusyFor(limit time.Duration) bool {
	since := s.busySince.Load()
	return since != nil && time.Since(*since) >= limit
}
