package sim

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/internal/diskhealth"
	"trinas/replica/volume"
)

// mostStallWait is how long a guest may wait for a pool's disk that gives no answer, if another node has a copy.
const mostStallWait = stuckAfter + 3*time.Second

// withHardDisks is withPools on three nodes, or on two and a witness. The image is on the disks, which have the
// times of hard disks. It is active on node 1.
func withHardDisks(t *testing.T, dataNodes int, play func(*testing.T, *poolCase)) {
	synctest.Test(t, func(t *testing.T) {
		c := newPoolCase(New(t, 7, dataNodes, summed), dataNodes == 2)
		c.must(c.Node(1).Activate(t.Context(), "bulk", "image"))
		c.awaitOK(1) // local reads need the other nodes' reports
		c.awaitOK(2)
		time.Sleep(15 * time.Second)
		for _, id := range nodesUpTo(uint64(dataNodes)) {
			c.hdd(id).trouble.set(func(t *trouble) { t.times.perRequest = seekTime })
		}
		play(t, c)
	})
}

// reader reads the first slots of the image through a node, ten times a second. longest returns the longest wait
// since its last call.
func (c *poolCase) reader(node uint64) (longest func() time.Duration, stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	var mu sync.Mutex
	var most time.Duration
	want := slices.Clone(c.want[:8])
	running.Go(func() {
		for i := 0; sleep(ctx, 100*time.Millisecond) == nil; i++ {
			slot, began := i%len(want), time.Now()
			res, err := c.Do(node, c.bulk, readOp(c.image, uint64(slot)*65536, 65536), 10*time.Minute)
			if err != nil || !bytes.Equal(res.Data, pattern(want[slot])) {
				c.t.Errorf("a read through node %d: errno %d, %v", node, res.Err, err)
				return
			}
			mu.Lock()
			most = max(most, time.Since(began))
			mu.Unlock()
		}
	})
	return func() time.Duration {
		mu.Lock()
		defer mu.Unlock()
		defer func() { most = 0 }()
		return most
	}, func() { cancel(); running.Wait() }
}

// spoilImage makes a sector of the largest object on a disk unreadable, and slow to fail.
func spoilImage(t *testing.T, d *disk.Mem, tr *trouble, offset int64, recovery time.Duration) {
	t.Helper()
	spoilLargest(t, d, "/objects/", offset)
	tr.reportErrorsAfter(d, recovery)
}

// spoilLargest makes a sector of the largest file in a volume's directory dir unreadable.
func spoilLargest(t *testing.T, d *disk.Mem, dir string, offset int64) {
	t.Helper()
	largest, size := "", int64(0)
	for _, name := range filesBelow(d.FS(), ".") {
		if info, err := d.FS().Stat(name); err == nil && strings.Contains(name, dir) && info.SizeBytes > size {
			largest, size = name, info.SizeBytes
		}
	}
	if err := d.MakeUnreadable(largest, offset); err != nil {
		t.Fatal(err)
	}
}

// mustKeepPools fails the test if a replica leaves service before the returned function is called.
func (c *poolCase) mustKeepPools(nodes ...uint64) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for sleep(ctx, 200*time.Millisecond) == nil {
			for _, id := range nodes {
				if len(c.Node(id).Summary().Failed) > 0 {
					c.t.Errorf("node %d has given up its disk: %+v", id, c.Node(id).Pools())
					return
				}
			}
		}
	})
	return func() { cancel(); running.Wait() }
}

// Goal: a sector that takes long to fail is counted and rewritten. The pool stays in service, and guests wait for it
// no longer than for a dead disk.
func TestSlowError_IsOneBadBlock(t *testing.T) {
	t.Parallel()
	for dataNodes, recovery := range map[int]time.Duration{3: nasRecovery, 2: desktopRecovery} {
		t.Run(recovery.String(), func(t *testing.T) {
			withHardDisks(t, dataNodes, func(t *testing.T, c *poolCase) {
				defer c.mustKeepPools(1, 2)()
				spoilImage(t, c.hdd(1).Mem, &c.hdd(1).trouble, 5*65536, recovery)
				writers := c.startGuests(c.bulk, c.create(c.bulk, "steady"), blockBytes, 100*time.Millisecond, 1, 2)
				defer writers.stop()
				longest, stop := c.reader(1)
				defer stop()
				c.eventually("the sector is rewritten", func() bool { return len(c.hdd(1).Unreadable()) == 0 })
				stop()
				writers.mustContinue(mostStallWait, 1, 2)
				writers.stop()
				if took, errors := longest(), c.Node(1).Pools()[1].ReadErrors; took > mostStallWait || errors != 1 {
					t.Errorf("a read has waited for %s, and %d errors were counted", took, errors)
				}
				c.awaitProblems("disk-errors")
				c.readImage(1)
				c.equalDigests(c.bulk)
			})
		})
	}
}

// Goal: verifications rewrite a sector of a checksum file that takes long to fail, and then cover that replica again.
// The first one may leave the replica out, because its disk stalls.
func TestSlowError_InChecksums(t *testing.T) {
	t.Parallel()
	for _, recovery := range []time.Duration{nasRecovery, desktopRecovery} {
		t.Run(recovery.String(), func(t *testing.T) {
			withHardDisks(t, 3, func(t *testing.T, c *poolCase) {
				defer c.mustKeepPools(1, 2, 3)()
				d := c.hdd(3)
				spoilLargest(t, d.Mem, "/sums/0", 0)
				d.trouble.reportErrorsAfter(d.Mem, recovery)
				var st replica.VerifyStatus
				for range 3 {
					c.must(c.Node(1).Verify(t.Context(), "bulk", replica.VerifyRequest{Repair: true}))
					st = c.verified(c.bulk, st)
					time.Sleep(2 * recovery) // node 3 may still wait for the sector
				}
				if len(st.Unverified) > 0 || len(st.Findings) > 0 || len(d.Unreadable()) > 0 {
					t.Errorf("the last verification is %+v, and the bad sectors are %v", st, d.Unreadable())
				}
				c.equalDigests(c.bulk)
			})
		})
	}
}

// Goal: a rebuild from the last copy ends although that has a sector which takes long to fail. Only that block is lost.
func TestSlowError_RebuildEnds(t *testing.T) {
	t.Parallel()
	withHardDisks(t, 2, func(t *testing.T, c *poolCase) {
		defer c.mustKeepPools(1)()
		c.mount(2, "hdd", c.newPoolDisk(2))
		c.awaitProblems("pool-failed")
		spoilImage(t, c.hdd(1).Mem, &c.hdd(1).trouble, 5*65536, desktopRecovery)
		time.Sleep(5 * time.Second)
		_, err := c.Node(2).RebuildPool(t.Context(), "hdd", "")
		c.must(err)
		c.eventually("the rebuild has ended", func() bool {
			v := c.bulkStatus(1)
			return len(v.Replicas) == 3 && !slices.ContainsFunc(v.Replicas, func(r replica.ReplicaStatus) bool { return r.State != replica.UpToDate })
		})
		if bad := c.bulkStatus(1).BadBlocks; bad == nil || len(bad.Ranges) != 1 || bad.Ranges[0].Bytes != blockBytes {
			t.Errorf("the bad blocks are %+v", bad)
		}
	})
}

// Goal: a data disk that takes long for a bad sector is given up once, like a dead one. The node then waits for
// the error, and repairs the block.
func TestSlowError_OnTheDataDisk(t *testing.T) {
	t.Parallel()
	withBadDisks(t, 3, func(t *testing.T, b *badDisks) {
		m, stop := b.nodes[1], b.lookAfterDisk(2)
		spoilImage(t, m.disk, &m.trouble, badAt, desktopRecovery)
		for end := time.Now().Add(time.Hour); len(m.disk.Unreadable()) > 0 && time.Now().Before(end); time.Sleep(2 * time.Minute) {
			_ = b.Node(1).Verify(t.Context(), "v", replica.VerifyRequest{Repair: true}) // the last one may still run
		}
		if failures := stop(); failures != 1 || len(m.disk.Unreadable()) > 0 {
			t.Errorf("the disk was given up %d times, and has the bad sectors %v", failures, m.disk.Unreadable())
		}
		b.mustReport(1, replica.Warning, "disk-errors", "node2")
		b.expect(2)
	})
}

// Goal: disks that spin up stay in service, whether a read wakes one of them or a write wakes all.
func TestSlowDisk_SpinsUp(t *testing.T) {
	t.Parallel()
	withHardDisks(t, 3, func(t *testing.T, c *poolCase) {
		defer c.mustKeepPools(1, 2, 3)()
		for _, op := range []volume.Op{readOp(c.image, 0, 65536), writeOp(c.image, poolImageBytes, mibOf(1))} {
			for _, id := range nodesUpTo(3) {
				c.hdd(id).trouble.set(func(t *trouble) { t.times.asleep = true })
			}
			time.Sleep(10 * time.Minute)
			for _, id := range nodesUpTo(3) {
				c.hdd(id).trouble.set(func(tr *trouble) {
					if !tr.times.asleep {
						t.Errorf("the idle disk of node %d was woken", id)
					}
				})
			}
			if res, err := c.Do(1, c.bulk, op, 2*spinUpTime); err != nil || res.Err != volume.OK {
				t.Fatalf("operation %d: errno %d, %v", op.Kind, res.Err, err)
			}
			time.Sleep(3 * time.Minute) // for the checkpoint
			c.awaitProblems()
		}
	})
}

// Goal: a guest gets no error for a bad sector while the disks with the good copies spin up.
func TestSlowDisk_RepairWaitsForSpinUp(t *testing.T) {
	t.Parallel()
	withHardDisks(t, 3, func(t *testing.T, c *poolCase) {
		spoilImage(t, c.hdd(1).Mem, &c.hdd(1).trouble, 0, 0)
		for _, id := range []uint64{2, 3} {
			c.hdd(id).trouble.set(func(t *trouble) { t.times.asleep = true })
		}
		if res, err := c.Do(1, c.bulk, readOp(c.image, 0, 65536), 2*spinUpTime); err != nil || !bytes.Equal(res.Data, pattern(0)) {
			t.Errorf("errno %d, %v", res.Err, err)
		}
		time.Sleep(spinUpTime)
	})
}

// Goal: guests leave a disk that hangs after log.stuck_after, wherever their requests wait. The pool is given up
// once no disk that works takes so long.
func TestSlowDisk_Hangs(t *testing.T) {
	t.Parallel()
	for _, role := range []string{"primary", "secondary", "primary beside a witness"} {
		t.Run(role, func(t *testing.T) {
			dataNodes := 3 - strings.Count(role, "witness")
			withHardDisks(t, dataNodes, func(t *testing.T, c *poolCase) {
				c.must(c.Node(1).TakeSnapshot(t.Context(), "bulk", "s", []string{"image"}))
				if role == "secondary" {
					c.must(c.Node(1).Transfer(t.Context(), "bulk", "node2"))
				}
				writers := c.startGuests(c.bulk, c.create(c.bulk, "steady"), 256<<10, 200*time.Millisecond, 1, 2)
				longest, stop := c.reader(1)
				time.Sleep(3 * time.Second)
				c.hdd(1).Stall()
				defer c.hdd(1).Resume()
				began := time.Now()
				// This write has to read the rest of its block from the snapshot.
				if res, err := c.Do(1, c.bulk, writeOp(c.image, 20*65536+9, pattern(20)[9:99]), mostStallWait); err != nil || res.Err != volume.OK {
					t.Errorf("a partial write: errno %d, %v", res.Err, err)
				}
				time.Sleep(15 * time.Second)
				c.mustReport(2, replica.Warning, "disk-slow", "the disk of pool hdd on node1 does not answer")
				stop()
				writers.mustContinue(mostStallWait, 1, 2)
				writers.stop()
				if took := longest(); took > mostStallWait {
					t.Errorf("a read has waited for %s", took)
				}
				c.awaitProblems("pool-failed")
				if took := time.Since(began); took < diskhealth.RecoveryLimit || took > diskhealth.RecoveryLimit+stuckAfter {
					t.Errorf("the pool has failed after %s", took)
				}
			})
		})
	}
}

// Goal: a primary whose disk hangs while it reads an indirect entry for a lagging replica still hands over.
func TestSlowDisk_HangsUnderTheRaftLoop(t *testing.T) {
	t.Parallel()
	withPools(t, 5, 3, func(t *testing.T, c *poolCase) {
		c.Net.Isolate(3)
		for i := range 3 {
			c.extend(i)
		}
		c.requireIndirectWrites()
		c.hdd(1).Stall()
		defer c.hdd(1).Resume()
		c.Net.Rejoin(3)
		time.Sleep(time.Second)
		if res, err := c.Do(1, c.bulk, readOp(c.image, 0, 65536), mostStallWait); err != nil || !bytes.Equal(res.Data, pattern(0)) {
			t.Errorf("a read: errno %d, %v", res.Err, err)
		}
	}, largeEntries, func(o *replica.Options) { o.LogCacheBytes = 64 << 10 })
}

// Goal: reads and the primary leave a disk that is far slower than its peers, and health names it. A load that
// slows all disks moves nothing.
func TestSlowDisk_LosesItsGuests(t *testing.T) {
	t.Parallel()
	withHardDisks(t, 3, func(t *testing.T, c *poolCase) {
		takes := func(perRequest time.Duration, nodes ...uint64) {
			for _, id := range nodes {
				c.hdd(id).trouble.set(func(t *trouble) { t.times.perRequest = perRequest })
			}
		}
		longest, stop := c.reader(1)
		takes(400*time.Millisecond, 1)
		time.Sleep(30 * time.Second)
		longest()
		time.Sleep(2 * time.Minute)
		if took := longest(); took > 100*time.Millisecond || c.Primary(c.bulk) == 1 || c.Primary(c.fast) != 1 {
			t.Errorf("a read takes %s, and the primaries are on nodes %d and %d", took, c.Primary(c.bulk), c.Primary(c.fast))
		}
		c.mustReport(2, replica.Warning, "disk-slow", "the disk of pool hdd on node1 takes")
		takes(seekTime, 1)
		c.awaitProblems()
		stop()

		takes(150*time.Millisecond, 1, 2, 3)
		writers := c.startGuests(c.bulk, c.create(c.bulk, "steady"), blockBytes, 10*time.Millisecond, 1)
		defer writers.stop()
		for range 60 {
			if time.Sleep(time.Second); slices.Contains(c.problems(2), "disk-slow") {
				t.Fatalf("with equal disks: %+v", c.status(2).Health)
			}
		}
	})
}

// Goal: the same for a data disk whose log is elsewhere.
func TestSlowDisk_DataDisk(t *testing.T) {
	t.Parallel()
	withBadDisks(t, 3, func(t *testing.T, b *badDisks) {
		stop := b.lookAfterDisk(1)
		b.nodes[0].trouble.set(func(t *trouble) {
			t.observe = func(op, name string) {
				if op == "read" && !strings.HasPrefix(name, "log/") {
					time.Sleep(400 * time.Millisecond)
				}
			}
		})
		time.Sleep(20 * time.Second)
		b.mustReport(2, replica.Warning, "disk-slow", "the disk of pool default on node1 takes 400ms")
		began := time.Now()
		if b.expect(1); time.Since(began) > time.Second || stop() > 0 {
			t.Errorf("the reads took %s", time.Since(began))
		}
	})
}

// Goal: ok-to-stop notices a disk that has died while it was idle, and waits for one that only sleeps.
func TestSlowDisk_IdleAndDead(t *testing.T) {
	t.Parallel()
	for fault, want := range map[string]string{"sleeps": "", "hangs": "does not answer", "fails": "has failed"} {
		t.Run(fault, func(t *testing.T) {
			withHardDisks(t, 3, func(t *testing.T, c *poolCase) {
				revived := make(chan struct{})
				defer close(revived)
				c.hdd(3).OnOp(func(op, name string, off, n int64) error {
					switch { // the kernel answers the others from its caches
					case op != "writesync" || fault == "sleeps":
						return c.hdd(3).trouble.hook(op, name, off, n)
					case fault == "hangs":
						<-revived
					}
					return syscall.EIO
				})
				c.hdd(3).trouble.set(func(t *trouble) { t.times.asleep = true })
				time.Sleep(time.Minute)
				c.awaitProblems()
				if got := c.blockers(1, 2); !strings.Contains(got, want) || (got == "") != (want == "") {
					t.Errorf("the blockers are %q, want %q", got, want)
				}
			})
		})
	}
}

// Goal: a node notices a copy that is mounted over its data directory or its log, and does not use it. It continues
// with its own disk once the copy is unmounted.
func TestDataDisk_CopyMountedOver(t *testing.T) {
	t.Parallel()
	for _, onlyLog := range []bool{false, true} {
		t.Run(fmt.Sprint("only the log: ", onlyLog), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newDisklessCase(t, 3, 3)
				stop, unmount := c.lookAfterDisk(1), c.mountCopy(1, onlyLog)
				c.put(1, "second")
				time.Sleep(5 * time.Minute)
				c.mustReport(2, replica.Warning, "node-diskless", "a copy was mounted over")
				c.expect(1, "second")
				unmount()
				if c.awaitOK(2); stop() != 1 {
					t.Error("the disk was not given up exactly once")
				}
				c.equalDigests(c.vol)
			})
		})
	}
}

// Goal: a data disk that stalls again and again is taken back at once the first time, and then ever later, unless
// a volume needs it.
func TestDataDisk_RetriesBackOff(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDisklessCase(t, 4, 3)
		defer c.lookAfterDisk(1)()
		isDiskless := func() bool { n := c.Node(1); return n == nil || n.Diskless() != "" }
		for i, want := range []time.Duration{0, time.Minute, 2 * time.Minute, 0} {
			if i == 3 {
				v, err := c.Node(1).CreateVolume(t.Context(), "single", 1)
				if c.must(err); v.Replicas[0].Node != "node1" {
					c.must(c.Node(1).MoveVolume(t.Context(), "single", v.Replicas[0].Node, "node1"))
					time.Sleep(20 * time.Second)
				}
			}
			c.nodes[0].disk.Stall()
			c.wait("a diskless node", func() bool { return c.Node(1) != nil && isDiskless() })
			began := time.Now()
			c.nodes[0].disk.Resume()
			for isDiskless() {
				time.Sleep(100 * time.Millisecond)
			}
			if took := time.Since(began); took < want-time.Second || took > want+8*time.Second {
				t.Errorf("after stall %d, the disk is back in %s", i+1, took)
			}
			c.put(1, "back")
		}
	})
}

// Goal: the only node that reaches both others still hands over while its disk hangs, and does not get the primary
// back until the disk answers again.
func TestSlowDisk_HangsBesideCutLink(t *testing.T) {
	t.Parallel()
	withHardDisks(t, 3, func(t *testing.T, c *poolCase) {
		defer c.Net.repair(2)
		c.Net.Cut(2, 3)
		c.Net.Cut(3, 2)
		longest, stop := c.reader(1)
		defer stop()
		time.Sleep(3 * time.Second)
		c.hdd(1).Stall()
		time.Sleep(mostStallWait + 5*time.Second)
		before := c.bulkStatus(1)
		longest()
		time.Sleep(20 * time.Second)
		if took, now := longest(), c.bulkStatus(1); took > time.Second || now.Primary == "node1" || now.Term != before.Term {
			t.Errorf("a read takes %s, and %s leads in term %d, after term %d", took, now.Primary, now.Term, before.Term)
		}
		c.hdd(1).Resume()
		c.wait("the primary's return", func() bool { return c.Primary(c.bulk) == 1 })
	})
}
