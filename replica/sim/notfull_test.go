package sim

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/volume"
)

// This file tests the faults that must not be taken for a volume that is short of space.

// Goal: a disk that fails does not look like a full one, in the seconds before its node gives it up.
// Guests would be paused by ENOSPC, and the trash would be deleted to free space.
func TestNotFull_FailingDisk(t *testing.T) {
	t.Parallel()
	for i := range 8 {
		dataNodes, failing, writing := 2+i&1, uint64(1+i>>1&1), i&4 != 0
		t.Run(fmt.Sprintf("%d data nodes, disk %d fails, writing %t", dataNodes, failing, writing), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := New(t, uint64(i), dataNodes, largeEntries)
				if dataNodes == 2 {
					c.addWitness(time.Millisecond)
				}
				g := c.guestDir("v")
				g.trashed("old.raw", blockBytes)
				image := g.change(volume.Op{Kind: volume.Create, Name: "new.raw"})
				c.Transfer(g.vol, 1)
				var failure sync.WaitGroup
				failure.Go(func() { c.FailDisk(failing, false) })
				if time.Sleep(300 * time.Millisecond); writing {
					if res, err := c.Do(3-failing, g.vol, writeOp(image, 0, []byte("a new block")), mostDisklessWait); err != nil || res.Err != volume.OK {
						t.Errorf("a write that needs space: errno %d, %v", res.Err, err)
					}
				}
				failure.Wait()
				time.Sleep(mostDisklessWait)
				g.expect("old.raw trash")
			})
		})
	}
}

// Goal: full log devices stop writes, but cost neither the trash nor restore points, because deleting
// those frees nothing there.
func TestNotFull_LogDevices(t *testing.T) {
	t.Parallel()
	for _, dataNodes := range []int{2, 3} {
		t.Run(fmt.Sprint(dataNodes, " data nodes"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := New(t, 342, dataNodes, largeEntries)
				if dataNodes == 2 {
					c.addWitness(time.Millisecond)
				}
				g := c.guestDir("v")
				g.trashed("old.raw", blockBytes)
				image := g.change(volume.Op{Kind: volume.Create, Name: "new.raw"})
				g.change(volume.Op{Kind: volume.Snapshot, Name: "point=1", Files: []volume.FileRef{{File: image.File, Gen: image.Gen}}})
				full := []uint64{2, 3}[:dataNodes-1]
				c.SetLogsFull(true, full...)
				time.Sleep(time.Minute)
				if res, err := c.Do(1, g.vol, writeOp(image, 0, []byte("a new block")), time.Minute); err != nil || res.Err != volume.ENOSPC {
					t.Errorf("a write with full log devices: errno %d, %v", res.Err, err)
				}
				c.SetLogsFull(false, full...)
				time.Sleep(time.Minute)
				if errno := g.write("new.raw", blockBytes); errno != volume.OK {
					t.Errorf("a write with free space again: errno %d", errno)
				}
				g.expect("old.raw trash", "new.raw point=1")
			})
		})
	}
}
