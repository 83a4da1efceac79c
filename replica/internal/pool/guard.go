package pool

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/bits"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/disk"
	"trinas/replica/internal/diskhealth"
)

// A system call on a disk that hangs cannot be interrupted, and its caller may hold locks, memory or a
// guest's request. So each call to a named pool runs in a goroutine of its own, with its own copy of the
// data. When the guard fails, all callers return an error at once, and the rest of the node treats that
// like any failed disk. The abandoned calls may still complete later. The same directory is therefore
// not attached again before they have.

// guard supervises the calls to one attachment of a named pool. Once it has failed, it stays so.
type guard struct {
	pool string
	pin  *diskhealth.Pin // of the pool's own subdirectory

	ctx        context.Context // its cause is the failure
	cancel     context.CancelCauseFunc
	inFlight   atomic.Int64
	needsProbe atomic.Bool   // a call has failed or was slow since the last probe
	errors     atomic.Uint64 // of calls
	buffers    [bufferSizes]sync.Pool
}

func newGuard(pool string) *guard {
	g := &guard{pool: pool}
	g.ctx, g.cancel = context.WithCancelCause(context.Background())
	return g
}

// fail ends all calls. Only the first cause is kept.
func (g *guard) fail(cause error) { g.cancel(&Unavailable{Pool: g.pool, Cause: cause.Error()}) }

func (g *guard) failure() error { return context.Cause(g.ctx) }

// call returns the result of do, or the guard's failure if that comes first. A result that comes too late
// is passed to discard, unless that is nil.
func call[T any](g *guard, do func() (T, error), discard func(T)) (none T, _ error) {
	type result struct {
		value T
		err   error
	}
	g.inFlight.Add(1) // before the check, so that no call begins after a failure was seen with none in flight
	if err := g.failure(); err != nil {
		g.inFlight.Add(-1)
		return none, err
	}
	done := make(chan result)
	go func() {
		defer g.inFlight.Add(-1)
		began := time.Now()
		value, err := do()
		if g.noteError(err); time.Since(began) >= diskhealth.SlowRequest {
			g.needsProbe.Store(true)
		}
		select {
		case done <- result{value, err}:
		case <-g.ctx.Done():
			if err == nil && discard != nil {
				discard(value)
			}
		}
	}()
	select {
	case r := <-done:
		if failure := g.failure(); failure != nil && r.err != nil {
			return none, failure
		}
		return r.value, r.err
	case <-g.ctx.Done():
		return none, g.failure()
	}
}

// run is call for a function without a result.
func (g *guard) run(do func() error) error {
	_, err := call(g, func() (struct{}, error) { return struct{}{}, do() }, nil)
	return err
}

// noteError has the disk probed after a call has failed, and fails the guard if the directory is gone.
func (g *guard) noteError(err error) {
	switch {
	case err == nil || err == io.EOF || errors.Is(err, fs.ErrNotExist):
	case errors.As(err, new(*diskhealth.LostError)):
		g.fail(err)
	default:
		g.errors.Add(1)
		g.needsProbe.Store(true)
	}
}

// probe fails the guard unless the disk takes a synced write.
func (g *guard) probe() error {
	if err := diskhealth.Probe(g.pin.FS(), disk.BlockBytes); diskhealth.IsFailure(err) {
		g.fail(err)
	}
	return g.failure()
}

// runWithin is run, but fails the guard if do takes longer than limit.
func (g *guard) runWithin(limit time.Duration, do func() error) error {
	done := make(chan error, 1)
	go func() { done <- g.run(do) }()
	for hang := new(diskhealth.HangCounter); hang.Check(0, true) < limit; {
		select {
		case err := <-done:
			return err
		case <-time.After(diskhealth.CheckEvery):
		}
	}
	g.fail(fmt.Errorf("its disk has not answered for %s", limit))
	return <-done
}

// Buffers are kept for reuse in sizes of 4 KiB to 4 MiB, by powers of two.
const bufferSizes = 11

// withBuffer calls do with aligned memory of that size. The memory is not reused if the guard has failed,
// because the disk may still access it.
func (g *guard) withBuffer(size int, do func([]byte)) {
	class := bits.Len(uint(max(size-1, 0)) / disk.BlockBytes)
	if class >= bufferSizes {
		do(disk.AlignedBytes(size))
		return
	}
	b, _ := g.buffers[class].Get().(*[]byte)
	if b == nil {
		b = new(disk.AlignedBytes(disk.BlockBytes << class))
	}
	if do((*b)[:size]); g.failure() == nil {
		g.buffers[class].Put(b)
	}
}
