package protect

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/store"
	"trinas/replica"
	"trinas/replica/volume"
	"trinas/test/seeds"
)

// spreadConf has its data disk first, and both disks have one name, as Proxmox numbers them by storage.
const spreadConf = `boot: order=ide2;virtio0
name: files
scsi1: bulk:100/vm-100-disk-0.raw
virtio0: fast:100/vm-100-disk-0.raw
`

// newSpreadSite has the guest 100 with the text "system" in vms, and "data" in bulk.
func newSpreadSite(t *testing.T, seed uint64) (s, bulk *site) {
	s = newSite(t, seed, true)
	bulk = s.addBulk()
	s.write(diskPath(100, 0), "system")
	bulk.write(diskPath(100, 0), "data")
	s.writeProxmox(confFile, spreadConf)
	return s, bulk
}

// snapshots returns those of the site's volume that are parts of points.
func (s *site) snapshots() []store.Snapshot {
	s.t.Helper()
	v, _ := s.service(1).client.ByID(s.vol)
	list, err := v.Snapshots(s.t.Context(), replica.PointPrefix)
	s.must(err)
	return list
}

// restoreAndWrite also does the command's part.
func (s *site) restoreAndWrite(req control.RestoreRequest) control.Restored {
	s.t.Helper()
	done := s.restore(req)
	s.writeProxmox(vmFile(done.Config.VMID), string(done.Config.Text))
	return done
}

// Goal: a guest in two volumes gets one series of points, which restore, copy and undo both its disks.
func TestSpread_PointsAndRestore(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, bulk := newSpreadSite(t, 7510)
		bulk.protect(control.ProtectRequest{Keep: "last=5", EverySec: 60})
		s.protect(control.ProtectRequest{Keep: "last=2", EverySec: 120})
		time.Sleep(7 * time.Minute)
		g := s.guest("100")
		if g.PointCount != 2 || g.Schedule.EverySec != 120 || !slices.Equal(g.Volumes, []string{"vms", "bulk"}) || bulk.guest("100").Guest != "" ||
			len(bulk.snapshots()) != 2 {
			t.Fatalf("the guest does not follow the volume of its system disk alone: %+v", g)
		}
		s.expectTroubled("guest-unprotected")
		bulk.protect(control.ProtectRequest{Guest: "100", Off: true})
		time.Sleep(10 * time.Second)
		s.write(diskPath(100, 0), "broken system")
		bulk.write(diskPath(100, 0), "broken data")
		time.Sleep(5 * time.Minute)

		found, err := s.service(1).FindPoint(t.Context(), control.RestoreRequest{Guest: "100", Volume: "bulk"})
		if s.must(err); len(found.Disks) != 2 || found.Disks[0].Volume == found.Disks[1].Volume || len(found.Absent) > 0 {
			t.Errorf("%+v", found)
		}
		s.expectConfig(s.restore(control.RestoreRequest{Guest: "100", As: "900"}), edited(spreadConf, "name: ", "name: copy-of-", "100/vm-100", "900/vm-900"))
		s.expect(diskPath(900, 0), "system")
		bulk.expect(diskPath(900, 0), "data")

		s.must(s.Node(2).Activate(t.Context(), "bulk", diskPath(100, 0)))
		s.refused(control.RestoreRequest{Guest: "100"}, "active on node2")
		s.must(s.Node(2).Deactivate(t.Context(), "bulk", diskPath(100, 0)))
		done := s.restore(control.RestoreRequest{Guest: "100"})
		s.expect(diskPath(100, 0), "system")
		bulk.expect(diskPath(100, 0), "data")
		s.restore(control.RestoreRequest{Guest: "100", From: done.Undo})
		s.expect(diskPath(100, 0), "broken system")
		bulk.expect(diskPath(100, 0), "broken data")

		deleted, err := s.service(1).DeletePoints(t.Context(), "", "100", "")
		if s.must(err); deleted.Points != 4 || len(s.snapshots())+len(bulk.snapshots()) > 0 {
			t.Errorf("deleting all points gives %+v", deleted)
		}
	})
}

// Goal: a point that loses its part in one volume is gone at once, and its other parts follow. So do snapshots
// whose point was never completed.
func TestSpread_WholeOrNotAtAll(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, bulk := newSpreadSite(t, 7511)
		var ids []string
		for range 3 {
			p, err := s.service(2).CreatePoint(t.Context(), control.CreatePointRequest{Guest: "100"})
			s.must(err)
			ids = append(ids, p.ID)
		}
		homes := store.VolumesOf(slices.Concat(s.snapshots(), bulk.snapshots()))
		s.must(store.DeleteSnapshots(t.Context(), s.snapshots()[2])) // as a full volume does
		for _, v := range homes {
			s.must(v.Remove(t.Context(), recordOf(ids[1]))) // as after a crash before the last step
		}
		if done := s.restore(control.RestoreRequest{Guest: "100", DryRun: true}); done.From != ids[0] {
			t.Errorf("a restore would use %s, want %s", done.From, ids[0])
		}
		time.Sleep(remainsTime + 2*idleRoundEvery)
		for _, left := range [][]store.Snapshot{s.snapshots(), bulk.snapshots()} {
			if len(left) != 1 || left[0].Name != ids[0] {
				t.Errorf("the snapshots are %+v", left)
			}
		}
	})
}

// Goal: the points from before a move stay usable, and give way to newer ones by the usual rules.
func TestSpread_DiskMoves(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, 7512, true)
		bulk := s.addBulk()
		s.create(100, "before")
		for _, v := range []*site{s, bulk} {
			v.protect(control.ProtectRequest{Keep: "last=4", EverySec: 60})
		}
		time.Sleep(30 * time.Second)
		bulk.write(diskPath(100, 0), "after")
		s.configure(100, "before", "bulk", "")
		s.free(diskPath(100, 0))
		time.Sleep(100 * time.Second)
		g := bulk.guest("100")
		if len(g.Points) != 3 || g.Points[0].Volumes != "vms" || g.Points[2].Volumes != "bulk" || s.guest("100").Guest != "" {
			t.Fatalf("%+v", g)
		}
		s.expectTroubled("guest-unprotected")
		done := s.restore(control.RestoreRequest{Guest: "100", From: g.Points[0].ID, As: "900"})
		if s.expect(diskPath(900, 0), "before"); !strings.Contains(string(done.Config.Text), "scsi0: fast:900/") {
			t.Errorf("the configuration is\n%s", done.Config.Text)
		}
		s.free(diskPath(900, 0))
		time.Sleep(3 * time.Minute)
		if left := slices.DeleteFunc(s.snapshots(), func(p store.Snapshot) bool { return GuestOf(string(p.Path)) != "100" }); len(left) > 0 || bulk.guest("100").PointCount != 4 {
			t.Errorf("the old volume still has %+v", left)
		}
	})
}

// Goal: a tag leaves a disk out on any storage. backup=0 keeps the meaning that it had in release 0.5.0.
func TestSpread_ExcludedDisks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, _ := newSpreadSite(t, 7513)
		s.write(diskPath(100, 1), "scratch")
		const system = "scsi0: fast:100/vm-100-disk-0.raw\n"
		for _, c := range []struct {
			more, leftOut string
			disks         int
		}{
			{"scsi1: bulk:100/vm-100-disk-0.raw,replicate=0\n", "", 2},
			{"scsi1: bulk:100/vm-100-disk-0.raw,backup=0\n", "scsi1", 1},
			{"scsi1: fast:100/vm-100-disk-1.raw,backup=0\n", "", 2},
			{"scsi1: fast:100/vm-100-disk-1.raw\ntags: db;Trinas-Exclude-scsi1\n", "scsi1", 1},
			{"scsi1: local-lvm:vm-100-disk-1\ntags: trinas-exclude-scsi1\n", "scsi1", 1},
			{"scsi1: local-lvm:vm-100-disk-1\ntags: trinas-exclude-scsi10\n", "", 0},
		} {
			s.writeProxmox(confFile, system+c.more)
			p, err := s.service(1).CreatePoint(t.Context(), control.CreatePointRequest{Guest: "100"})
			if p.Disks != c.disks || strings.Join(p.LeftOut, "") != c.leftOut || c.disks == 0 && !strings.Contains(err.Error(), "the tag trinas-exclude-scsi1") {
				t.Errorf("%q: %+v, %v", c.more, p, err)
			}
		}
	})
}

// Goal: a volume that is down costs only its own guests their new points, and nobody an old one.
func TestSpread_VolumeDown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, 7515, true)
		v, err := s.Node(1).CreateVolume(t.Context(), "bulk", 1)
		s.must(err)
		bulk := &site{Cluster: s.Cluster, t: t, name: "bulk", vol: v.ID, first: s}
		s.writeProxmox("storage.cfg", "trinas: fast\n\ttrinas-volume vms\n\ntrinas: bulk\n")
		time.Sleep(5 * time.Second)
		s.write(diskPath(100, 0), "root")
		bulk.write(diskPath(100, 0), "data")
		s.writeProxmox("nodes/node1/lxc/100.conf", "mp0: bulk:100/vm-100-disk-0.raw,mp=/srv\nrootfs: fast:100/vm-100-disk-0.raw\n")
		s.create(101, "shop")
		s.protect(control.ProtectRequest{Keep: "last=30", EverySec: 120})
		time.Sleep(time.Minute)
		first, down := s.guest("100").Points[0], s.Primary(bulk.vol)
		s.Crash(down)
		s.stops[down-1]()
		time.Sleep(remainsTime + 2*time.Minute)
		primary := s.service(s.Primary(s.vol))
		p, err := primary.Protection(t.Context(), "vms", "", false)
		s.must(err)
		if g := p.Volumes[0].Guests; g[0].PointCount != 1 || !strings.Contains(g[0].Unprotected, "volume bulk") || g[1].PointCount < 4 {
			t.Errorf("%+v", g)
		}
		if _, err := primary.Restore(t.Context(), control.RestoreRequest{Guest: "100", Volume: "vms"}); err == nil || !strings.Contains(err.Error(), "volume bulk") {
			t.Errorf("a restore returns %v", err)
		}
		s.Start(down)
		s.startService(down)
		time.Sleep(2 * time.Minute)
		s.restore(control.RestoreRequest{Guest: "100", From: first.ID, As: "900"})
		if bulk.expect(diskPath(900, 0), "data"); s.guest("100").PointCount < 2 {
			t.Errorf("%+v", s.guest("100"))
		}
	})
}

// Goal: a volume that is deleted while a point is taken fails that point, and does not crash the agent.
func TestSpread_VolumeDeleted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, bulk := newSpreadSite(t, 7516)
		service := s.service(1)
		g := must(presentGuest(t.Context(), must(service.readInventory("100")), nil))
		s.must(s.Node(1).DeleteVolume(t.Context(), bulk.name))
		if err := service.checkCapacity(t.Context(), g); err == nil {
			t.Error("the deleted volume has room for a point")
		}
		if _, err := service.volumeOf(Disk{Volume: bulk.vol}).Find(t.Context(), diskPath(100, 0)); err == nil {
			t.Error("the deleted volume answers")
		}
	})
}

// Goal: volumes on a frozen node delay the scheduler's check by one wait, however many they are.
func TestSpread_FrozenVolumesShareOneWait(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, 7516, true)
		var frozen uint64
		for i := range 6 {
			name := fmt.Sprint("bulk", i)
			v, err := s.Node(1).CreateVolume(t.Context(), name, 1)
			s.must(err)
			s.must(s.Node(1).SetTrash(t.Context(), name, day))
			time.Sleep(5 * time.Second)
			frozen = s.Primary(v.ID) // each node gets two of them
		}
		s.create(100, "shop")
		s.Pause(frozen)
		defer s.Resume(frozen)
		time.Sleep(10 * time.Second)

		began := time.Now()
		times := s.service(s.Primary(s.vol)).readDirectoryTimes(t.Context(), nil)
		if took := time.Since(began); took.Truncate(time.Second) != store.OtherWait || times[s.vol]["100"] == 0 {
			t.Errorf("after %s, the times are %v", took, times)
		}
	})
}

// Goal: a manual point needs no schedule, is not pushed out by one, and expires when it has said.
func TestPoints_Manual(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, 7514, true)
		s.create(100, "shop")
		create := func(guest string) (control.CreatedPoint, error) {
			return s.service(2).CreatePoint(t.Context(), control.CreatePointRequest{Guest: guest})
		}
		if _, err := create("101"); err == nil || !strings.Contains(err.Error(), "does not exist") {
			t.Errorf("a guest that does not exist: %v", err)
		}
		first, err := create("100")
		if s.must(err); time.Until(first.Expires).Round(time.Minute) != 7*day {
			t.Errorf("%+v", first)
		}
		for i := 2; i <= maxManual+1; i++ {
			if _, err := create("100"); (err != nil) != (i > maxManual) {
				t.Errorf("point %d: %v", i, err)
			}
		}
		s.protect(control.ProtectRequest{Keep: "last=1", EverySec: 60})
		time.Sleep(3 * time.Minute)
		if g := s.guest("100"); g.PointCount != maxManual+1 || !g.Points[0].Manual || g.Points[0].Expires.Sub(first.Expires).Abs() > time.Second {
			t.Fatalf("%+v", g)
		}
		for _, left := range []int{maxManual + 1, 1} {
			if s.letDaysPass(); s.guest("100").PointCount != left {
				t.Errorf("want %d points: %+v", left, s.guest("100"))
			}
		}
	})
}

// Goal: every listed point of a guest in two volumes shows one moment, and no other snapshots stay behind.
// Method: the guest counts up on one disk after the other, without a break around each point. A primary
// crashes or is cut off within milliseconds of that point's start.
func TestSpreadPoints_UnderFaults(t *testing.T) {
	t.Parallel()
	seeds.Each(t, 1, 2, func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			s, bulk := newSpreadSite(t, seed)
			rng, count := rand.New(rand.NewPCG(seed, 75)), 0
			disks := []volume.Attr{s.write(diskPath(100, 0), "0"), bulk.write(diskPath(100, 0), "0")}
			for range 14 {
				ctx, stop := context.WithTimeout(t.Context(), 300*time.Millisecond)
				var running sync.WaitGroup
				running.Go(func() {
					for ctx.Err() == nil {
						count++
						for i, v := range []*site{s, bulk} {
							v.do(volume.Op{Kind: volume.Write, File: disks[i].File, Gen: disks[i].Gen, Data: block(strconv.Itoa(count))})
						}
						time.Sleep(200 * time.Microsecond)
					}
				})
				creator := s.service(1 + rng.Uint64N(3))
				running.Go(func() { _, _ = creator.CreatePoint(t.Context(), control.CreatePointRequest{Guest: "100"}) })
				time.Sleep(time.Duration(rng.IntN(20000)) * time.Microsecond)
				s.interrupt(s.Primary([]volume.ID{s.vol, bulk.vol}[rng.IntN(2)]), rng.IntN(2) == 0, 3*time.Second)
				running.Wait()
				stop()
				time.Sleep(35 * time.Second)
				s.checkMoments(bulk)
			}
			time.Sleep(remainsTime + 2*idleRoundEvery)
			if left := slices.Concat(s.snapshots(), bulk.snapshots()); len(left) > 0 {
				t.Errorf("these snapshots are left: %+v", left)
			}
		})
	})
}

// checkMoments checks the counters in the points of guest 100, and deletes the points.
func (s *site) checkMoments(bulk *site) {
	for _, p := range slices.Concat(s.guest("100").Points, bulk.guest("100").Points) {
		found, err := s.service(1).FindPoint(s.t.Context(), control.RestoreRequest{Guest: "100", From: p.ID})
		s.must(err)
		counts := map[string]int{}
		for _, d := range found.Disks {
			in := map[string]*site{"vms": s, "bulk": bulk}[d.Volume]
			data := in.do(volume.Op{Kind: volume.ReadSnapshot, File: d.File, Gen: d.Gen, Name: d.Snapshot, Count: 4096}).Data
			counts[d.Volume] = number(strings.TrimRight(string(data), "\x00"))
		}
		if ahead := counts["vms"] - counts["bulk"]; len(counts) != 2 || ahead < 0 || ahead > 1 {
			s.t.Errorf("%s has the counters %v", p.ID, counts)
		}
		_, err = s.service(1).DeletePoints(s.t.Context(), "", "100", p.ID)
		s.must(err)
	}
}
