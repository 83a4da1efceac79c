package sim

import (
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

func (g guestDir) point(file, name string) {
	f := g.change(volume.Op{Kind: volume.Lookup, Name: file})
	g.change(volume.Op{Kind: volume.Snapshot, Name: name, Files: []volume.FileRef{{File: f.File, Gen: f.Gen}}})
}

func (g guestDir) expectWrite(file string, size int, want volume.Errno) {
	g.t.Helper()
	if errno := g.write(file, size); errno != want {
		g.t.Errorf("writing %s: errno %d, want %d", file, errno, want)
	}
}

// Goal: a nearly full volume only warns. A full one deletes only the points that free space, even if they do so
// only together. Health names them, also after the loss of the primary.
func TestLastResort_OnlyWhatFreesSpace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 8901, 3, largeEntries)
		g := c.guestDir("v")
		c.must(c.setQuota(1, 32*mib, false))
		g.write("idle.raw", 4*mib)
		g.point("idle.raw", "point=100-a")
		g.write("busy.raw", 8*mib)
		g.point("busy.raw", "point=101-a")
		g.point("busy.raw", "point=101-b")
		g.write("busy.raw", 8*mib)
		g.write("a", 9*mib)
		time.Sleep(time.Minute)
		g.expect("idle.raw point=100-a", "busy.raw point=101-a", "busy.raw point=101-b")
		c.mustReport(2, replica.Warning, "volume-near-quota", "")
		if c.Node(c.Primary(g.vol)).RefusesPoints(g.vol) {
			t.Error("a volume with free space refuses points")
		}

		g.expectWrite("b", 6*mib, volume.OK)
		began := time.Now()
		if g.expectWrite("c", 8*mib, volume.ENOSPC); time.Since(began) > 5*time.Second {
			t.Errorf("a write has waited for %s, although no deletion could help", time.Since(began))
		}
		g.change(volume.Op{Kind: volume.Remove, Name: "c"})
		time.Sleep(time.Minute)
		g.expect("idle.raw point=100-a")
		primary := c.Primary(g.vol)
		c.Crash(primary)
		time.Sleep(time.Minute)
		c.mustReport(primary%3+1, replica.Warning, "space-released", ": 2 restore points, dated")
		c.mustReport(primary%3+1, replica.Warning, "space-released", "guests: 101")
	})
}

// Goal: another program that fills the disks costs the trash only if it stays, and a guest needs the space.
func TestLastResort_OtherProgram(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 8902, 3, largeEntries, func(o *replica.Options) { o.LogBytes, o.ReserveBytes = 16*mib, 8*mib })
		g := c.guestDir("v")
		g.trashed("0.raw", 12*mib)
		g.trashed("1.raw", 12*mib)
		fill := func() {
			time.Sleep(time.Minute)
			for id := range uint64(3) {
				c.LimitFreeSpace(id+1, 7*mib)
			}
			time.Sleep(time.Second)
		}
		fill()
		time.AfterFunc(12*time.Second, func() { c.SetDisksFull(false) })
		g.expectWrite("a", mib, volume.OK)
		fill()
		time.Sleep(2 * time.Minute)
		g.expect("0.raw trash", "1.raw trash")
		g.expectWrite("b", mib, volume.OK)
		g.expect("1.raw trash")
	})
}

// Goal: a point with a part in a volume that keeps its points stays in the other volumes too.
func TestLastResort_PauseCoversAllVolumes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 8903, 3, largeEntries)
		g, system := c.guestDir("v"), c.guestDir("system")
		c.must(c.setQuota(1, 22*mib, false))
		c.must(c.Node(1).ChangeSetting(t.Context(), "system", replica.WhenFullSetting, replica.KeepPoints))
		system.write("100", blockBytes)
		system.point("100", "point=100-a-2v")
		for _, guest := range []string{"100", "101"} {
			g.write(guest, 4*mib)
			g.point(guest, "point="+guest+"-a-2v")
			g.write(guest, 4*mib)
		}
		g.expectWrite("a", 12*mib, volume.ENOSPC)
		g.expect("100 point=100-a-2v")

		c.must(c.Node(1).ChangeSetting(t.Context(), "system", replica.WhenFullSetting, ""))
		time.Sleep(5 * time.Second)
		g.expectWrite("a", 12*mib, volume.OK)
		g.expect()
	})
}

// Goal: during an upgrade, the trash gives way for a full secondary that frees no space for itself.
func TestLastResort_OlderSecondary(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		// The secondary's own reserve is smaller, so it sees no shortage.
		reserves := []uint64{32 * mib, 8 * mib, 8 * mib}
		c := New(t, 10101, 2, largeEntries, func(o *replica.Options) { o.LogBytes, o.ReserveBytes, reserves = 16*mib, reserves[0], reserves[1:] })
		c.addWitness(0)
		c.Net.lacksCallsOf080.Store(true)
		g := c.guestDir("v")
		g.trashed("0.raw", 16*mib)
		g.trashed("1.raw", 16*mib)
		c.must(c.Node(1).ChoosePrimary(t.Context(), "v", "node1"))
		c.LimitFreeSpace(2, 36*mib)
		time.Sleep(time.Minute)
		g.expectWrite("a", 12*mib, volume.OK)
		g.expect("1.raw trash")
	})
}

// Goal: the space that a local merge has left to the next checkpoint returns at once when the pool needs it.
// Method: another program takes all free space after the merge, an hour before that checkpoint is due.
func TestLastResort_MergeAwaitsCheckpoint(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const reserve = 64 * mib
		c := New(t, 10601, 3, largeEntries, func(o *replica.Options) {
			o.ReserveBytes, o.CheckpointInterval, o.SegmentBytes = reserve, time.Hour, 32*mib // the log needs no checkpoint
		})
		g := c.guestDir("v")
		c.gather()
		g.write("disk.raw", 16*mib)
		g.point("disk.raw", "before")
		g.write("disk.raw", 16*mib)
		c.must(c.Node(1).DeleteSnapshot(t.Context(), "v", "before", []string{"images/100/disk.raw"}))
		time.Sleep(10 * time.Second)
		for _, id := range nodesUpTo(3) {
			c.LimitFreeSpace(id, reserve-mib)
		}
		time.Sleep(2 * time.Second)
		g.expectWrite("next.raw", 4*mib, volume.OK)
	})
}
