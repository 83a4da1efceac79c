package sim

import (
	"bytes"
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/volume"
)

// slowDown turns a node's disk of the pool hdd into a hard disk with that many IOPS.
func (c *poolCase) slowDown(node uint64, iops int) *modelDisk {
	d := newModelDisk(drive{100 * mib, time.Second / time.Duration(iops), 1, 0})
	c.hdd(node).OnOp(d.hook)
	return d
}

// randomWrites writes blocks all over 1 GiB of an image through node 2, at a queue depth. Each writer
// waits for pause after a write, until count writes are done or length is over. It returns the sorted
// latencies.
func (c *poolCase) randomWrites(vol volume.ID, image volume.Attr, depth, count int, pause, length time.Duration) (latencies []time.Duration) {
	var mu sync.Mutex
	var writers sync.WaitGroup
	data, end := bytes.Repeat([]byte{1}, disk.BlockBytes), time.Now().Add(length)
	for writer := range uint64(depth) {
		random := rand.New(rand.NewPCG(writer, uint64(end.UnixNano())))
		writers.Go(func() {
			for n := 0; n < count/depth && time.Now().Before(end); n++ {
				began := time.Now()
				op := writeOp(image, random.Uint64N(1024*mib/disk.BlockBytes)*disk.BlockBytes, data)
				if res, err := c.Do(2, vol, op, mostWait); err != nil || res.Err != volume.OK {
					c.t.Errorf("write: errno %d, %v", res.Err, err)
					return
				}
				mu.Lock()
				latencies = append(latencies, time.Since(began))
				mu.Unlock()
				time.Sleep(pause)
			}
		})
	}
	writers.Wait()
	slices.Sort(latencies)
	return latencies
}

func p99(latencies []time.Duration) time.Duration { return latencies[len(latencies)*99/100] }

// Goal: guests that saturate a pool of hard disks are slowed down smoothly to the speed of the slowest
// one. The log stays within its limit, all replicas stay UpToDate, and another pool's guest notices
// nothing. A short burst is not delayed.
func TestSlowPool_Saturated(t *testing.T) {
	// A checkpoint begins at half the limit, and the log grows by up to 11 MiB until the slowest disk has finished it.
	// Without checkpoints, it would exceed the limit by far.
	const logBytes, length, slowest = 24 * mib, 20 * time.Second, 120
	// During a checkpoint's sync, writes are admitted at half the slowest disk's speed, whose estimate may be an eighth
	// too low. A write waits for one pass through that queue. At the handover, the queued ones line up again.
	const depth = 64
	const onePass = depth * 2 * time.Second / slowest * 9 / 8
	withPools(t, 1, 3, func(t *testing.T, c *poolCase) {
		neighbor := c.create(c.fast, "neighbor")
		alone := c.randomWrites(c.fast, neighbor, 1, 200, 0, length)
		fastBurst := c.randomWrites(c.fast, neighbor, 16, 128, 0, length)
		time.Sleep(15 * time.Second) // until nothing is dirty
		disks := []*modelDisk{c.slowDown(1, 150), c.slowDown(2, 150), c.slowDown(3, slowest)}
		if burst := c.randomWrites(c.bulk, c.image, 16, 128, 0, length); p99(burst) > 2*p99(fastBurst) {
			t.Errorf("a burst has a p99 of %v, and of %v in the fast pool", p99(burst), p99(fastBurst))
		}

		var slow, beside []time.Duration
		var guests sync.WaitGroup
		guests.Go(func() { slow = c.randomWrites(c.bulk, c.image, depth, 8000, 0, length) })
		guests.Go(func() { beside = c.randomWrites(c.fast, neighbor, 1, 20_000, 10*time.Millisecond, length) })
		var mostLog uint64
		var mostBacklog time.Duration
		for second := range length / time.Second {
			if time.Sleep(time.Second); second == 10 { // a new primary must not let a flood in
				c.must(c.Node(1).Transfer(t.Context(), "bulk", "node2"))
			}
			for i, d := range disks {
				mostBacklog = max(mostBacklog, d.backlog())
				mostLog = max(mostLog, uint64(c.Node(uint64(i+1)).Status(context.Background()).Log.Bytes))
			}
			if problems := c.problems(1); slices.Contains(problems, "disk-slow") || slices.Contains(problems, "replica-slow") {
				t.Errorf("one of three similar disks is blamed: %v", problems)
			}
			for _, r := range c.bulkStatus(1).Replicas {
				if r.State != replica.UpToDate && second != 10 {
					t.Errorf("a replica is %s", r.State)
				}
			}
		}
		guests.Wait()
		perSecond, longest := len(slow)/int(length/time.Second), slow[len(slow)-1]
		t.Logf("%d writes a second, median %v, longest %v, and %v but for %d; backlog up to %v; log up to %d MiB; the neighbor's p99 is %v, and %v alone",
			perSecond, slow[len(slow)/2], longest, slow[len(slow)-1-depth], depth, mostBacklog, mostLog/mib, p99(beside), p99(alone))
		if perSecond < slowest*3/4 || perSecond > slowest*5/4 || slow[len(slow)-1-depth] > onePass || longest > 2*onePass {
			t.Error("the slow pool's guest is not paced smoothly at the slowest disk's speed")
		}
		if mostBacklog > 4*time.Second || mostLog > logBytes {
			t.Error("the backlog or the log has grown too large")
		}
		if p99(beside) > 2*p99(alone) {
			t.Error("the fast pool's guest is slowed down")
		}
	}, func(o *replica.Options) { o.LogBytes = logBytes })
}

// Goal: a disk that is far slower than the other two does not set the pace.
func TestSlowPool_DyingDisk(t *testing.T) {
	withPools(t, 1, 3, func(t *testing.T, c *poolCase) {
		c.slowDown(1, 150)
		c.slowDown(2, 150)
		c.slowDown(3, 15)
		c.randomWrites(c.bulk, c.image, 16, 4000, 0, 6*time.Second) // until the disks have worked off the first burst
		if writes := len(c.randomWrites(c.bulk, c.image, 16, 4000, 0, 5*time.Second)); writes < 5*120 || writes > 5*180 {
			t.Errorf("%d writes in 5 s, with two disks of 150 IOPS", writes)
		}
		for node := range uint64(3) {
			c.hdd(node + 1).OnOp(nil)
		}
	})
}

// Goal: writes also keep pace with secondaries whose disks make Apply wait, as ZFS does, while the
// primary's disk is fast.
func TestSlowPool_SlowApply(t *testing.T) {
	withPools(t, 1, 3, func(t *testing.T, c *poolCase) {
		for node := uint64(2); node <= 3; node++ {
			c.hdd(node).trouble.set(func(t *trouble) { t.write = 20 * time.Millisecond })
		}
		c.randomWrites(c.bulk, c.image, 1, 4000, 0, 3*time.Second)
		if writes := len(c.randomWrites(c.bulk, c.image, 1, 4000, 0, 5*time.Second)); writes < 5*20 || writes > 5*60 {
			t.Errorf("%d writes in 5 s, with secondaries that apply 50 a second", writes)
		}
	})
}

// Goal: health names a disk that sets the pace with far less than the others' speed.
func TestSlowPool_NamesSlowDisk(t *testing.T) {
	withPools(t, 1, 3, func(t *testing.T, c *poolCase) {
		c.slowDown(1, 150)
		c.slowDown(2, 150)
		c.slowDown(3, 55)
		c.randomWrites(c.bulk, c.image, 16, 8000, 0, 20*time.Second)
		c.mustReport(1, replica.Warning, "replica-slow", "the replica on node3")
	})
}
