package sim

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/internal/datahash"
	"trinas/replica/volume"
)

// diverge gives a block of a stopped node other bytes with a valid XXH3, as a flipped bit in memory would.
func (c *Cluster) diverge(fsys disk.FS, object, sums string, number int64) {
	write := func(name string, off int64, b []byte) {
		file, err := fsys.Open(name, disk.ReadWrite)
		c.must(err)
		_, err = file.WriteAt(b, off)
		c.must(errors.Join(err, file.Sync(), file.Close()))
	}
	block := bytes.Repeat([]byte("diverged"), blockBytes/8)
	write(object, number*blockBytes, block)
	write(sums, number*4, binary.LittleEndian.AppendUint32(nil, uint32(datahash.XXH3(block))))
}

// keepWriting overwrites the first sector of a block through node 1, until stop is called.
func (c *Cluster) keepWriting(vol volume.ID, f volume.Attr, number uint64, pause time.Duration) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var guest sync.WaitGroup
	guest.Go(func() {
		for n := 0; sleep(ctx, pause) == nil; n++ {
			_, _ = c.Do(1, vol, writeOp(f, number*blockBytes, pattern(n)[:512]), time.Second) // only the load matters
		}
	})
	return func() { cancel(); guest.Wait() }
}

// Goal: a block that differs with a valid checksum is repaired although a guest keeps writing to its extent,
// or to a part of the block itself.
func TestVerify_BusyExtent(t *testing.T) {
	t.Parallel()
	for name, written := range map[string]uint64{"another block": 16, "the same block": 0} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := New(t, 96, 3, summed, func(o *replica.Options) { o.VerifyBytesPerSecond = mib })
				vol := c.Volume("v")
				f := c.create(vol, "f")
				c.gather() // for XXH3
				time.Sleep(3 * time.Second)
				c.writeSlots(1, vol, f, 32, 0)
				c.Transfer(vol, 1)
				time.Sleep(3 * time.Second)
				c.Crash(3)
				fsys, object, sums := c.objectPaths(3, vol, f)
				c.diverge(fsys, object, sums, 0)
				c.Start(3)
				c.awaitUpToDate(vol)

				stop := c.keepWriting(vol, f, written, 5*time.Millisecond)
				st := c.verify(1, vol, true)
				stop()
				if len(st.Findings) != 1 || st.Damaged() != 0 || fmt.Sprint(st.Findings[0].Nodes) != "[node3]" {
					t.Errorf("%+v", st)
				}
				c.sameEverywhere(vol)
			})
		})
	}
}

// Goal: a guest that writes to all extents all the time does not wait for a verification's reads.
func TestHardware_VerifyBusyExtents(t *testing.T) {
	onHardDisks(t, func(t *testing.T, r *hardDiskRun) {
		const busyMiB = 4
		time.Sleep(3 * time.Second) // for XXH3
		r.fill(r.image, busyMiB)
		r.settle()
		var longest time.Duration
		last := time.Now()
		write := func(random *rand.Rand) volume.Op {
			longest, last = max(longest, time.Since(last)), time.Now()
			return writeOp(r.image, random.Uint64N(busyMiB)*mib, pattern(random.IntN(100))[:blockBytes])
		}
		r.latencyDuring(write, 100*time.Microsecond, func() {
			for range 3 {
				r.timeVerification()
			}
		})
		t.Logf("model: writes to the extents that are being verified are at most %v apart", longest)
		if longest > 4*time.Millisecond {
			t.Error("expected no more than the time of three log writes")
		}
	})
}

// Goal: a verification ends although snapshots add layers faster than it reads them, also under a new primary,
// and after a power cut. It still covers the newest file that it began with.
func TestVerify_EndsBesideSnapshots(t *testing.T) {
	withSlowVerification(t, 0, func(t *testing.T, c *Cluster, vol volume.ID, f volume.Attr) {
		newest := c.create(vol, "newest")
		c.writeSlots(1, vol, newest, 16, 0)
		time.Sleep(5 * time.Second) // no replay repairs the test's damage
		c.damage(3, vol, newest, 10, "damage")
		c.must(c.objectFile(3, vol, newest).Sync()) // or the power cut would undo it
		c.must(c.Node(1).Verify(t.Context(), "v", replica.VerifyRequest{Repair: true}))

		// It begins with 21 MiB, and reads 1 MiB/s. The new layers get 2 MiB/s.
		for n := 0; c.verifyStatus(vol).Ended == nil; n++ {
			switch n {
			case 15:
				c.Transfer(vol, 2)
			case 18:
				for _, id := range nodesUpTo(3) {
					c.Crash(id)
				}
				for _, id := range nodesUpTo(3) {
					c.Start(id)
				}
			case 40:
				t.Fatalf("it has not ended after %d snapshots: %+v", n, c.verifyStatus(vol))
			}
			c.must(c.Node(1).TakeSnapshot(t.Context(), "v", fmt.Sprint("s", n), []string{"f"}))
			c.writeSlots(1, vol, f, 32, n)
			time.Sleep(time.Second)
		}
		if st := c.verifyStatus(vol); len(st.Findings) != 1 || st.Damaged() != 0 || st.Verified == nil || st.UncomparedBytes != 0 {
			t.Errorf("%+v", st)
		}
	})
}
