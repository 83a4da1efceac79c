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
)

// A system call on a disk that hangs cannot be interrupted, and its caller may hold locks, memory or a
// guest's request. So each call to a named pool runs in a goroutine of its own, with its own copy of the
// data. When the guard fails, all callers return an error at once, and the rest of the node treats that
// like any failed disk. The abandoned calls may still complete later. The same directory is therefore
// not attached again before they have.

// guard supervises the calls to one attachment of a named pool. Once it has failed, it stays so.
type guard struct {
	pool   string
	root   disk.FS   // the pool's own subdirectory, unguarded
	opened disk.Info // what root was when the pool was attached

	ctx      context.Context // its cause is the failure
	cancel   context.CancelCauseFunc
	inFlight atomic.Int64
	hadError atomic.Bool // a call has failed since the last probe
	buffers  [bufferSizes]sync.Pool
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
	g.inFlight.Add(1) // before the check: whoever sees a failure and no call must not be overtaken
	if err := g.failure(); err != nil {
		g.inFlight.Add(-1)
		return none, err
	}
	done := make(chan result)
	go func() {
		defer g.inFlight.Add(-1)
		value, err := do()
		g.noteError(err)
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

// callByName is call for a function that looks up a name. Open files stay on the file system that was attached,
// but a name leads to whatever is mounted now. So the root is checked before, and again before the result counts.
func callByName[T any](g *guard, do func() (T, error), discard func(T)) (T, error) {
	return call(g, func() (none T, _ error) {
		if err := g.checkRoot(); err != nil {
			return none, err
		}
		value, err := do()
		if failure := g.checkRoot(); failure != nil {
			if err == nil && discard != nil {
				discard(value)
			}
			return none, failure
		}
		return value, err
	}, discard)
}

// runByName is callByName for a function without a result.
func (g *guard) runByName(do func() error) error {
	_, err := callByName(g, func() (struct{}, error) { return struct{}{}, do() }, nil)
	return err
}

// noteError has the disk probed after a call has failed.
func (g *guard) noteError(err error) {
	if err != nil && err != io.EOF && !errors.Is(err, fs.ErrNotExist) {
		g.hadError.Store(true)
	}
}

// checkRoot fails the guard unless the pool's own subdirectory is there, and is the one that was attached. The
// first call decides which one that is.
func (g *guard) checkRoot() error {
	switch now, err := g.root.Stat("."); {
	case errors.Is(err, fs.ErrNotExist):
		g.fail(fmt.Errorf("%s is missing, so its disk is probably not mounted", g.root.Path(".")))
	case err != nil:
		g.fail(err)
	case !g.opened.Dir:
		g.opened = now
	case now.Device != g.opened.Device || now.Inode != g.opened.Inode:
		g.fail(fmt.Errorf("%s is no longer the directory that was opened, so another disk was probably mounted there", g.root.Path(".")))
	}
	return g.failure()
}

// probeFile is written to find out whether the disk works.
const probeFile = "probe"

// probe fails the guard unless the disk takes a synced write.
func (g *guard) probe() error {
	if err := g.checkRoot(); err != nil {
		return err
	}
	f, err := g.root.Open(probeFile, disk.Create)
	if err == nil {
		err = errors.Join(f.WriteSync(disk.AlignedBytes(disk.BlockBytes), 0), f.Close())
	}
	if err != nil && !disk.IsNoSpace(err) && !disk.NoDescriptor(err) {
		g.fail(err)
	}
	return g.failure()
}

// runWithin is run, but fails the guard if do takes longer than limit. It counts short waits instead of
// reading a clock, so that a suspended process is not mistaken for a disk that hangs.
func (g *guard) runWithin(limit time.Duration, do func() error) error {
	const waits = 10
	done := make(chan error, 1)
	go func() { done <- g.run(do) }()
	for range waits {
		select {
		case err := <-done:
			return err
		case <-time.After(limit / waits):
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
