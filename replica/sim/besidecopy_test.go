package sim

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
	"trinas/test/need"
)

// neighbour is the guest beside a copy. It makes synced writes of 4 KiB.
type neighbour int

const (
	desktop   neighbour = iota // it pauses for up to 30 ms
	database                   // it never pauses
	busyImage                  // it has depth 8, and writes to the image of the copy
	nobody
)

// copyLoad is a pattern of large writes. The zero value is one sequential copy in writes of 1 MiB at depth 16 beside a
// desktop, both on the primary's node. The three nodes have consumer SSDs and unlimited ports.
type copyLoad struct {
	images, depth int
	blockBytes    int64
	scattered     bool
	overwrites    bool
	inBursts      bool     // it sends depth writes, and waits for all, as a restore does
	fromStart     bool     // the image is empty, and the first moments count
	nodes         []uint64 // of the images, in turn

	beside     neighbour
	besideNode uint64

	witness bool
	drive   drive
	port    int
}

// copyCost is what a copyLoad gets, and what it costs a secondary's disk and the neighbour.
type copyCost struct {
	mbPerSecond, bytesPerByte float64
	meanMillis, longestMillis float64 // of the neighbour's writes
}

// Goal: a guest beside a copy waits for few flushes, wherever both run. The copy keeps its speed, and is written once.
func TestHardware_BesideCopy(t *testing.T) {
	need.LongRun(t)
	rotating := drive{180e6, 0, 1, 12 * time.Millisecond}
	second, all := []uint64{2}, []uint64{1, 2, 3}
	for _, c := range []struct {
		name  string
		load  copyLoad
		worst copyCost
	}{
		{"desktop", copyLoad{}, copyCost{175, 1.25, 12, 24}},
		{"database", copyLoad{beside: database}, copyCost{130, 1.25, 16, 27}},
		{"alone", copyLoad{beside: nobody}, copyCost{225, 1.25, 0, 0}},
		{"start", copyLoad{fromStart: true, beside: database}, copyCost{105, 1.35, 15, 36}},
		{"scattered", copyLoad{scattered: true}, copyCost{165, 1.25, 12, 22}},
		{"busy-image", copyLoad{scattered: true, beside: busyImage}, copyCost{95, 1.25, 20, 32}},
		{"nfs", copyLoad{blockBytes: mib / 4, depth: 64}, copyCost{175, 1.25, 13, 27}},
		{"nfs-shallow", copyLoad{blockBytes: mib / 4, depth: 8}, copyCost{70, 1.25, 11, 22}},
		{"depth-1", copyLoad{depth: 1}, copyCost{65, 2.2, 15, 30}},
		{"depth-1-alone", copyLoad{depth: 1, beside: nobody}, copyCost{85, 2.2, 0, 0}},
		{"bursts-of-2-alone", copyLoad{depth: 2, inBursts: true, beside: nobody}, copyCost{85, 1.25, 0, 0}},
		{"bursts-of-4", copyLoad{depth: 4, inBursts: true}, copyCost{110, 1.25, 11, 21}},
		{"six-images", copyLoad{images: 6, depth: 4}, copyCost{130, 1.25, 14, 25}},
		{"overwrites", copyLoad{overwrites: true}, copyCost{145, 2.2, 50, 68}},
		{"gigabit", copyLoad{port: gigabit, beside: database}, copyCost{95, 1.25, 12, 22}},
		{"gigabit-alone", copyLoad{port: gigabit, beside: nobody}, copyCost{105, 1.25, 0, 0}},
		{"gigabit-start", copyLoad{port: gigabit, fromStart: true, beside: database}, copyCost{65, 1.35, 12, 27}},
		{"gigabit-bursts-of-2-alone", copyLoad{port: gigabit, depth: 2, inBursts: true, beside: nobody}, copyCost{35, 1.25, 0, 0}},
		{"gigabit-bursts-of-4", copyLoad{port: gigabit, depth: 4, inBursts: true}, copyCost{45, 1.25, 9, 19}},
		{"gigabit-both-on-secondary", copyLoad{port: gigabit, nodes: second, beside: database, besideNode: 2}, copyCost{100, 1.25, 16, 31}},
		{"gigabit-copy-on-secondary", copyLoad{port: gigabit, nodes: second, beside: database}, copyCost{90, 1.25, 12, 22}},
		{"gigabit-guest-on-secondary", copyLoad{port: gigabit, beside: database, besideNode: 2}, copyCost{95, 1.25, 12, 22}},
		{"gigabit-on-all", copyLoad{port: gigabit, images: 3, depth: 8, nodes: all}, copyCost{115, 1.25, 13, 26}},
		{"gigabit-witness", copyLoad{port: gigabit, witness: true, beside: database}, copyCost{105, 1.25, 13, 22}},
		{"gigabit-witness-secondary", copyLoad{port: gigabit, witness: true, nodes: second, beside: database}, copyCost{105, 1.25, 20, 27}},
		{"gigabit-overwrites", copyLoad{port: gigabit, overwrites: true}, copyCost{105, 2.2, 25, 39}},
		{"gigabit-hard-disk", copyLoad{port: gigabit, drive: rotating}, copyCost{70, 1.25, 31, 51}},
		{"server-ssd", copyLoad{port: 10 * gigabit, drive: sataNodes.drive, beside: database}, copyCost{380, 1.25, 5, 7}},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				got := measureCopy(t, c.load)
				t.Logf("model: a copy, %-26s %3.0f MB/s, %.2f bytes per byte; a small write takes %4.1f ms, and at most %5.1f",
					c.name, got.mbPerSecond, got.bytesPerByte, got.meanMillis, got.longestMillis)
				if got.mbPerSecond < c.worst.mbPerSecond || got.bytesPerByte > c.worst.bytesPerByte ||
					got.meanMillis > c.worst.meanMillis || got.longestMillis > c.worst.longestMillis {
					t.Errorf("the limits are %+v", c.worst)
				}
			})
		})
	}
}

// copyRun is a cluster with the images of a copyLoad.
type copyRun struct {
	*ordinaryRun
	load        copyLoad
	filledBytes int64 // of each image, before the copy
	ctx         context.Context
	running     sync.WaitGroup
}

func measureCopy(t *testing.T, l copyLoad) copyCost {
	warmUp, length := 500*time.Millisecond, 600*time.Millisecond*time.Duration(modelScale(t))
	ctx, cancel := context.WithCancel(t.Context())
	r := &copyRun{load: l, filledBytes: 4 * mib, ctx: ctx,
		ordinaryRun: newOrdinaryRun(t, l.witness, func(o *replica.Options) { o.SegmentBytes = 64 * mib })}
	defer r.running.Wait()
	defer cancel()
	if l.overwrites {
		r.filledBytes = 32 * mib
	} else if l.fromStart {
		r.filledBytes, warmUp = 0, 0
	}
	r.Net.setPortSpeed(l.port)
	images, small := r.createImages(), r.create(r.vol, "small")
	time.Sleep(10 * time.Second) // for the write-back
	var disks []*modelDisk
	for _, m := range r.nodes {
		disks = append(disks, newModelDisk(cmp.Or(l.drive, consumerSSD)))
		m.disk.OnOp(disks[len(disks)-1].hook)
	}
	r.longestWrite(1, r.vol, small, 300*time.Millisecond) // measures the flush
	if l.beside == busyImage {
		small = images[0]
	}
	for i, image := range images {
		node := uint64(1)
		if len(l.nodes) > 0 {
			node = l.nodes[i%len(l.nodes)]
		}
		r.startCopy(node, image)
	}
	takeWaits := r.startNeighbour(small)

	time.Sleep(warmUp)
	takeWaits()
	stored := disks[1].bytesWritten()
	speed := r.speed(length)
	waits, sum := takeWaits(), time.Duration(0)
	for _, wait := range waits {
		sum += wait
	}
	return copyCost{speed / 1e6, float64(disks[1].bytesWritten()-stored) / speed / length.Seconds(),
		1e3 * sum.Seconds() / float64(max(len(waits), 1)), 1e3 * slices.Max(append(waits, 0)).Seconds()}
}

func (r *copyRun) createImages() (images []volume.Attr) {
	for i := range max(r.load.images, 1) {
		image := r.create(r.vol, fmt.Sprint("copy", i))
		r.doWithin(mostWait, 1, r.vol, volume.Op{Kind: volume.SetAttr, File: image.File, Gen: image.Gen, Set: volume.SetAttrs{Size: new(uint64(64 << 30))}})
		for off := int64(0); off < r.filledBytes; off += mib {
			r.writeWhole(1, image, off, mibOf(1))
		}
		images = append(images, image)
	}
	return images
}

func (r *copyRun) repeat(depth int, do func()) {
	for range depth {
		r.running.Go(func() {
			for r.ctx.Err() == nil && !r.t.Failed() {
				do()
			}
		})
	}
}

func (r *copyRun) startCopy(node uint64, image volume.Attr) {
	l, next := r.load, new(atomic.Int64)
	data := bytes.Repeat([]byte{1}, int(cmp.Or(l.blockBytes, mib)))
	write := func() {
		off := r.filledBytes + next.Add(int64(len(data)))
		if l.scattered {
			off *= 2
		} else if l.overwrites {
			off %= r.filledBytes
		}
		r.writeAsGateway(node, image, off, data)
	}
	if !l.inBursts {
		r.repeat(cmp.Or(l.depth, 16), write)
		return
	}
	r.repeat(1, func() {
		var burst sync.WaitGroup
		for range l.depth {
			burst.Go(write)
		}
		burst.Wait()
	})
}

// startNeighbour returns a function that takes the durations of its writes so far.
func (r *copyRun) startNeighbour(image volume.Attr) (takeWaits func() []time.Duration) {
	var mu sync.Mutex
	var waits []time.Duration
	depth, longestPause := 1, 30*time.Millisecond
	switch r.load.beside {
	case database:
		longestPause = 400 * time.Microsecond
	case busyImage:
		depth, longestPause = 8, time.Millisecond
	case nobody:
		depth = 0
	}
	r.repeat(depth, func() {
		began := time.Now()
		r.writeWhole(max(r.load.besideNode, 1), image, rand.Int64N(1024)*blockBytes, pattern(1)[:blockBytes])
		mu.Lock()
		waits = append(waits, time.Since(began))
		mu.Unlock()
		time.Sleep(rand.N(longestPause))
	})
	return func() (taken []time.Duration) {
		mu.Lock()
		defer mu.Unlock()
		taken, waits = waits, nil
		return taken
	}
}

func (r *ordinaryRun) writeWhole(node uint64, image volume.Attr, off int64, data []byte) {
	if res, err := r.Do(node, r.vol, writeOp(image, uint64(off), data), mostWait); err != nil || res.Err != volume.OK {
		r.t.Errorf("write: errno %d, %v", res.Err, err)
	}
	r.written.Add(int64(len(data)))
}

// writeAsGateway splits a write of 1 MiB as nfsgw/drive does.
func (r *ordinaryRun) writeAsGateway(node uint64, image volume.Attr, off int64, data []byte) {
	if len(data) < mib || !r.Node(node).ShouldSplit(r.vol, writeOp(image, uint64(off), data)) {
		r.writeWhole(node, image, off, data)
		return
	}
	var halves sync.WaitGroup
	for _, at := range []int64{0, mib / 2} {
		halves.Go(func() {
			r.writeWhole(node, image, off+at, data[at:][:mib/4])
			r.writeWhole(node, image, off+at+mib/4, data[at+mib/4:][:mib/4])
		})
	}
	halves.Wait()
}
