package sim

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/internal/diskhealth"
	"trinas/replica/volume"
	"trinas/test/need"
)

// This file measures verifications, resyncs and merges on models of hard disks (harddisk_test.go). The log
// is on another disk, which takes 1 ms for a write. The network has 10 Gbit/s.

// hardDiskRun is three nodes whose volume v is in a pool on hard disks. Node 1 is the primary.
type hardDiskRun struct {
	*Cluster
	disks []*hardDisk
	vol   volume.ID
	image volume.Attr
	mib   uint64 // of contiguous data in the image
}

func onHardDisks(t *testing.T, play func(*testing.T, *hardDiskRun)) {
	need.LongRun(t)
	synctest.Test(t, func(t *testing.T) {
		r := &hardDiskRun{mib: 128 * uint64(min(modelScale(t), 4)), Cluster: New(t, 74, 3, func(o *replica.Options) {
			o.SegmentBytes, o.LogBytes = 8*mib, 64*mib
			o.VerifyBytesPerSecond, o.VerifyRateFollowsData = 32*mib, true // as the agent's defaults
		})}
		for _, id := range nodesUpTo(3) {
			r.AddPool(id, "hdd")
			r.disks = append(r.disks, newHardDisk())
			r.mountedAt(id, "hdd").OnOp(r.disks[id-1].hook)
			r.nodes[id-1].trouble.set(func(t *trouble) { t.sync = time.Millisecond })
		}
		v, err := r.Node(1).CreateVolumeIn(t.Context(), "v", 0, "hdd")
		r.must(err)
		r.vol, r.image = v.ID, r.create(v.ID, "image")
		r.gather()
		r.Transfer(r.vol, 1)
		r.Net.SetDelay(100 * time.Microsecond)
		r.Net.SetRate(10e9 / 8)
		play(t, r)
	})
}

func (r *hardDiskRun) do(op volume.Op) {
	if res, err := r.Do(1, r.vol, op, mostWait); err != nil || res.Err != volume.OK {
		r.t.Errorf("errno %d, %v", res.Err, err)
	}
}

// fill writes the first MiB of an image, four at a time.
func (r *hardDiskRun) fill(image volume.Attr, count uint64) {
	data := bytes.Repeat([]byte{7}, mib)
	for n := uint64(0); n < count; n += 4 {
		var writers sync.WaitGroup
		for i := range uint64(4) {
			writers.Go(func() { r.do(writeOp(image, (n+i)*mib, data)) })
			time.Sleep(10 * time.Microsecond)
		}
		writers.Wait()
	}
}

// settle waits until nothing is dirty, and gives the disks their real speed.
func (r *hardDiskRun) settle() {
	time.Sleep(65 * time.Second)
	for _, d := range r.disks {
		d.begin()
	}
}

// skipProbes lets the pools' health probes take no time. They delay about two of a busy guest's hundred reads, so
// its p99 would depend on how those happen to meet a probe.
func (r *hardDiskRun) skipProbes() {
	for i, d := range r.disks {
		r.mountedAt(uint64(i+1), "hdd").OnOp(func(op, name string, off, n int64) error {
			if path.Base(name) == diskhealth.ProbeFile {
				return nil
			}
			return d.hook(op, name, off, n)
		})
	}
}

// report logs the speed of work on the image's bytes, and fails if that is below a share of the disk's.
func (r *hardDiskRun) report(what string, took time.Duration, node int, leastShare float64, commits uint64) {
	share, perGiB, c := float64(r.mib*mib)/took.Seconds()/hardDiskSpeed, 1024/float64(r.mib), r.disks[node-1].counted()
	r.t.Logf("model: %s on hard disks: %.0f MB/s, %.0f %% of sequential; per GiB %.0f seeks, %.0f flushes, %.0f commits", what,
		share*hardDiskSpeed/1e6, 100*share, float64(c.seeks)*perGiB, float64(c.flushes)*perGiB, float64(commits)*perGiB)
	if share < leastShare {
		r.t.Errorf("expected at least %.0f %%", 100*leastShare)
	}
}

// countLogWrites returns a function that says how often node 1 has written its log since.
func (r *hardDiskRun) countLogWrites() func() uint64 {
	var writes atomic.Uint64
	r.nodes[0].trouble.set(func(t *trouble) {
		t.observe = func(op, _ string) {
			if op == "writesync" {
				writes.Add(1)
			}
		}
	})
	return writes.Load
}

func (r *hardDiskRun) timeVerification() time.Duration {
	st := r.verify(1, r.vol, false)
	if st.State != replica.VerifyDone || len(st.Findings)+len(st.Unverified) > 0 {
		r.t.Errorf("the verification: %+v", st)
	}
	return st.Ended.Sub(*st.Began)
}

// latencyDuring has a guest make one request at a time during work, and returns the p99 of their times.
func (r *hardDiskRun) latencyDuring(next func(*rand.Rand) volume.Op, pause time.Duration, work func()) time.Duration {
	ctx, cancel := context.WithCancel(context.Background())
	var latencies []time.Duration
	var guest sync.WaitGroup
	guest.Go(func() {
		for random := rand.New(rand.NewPCG(1, uint64(time.Now().UnixNano()))); sleep(ctx, upTo(random, 2*pause)) == nil; {
			began := time.Now()
			r.do(next(random))
			latencies = append(latencies, time.Since(began))
		}
	})
	work()
	cancel()
	guest.Wait()
	slices.Sort(latencies)
	return p99(latencies)
}

// Goal: an idle volume is verified at nearly the disk's speed. Restore points add only their own blocks.
func TestHardware_VerifyIdle(t *testing.T) {
	onHardDisks(t, func(t *testing.T, r *hardDiskRun) {
		r.fill(r.image, r.mib)
		r.settle()
		commits := r.countLogWrites()
		took := r.timeVerification()
		r.report("a verification", took, 2, 0.7, commits())

		const points, blocks = 30, 8
		for point := range uint64(points) {
			r.must(r.Node(1).TakeSnapshot(t.Context(), "v", fmt.Sprint("day", point), []string{"image"}))
			for n := range uint64(blocks) {
				r.do(writeOp(r.image, (n*r.mib/blocks+point)*mib, pattern(int(point))[:blockBytes]))
			}
		}
		r.settle()
		more, read := r.timeVerification()-took, r.disks[1].counted().bytesRead-int64(r.mib*mib)
		t.Logf("model: %d scattered blocks in %d restore points add %v and %d KiB of reads", points*blocks, points, more.Round(time.Millisecond), read>>10)
		if more > 2*points*blocks*seekTime || read > 4*points*blocks*blockBytes {
			t.Error("expected a cost that follows the allocated blocks")
		}
	})
}

// Goal: guests hardly feel a verification, and their large writes still reach the disk only once.
func TestHardware_VerifyBesideGuests(t *testing.T) {
	onHardDisks(t, func(t *testing.T, r *hardDiskRun) {
		r.skipProbes()
		r.fill(r.image, r.mib)
		offset := func(random *rand.Rand) uint64 { return random.Uint64N(r.mib*mib/blockBytes) * blockBytes }
		read := func(random *rand.Rand) volume.Op { return readOp(r.image, offset(random), blockBytes) }
		write := func(random *rand.Rand) volume.Op { return writeOp(r.image, offset(random), pattern(1)[:blockBytes]) }
		length := 10 * time.Second * time.Duration(r.mib/128)
		for _, guest := range []struct {
			name  string
			next  func(*rand.Rand) volume.Op
			pause time.Duration
			// A read may wait for one read of the scan, which is a seek and 256 KiB. A write waits for none.
			mostDelay time.Duration
		}{
			{"reads with pauses of 50 ms", read, 50 * time.Millisecond, seekTime + 2*time.Millisecond},
			{"reads with pauses of 1 ms", read, time.Millisecond, seekTime + 2*time.Millisecond},
			{"writes with pauses of 50 ms", write, 50 * time.Millisecond, time.Millisecond},
		} {
			r.settle()
			alone := r.latencyDuring(guest.next, guest.pause, func() { time.Sleep(length) })
			r.settle()
			var took time.Duration
			var bytes uint64
			beside := r.latencyDuring(guest.next, guest.pause, func() {
				for took < length {
					took, bytes = took+r.timeVerification(), bytes+r.mib*mib
				}
			})
			t.Logf("model: a verification beside %s: %.0f MB/s; their p99 is %v, and %v alone", guest.name, float64(bytes)/took.Seconds()/1e6,
				beside.Round(time.Microsecond), alone.Round(time.Microsecond))
			if beside > alone+guest.mostDelay {
				t.Errorf("expected at most %v more", guest.mostDelay)
			}
		}

		const newMiB = 64
		other := r.create(r.vol, "other")
		r.must(r.Node(1).Verify(t.Context(), "v", replica.VerifyRequest{}))
		r.fill(other, newMiB)
		once := r.Node(1).Stats().Volumes[0].DepositedBytes
		r.fill(r.create(r.vol, "third"), newMiB)
		once = r.Node(1).Stats().Volumes[0].DepositedBytes - once
		t.Logf("model: beside a verification, %d %% of a new image is written once", 100*once/(newMiB*mib))
		if st := r.verifyStatus(r.vol); st.State != replica.VerifyRunning || once < (newMiB-8)*mib { // its first 4 MiB never are
			t.Errorf("expected nearly all; the verification is %s", st.State)
		}
	})
}

// Goal: a resync of contiguous data runs at half of the disk's speed or more.
func TestHardware_Resync(t *testing.T) {
	onHardDisks(t, func(t *testing.T, r *hardDiskRun) {
		r.Net.Isolate(3)
		r.fill(r.image, r.mib)
		r.settle()
		r.Net.Rejoin(3)
		stats := func() replica.VolumeStats { return r.Node(3).Stats().Volumes[0] }
		awaitPrecisely(t, func() bool { return stats().ResyncBytes > 0 })
		r.report("a resync", awaitPrecisely(t, func() bool { return stats().Resyncs > 0 }), 3, 0.5, 0)
	})
}

// Goal: a merge of contiguous data needs few commits. It reads and writes the same disk, so half of that
// disk's speed is its limit.
func TestHardware_Merge(t *testing.T) {
	for _, c := range []struct {
		name       string
		leastShare float64
	}{{"a merge", 0.28}, {"a merge beside a guest", 0.2}} {
		onHardDisks(t, func(t *testing.T, r *hardDiskRun) {
			for _, name := range []string{"older", "newer"} {
				r.fill(r.image, r.mib)
				r.must(r.Node(1).TakeSnapshot(t.Context(), "v", name, []string{"image"}))
			}
			other := r.create(r.vol, "other")
			r.settle()
			r.gather()
			var took time.Duration
			var commits func() uint64
			merge := func() {
				r.must(r.Node(1).DeleteSnapshot(t.Context(), "v", "older", []string{"image"}))
				awaitPrecisely(t, func() bool { return r.disks[0].counted().bytesRead > 0 })
				commits = r.countLogWrites()
				took = awaitPrecisely(t, func() bool { // until the slowest replica has written all of it
					return !slices.ContainsFunc(r.disks, func(d *hardDisk) bool { return d.counted().bytesWritten < int64(r.mib-16)*mib })
				})
			}
			if c.name == "a merge" {
				merge()
			} else {
				write := func(*rand.Rand) volume.Op { return writeOp(other, 0, pattern(1)[:blockBytes]) }
				t.Logf("the guest's p99 is %v", r.latencyDuring(write, 200*time.Millisecond, merge))
			}
			r.report(c.name, took*time.Duration(r.mib)/time.Duration(r.mib-16), 2, c.leastShare, commits())
		})
	}
}

// awaitPrecisely returns how long it took until a condition held.
func awaitPrecisely(t *testing.T, holds func() bool) time.Duration {
	t.Helper()
	began := time.Now()
	for ; !holds(); time.Sleep(2 * time.Millisecond) {
		if time.Since(began) > 2*time.Minute {
			t.Fatal("the work has not ended")
		}
	}
	return time.Since(began)
}
