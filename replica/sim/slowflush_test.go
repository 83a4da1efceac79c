package sim

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
	"trinas/test/need"
)

// copyLoad is a pattern of large writes beside a guest with small ones. The zero value is one sequential copy
// in writes of 1 MiB at depth 16, with unlimited ports.
type copyLoad struct {
	images, depth int
	blockBytes    int64
	scattered     bool
	overwrites    bool
	busy          bool // the small writes have depth 8, and go to the image of the copy
	gigabit       bool
}

// copyCost is what a copyLoad gets, and what it costs a secondary's disk.
type copyCost struct {
	mbPerSecond, flushesPerMiB, bytesPerByte float64
	waitFlushes                              float64 // the mean latency of a small write, in flush times
}

// Goal: a copy to a consumer SSD shares its flushes and is written once, and a guest beside it waits for few
// flushes. Large writes that would share no sync stay in the log.
func TestHardware_SlowFlush(t *testing.T) {
	need.LongRun(t)
	batched := copyCost{200, 0.55, 1.15, 15}
	for _, c := range []struct {
		name  string
		load  copyLoad
		worst copyCost
	}{
		{"copy", copyLoad{}, batched},
		{"scattered", copyLoad{scattered: true}, batched},
		{"busy-image", copyLoad{busy: true, scattered: true}, batched},
		{"nfs", copyLoad{blockBytes: mib / 4, depth: 64}, batched},
		{"gigabit", copyLoad{gigabit: true}, copyCost{55, 3.2, 1.3, 15}},
		{"depth-1", copyLoad{depth: 1}, copyCost{50, 3.4, 1.2, 3}},
		{"nfs-shallow", copyLoad{blockBytes: mib / 4, depth: 8}, copyCost{90, 1.4, 2.2, 5}},
		{"six-images", copyLoad{images: 6, depth: 4}, copyCost{135, 0.7, 2.2, 13}},
		{"overwrites", copyLoad{overwrites: true}, copyCost{145, 0.7, 2.2, 11}},
		{"overwrites-gigabit", copyLoad{overwrites: true, gigabit: true}, copyCost{55, 2.8, 2.2, 7}},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				got := measureCopy(t, c.load)
				t.Logf("model: consumer SSD, %-18s %3.0f MB/s, %.2f flushes per MiB, %.2f bytes per byte; a small write waits for %.1f flushes",
					c.name, got.mbPerSecond, got.flushesPerMiB, got.bytesPerByte, got.waitFlushes)
				if got.mbPerSecond < c.worst.mbPerSecond || got.flushesPerMiB > c.worst.flushesPerMiB ||
					got.bytesPerByte > c.worst.bytesPerByte || got.waitFlushes > c.worst.waitFlushes {
					t.Errorf("the limits are %+v", c.worst)
				}
			})
		})
	}
}

func measureCopy(t *testing.T, l copyLoad) copyCost {
	const filledBytes, warmUp, length = 4 * mib, 600 * time.Millisecond, 600 * time.Millisecond
	r := newOrdinaryRun(t, false, func(o *replica.Options) { o.SegmentBytes = 64 * mib })
	filled := int64(filledBytes)
	if l.overwrites {
		filled = 32 * mib
	}
	images := make([]volume.Attr, max(l.images, 1))
	for i := range images {
		images[i] = r.create(r.vol, fmt.Sprint("copy", i))
		for off := int64(0); off < filled; off += mib {
			r.writeWhole(images[i], off, mibOf(1))
		}
	}
	small := r.create(r.vol, "small")
	time.Sleep(10 * time.Second) // for the write-back
	var disks []*modelDisk
	for _, m := range r.nodes {
		disks = append(disks, newModelDisk(consumerSSD))
		m.disk.OnOp(disks[len(disks)-1].hook)
	}
	if l.gigabit {
		r.Net.setPortSpeed(gigabit)
	}
	r.longestWrite(1, r.vol, small, 200*time.Millisecond) // measures the flush
	if l.busy {
		small = images[0]
	}

	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	repeat := func(depth int, do func()) {
		for range depth {
			running.Go(func() {
				for ctx.Err() == nil && !t.Failed() {
					do()
				}
			})
		}
	}
	data := bytes.Repeat([]byte{1}, int(cmp.Or(l.blockBytes, mib)))
	for _, image := range images {
		var next atomic.Int64
		repeat(cmp.Or(l.depth, 16), func() {
			off := filled + next.Add(int64(len(data)))
			if l.scattered {
				off *= 2
			} else if l.overwrites {
				off %= filled
			}
			r.writeAsGateway(image, off, data)
		})
	}
	var waited, waits atomic.Int64
	depth, longestPause := 1, 30*time.Millisecond
	if l.busy {
		depth, longestPause = 8, time.Millisecond
	}
	repeat(depth, func() {
		began := time.Now()
		r.writeWhole(small, rand.Int64N(filledBytes/4096)*4096, data[:4096])
		waited.Add(int64(time.Since(began)))
		waits.Add(1)
		time.Sleep(rand.N(longestPause))
	})

	time.Sleep(warmUp)
	waited.Store(0)
	waits.Store(0)
	flushes, stored := disks[1].flushCount(), disks[1].bytesWritten()
	speed := r.speed(length)
	written := speed * length.Seconds()
	return copyCost{speed / 1e6, float64(disks[1].flushCount()-flushes) * mib / written, float64(disks[1].bytesWritten()-stored) / written,
		float64(waited.Load()) / float64(max(waits.Load(), 1)) / float64(consumerSSD.flush)}
}

func (r *ordinaryRun) writeWhole(image volume.Attr, off int64, data []byte) {
	if res, err := r.Do(1, r.vol, writeOp(image, uint64(off), data), mostWait); err != nil || res.Err != volume.OK {
		r.t.Errorf("write: errno %d, %v", res.Err, err)
	}
	r.written.Add(int64(len(data)))
}

// writeAsGateway splits a write of 1 MiB as nfsgw/drive does.
func (r *ordinaryRun) writeAsGateway(image volume.Attr, off int64, data []byte) {
	if len(data) < mib || !r.Node(1).WantsSplitWrites(r.vol) {
		r.writeWhole(image, off, data)
		return
	}
	var halves sync.WaitGroup
	for _, at := range []int64{0, mib / 2} {
		halves.Go(func() {
			r.writeWhole(image, off+at, data[at:][:mib/4])
			r.writeWhole(image, off+at+mib/4, data[at+mib/4:][:mib/4])
		})
	}
	halves.Wait()
}
