package volume

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/object"
)

// Goal: what is written goes to the disk evenly over the time that there is, each extent once however often it was written
// to, and a checkpoint does not wait for that. Method: the disk tells when it is asked to write.
func TestWriteBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem(1)
		r := newRig(t, mem.FS())
		f := r.must(in(rootDir, Create, "f"))
		for i := range 10 {
			for range 3 { // over and over, it is still one MiB
				r.must(on(f, Write).data(uint64(i)<<20, []byte(strings.Repeat("x", 1<<20))))
			}
		}
		if n := r.v.DirtyBytes(); n != 10<<20 {
			t.Errorf("%d bytes dirty", n)
		}
		begun, asked := time.Now(), map[time.Duration]int{}
		mem.OnOp(func(op, _ string, _, _ int64) error {
			if op == "writeback" {
				asked[time.Since(begun)]++
			}
			return nil
		})
		ctx, cancel := context.WithTimeout(t.Context(), 4100*time.Millisecond)
		defer cancel()
		if err := r.v.WriteBack(ctx, 10*time.Second); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("%v", err)
		}
		for step := range 4 {
			if n := asked[time.Duration(step+1)*time.Second]; n != 1 || len(asked) != 4 {
				t.Errorf("%d of 10 extents in step %d; %v", n, step+1, asked)
			}
		}
		r.must(on(f, Write).data(0, []byte("y")))
		if n := r.v.DirtyBytes(); n != 6<<20+1 {
			t.Errorf("%d bytes dirty after a write-back that was stopped", n)
		}
		start := time.Now()
		if err := r.v.WriteBack(t.Context(), 0); err != nil || r.v.DirtyBytes() != 0 {
			t.Errorf("%d bytes dirty: %v", r.v.DirtyBytes(), err)
		}
		r.must(on(f, Write).data(0, []byte("z")))
		if index := r.checkpoint(); index != r.index || r.v.DirtyBytes() != 0 || time.Since(start) != 0 {
			t.Errorf("checkpoint at %d of %d, %d bytes dirty, after %v", index, r.index, r.v.DirtyBytes(), time.Since(start))
		}
	})
}

// Goal: beyond its limit, dirty data is written back at once. A checkpoint writes the rest before it
// syncs. Neither queues more than the window on the disk.
func TestWriteBack_Bounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem(1)
		r := newRig(t, mem.FS())
		f := r.must(in(rootDir, Create, "f"))
		overwrite := func(from, to int) {
			for i := from; i < to; i++ {
				r.must(on(f, Write).data(uint64(i)<<20, []byte(strings.Repeat("x", 1<<20))))
			}
		}
		const limit = object.MaxDirtyBytes / ExtentBytes
		var queued, most, written atomic.Int64 // extents
		mem.OnOp(func(op, name string, _, _ int64) error {
			switch {
			case !strings.Contains(name, object.TopDir+"/"):
			case op == "writeback":
				written.Add(1)
				most.Store(max(most.Load(), queued.Add(1)))
			case op == "await writeback":
				queued.Add(-1)
			case op == "sync" && written.Load() != limit+1:
				t.Errorf("a sync after the write-back of %d extents", written.Load())
			}
			return nil
		})
		overwrite(0, 5)
		ctx, cancel := context.WithCancel(t.Context())
		var background sync.WaitGroup
		background.Go(func() { _ = r.v.WriteBack(ctx, time.Hour) }) // until cancel
		synctest.Wait()
		overwrite(5, limit)
		if synctest.Wait(); written.Load() != 0 {
			t.Errorf("%d extents were written before their time", written.Load())
		}
		overwrite(limit, limit+1)
		if synctest.Wait(); r.v.DirtyBytes() != limit<<20 {
			t.Errorf("%d MiB are dirty", r.v.DirtyBytes()>>20)
		}
		cancel()
		background.Wait()
		queued.Store(0)
		if r.checkpoint(); most.Load() != object.WritebackWindowBytes/ExtentBytes {
			t.Errorf("%d extents were queued at once", most.Load())
		}
	})
}

// Goal: each scattered block is a request to the disk, so write-back queues few of them at a time. It still writes all.
func TestWriteBack_Scattered(t *testing.T) {
	mem := disk.NewMem(1)
	r := newRig(t, mem.FS())
	f := r.must(in(rootDir, Create, "f"))
	const extents, every = 4, 2 * disk.BlockBytes
	for at := uint64(0); at < extents*ExtentBytes; at += every {
		r.must(on(f, Write).data(at, []byte(strings.Repeat("x", disk.BlockBytes))))
	}
	var queued, most, next int64
	mem.OnOp(func(op, _ string, off, n int64) error {
		switch op {
		case "writeback":
			if off != next {
				t.Errorf("write-back continues at %d, want %d", off, next)
			}
			next, queued = off+n, queued+n/every
			most = max(most, queued)
		case "await writeback":
			queued -= n / every
		}
		return nil
	})
	if err := r.v.WriteBack(t.Context(), 0); err != nil || next != extents*ExtentBytes {
		t.Errorf("%d bytes were written back: %v", next, err)
	}
	if most > object.WritebackWindowBytes/object.RequestCostBytes {
		t.Errorf("%d blocks were queued at once", most)
	}
}

// Goal: a disk that is taken for slower than it is gets measured again, although its write-back keeps pausing.
// Large writes leave such an estimate on an SSD. If it stayed, small writes would be written back almost at once.
func TestWriteBack_CorrectsEstimate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem(1)
		r := newRig(t, mem.FS())
		f := r.must(in(rootDir, Create, "f"))
		const perBlock = 50 * time.Microsecond
		mem.OnOp(func(op, _ string, _, _ int64) error {
			if op == "await writeback" {
				time.Sleep(perBlock)
			}
			return nil
		})
		r.v.AssumeWriteTime(4 * time.Millisecond)
		ctx, cancel := context.WithCancel(t.Context())
		var background sync.WaitGroup
		defer background.Wait()
		defer cancel()
		background.Go(func() {
			for r.v.WriteBack(ctx, 10*time.Second) == nil && ctx.Err() == nil {
			}
		})
		for i := range uint64(4000) {
			r.must(on(f, Write).data(i*ExtentBytes, []byte(strings.Repeat("x", disk.BlockBytes))))
			time.Sleep(time.Millisecond)
		}
		if _, perWrite := r.v.WritebackBacklog(); perWrite > 2*perBlock || r.v.DirtyBytes() < 1000*disk.BlockBytes {
			t.Errorf("a write is believed to take %v, and %d blocks are dirty", perWrite, r.v.DirtyBytes()/disk.BlockBytes)
		}
	})
}
