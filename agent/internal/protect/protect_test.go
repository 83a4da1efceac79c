package protect

import (
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/store"
	"trinas/replica/volume"
	"trinas/test/seeds"
)

const (
	confFile = "nodes/node1/qemu-server/100.conf"
	conf     = `#the shop%0A
name: shop
onboot: 1
net0: virtio=BC:24:11:00:00:01,bridge=vmbr0
ide2: fast:iso/debian.iso,media=cdrom
scsi0: fast:100/vm-100-disk-0.raw,size=1G
scsi1: fast:100/vm-100-disk-1.raw,size=1G
scsi2: local-lvm:vm-100-disk-9,backup=0
vmgenid: old
`
	snapshotSection = "\n[before]\nname: earlier\nscsi0: fast:100/vm-100-disk-0.raw,size=1G\n"
)

func (s *site) expectConfig(done control.Restored, want string) {
	s.t.Helper()
	if done.Config == nil {
		s.t.Fatalf("no configuration: %+v", done)
	}
	got := regexp.MustCompile(`vmgenid: [0-9a-f-]{36}`).ReplaceAllString(string(done.Config.Text), "vmgenid: new")
	got = regexp.MustCompile(`=02(:[0-9A-F]{2}){5}`).ReplaceAllString(got, "=new")
	if got != want {
		s.t.Errorf("the configuration is\n%s\nwant\n%s", got, want)
	}
}

func (s *site) refused(req control.RestoreRequest, words string) {
	s.t.Helper()
	if _, err := s.service(3).Restore(s.t.Context(), req); err == nil || !strings.Contains(err.Error(), words) {
		s.t.Errorf("%+v: %v, want %q", req, err, words)
	}
}

func edited(text string, pairs ...string) string { return strings.NewReplacer(pairs...).Replace(text) }

// Goal: a guest that only migrates keeps its one saved configuration.
func TestRecords_Migration(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, 3812, true)
		s.create(100, "shop")
		time.Sleep(time.Minute)
		text, err := os.ReadFile(filepath.Join(string(s.proxmox), confFile))
		s.must(errors.Join(err, os.Remove(filepath.Join(string(s.proxmox), confFile))))
		s.writeProxmox(edited(confFile, "node1", "node2"), string(text))
		time.Sleep(time.Minute)
		records, err := s.service(1).client.Volumes()[0].List(t.Context(), recordDir)
		if s.must(err); len(records) != 1 {
			t.Errorf("the guest has %d records", len(records))
		}
	})
}

// Goal: a destroyed guest comes back with the disks and the configuration that it had last, also if
// that was changed a moment before. So does one that a backup has overwritten, which can be undone.
func TestRestore_FromTrash(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, 3811, true)
		s.write(diskPath(100, 0), "system")
		s.write(diskPath(100, 1), "data")
		s.writeProxmox(confFile, edited(conf, "shop\n", "draft\n"))
		s.writeProxmox("firewall/100.fw", "[OPTIONS]\nenable: 1\n")
		time.Sleep(time.Minute)
		s.writeProxmox(confFile, edited(conf, "\n", "\r\n")+"parent: before\n"+snapshotSection)
		s.free(diskPath(100, 0))
		time.Sleep(time.Minute) // the primary sees the guest without its first disk
		s.free(diskPath(100, 1))
		s.must(os.Remove(filepath.Join(string(s.proxmox), confFile)))
		if !testing.Short() {
			time.Sleep(abandonedAfter + idleRoundEvery)
			records, err := s.service(1).client.Volumes()[0].List(t.Context(), recordDir)
			if s.must(err); len(records) != 1 {
				t.Errorf("%d records are left, want only the newest", len(records))
			}
		}

		done := s.restore(control.RestoreRequest{Guest: "100"})
		restored := edited(conf, "scsi2: local-lvm:vm-100-disk-9,backup=0\n", "", "vmgenid: old", "vmgenid: new")
		s.expectConfig(done, edited(edited(restored, "\n", "\r\n"), "new\r", "new")) // only that line is edited
		if done.Undo != "" || string(done.Config.Firewall) != "[OPTIONS]\nenable: 1\n" || len(done.Notes) != 1 || !strings.Contains(done.Notes[0], "scsi2") {
			t.Errorf("%+v", done)
		}
		s.expect(diskPath(100, 0), "system")
		s.expect(diskPath(100, 1), "data")

		// qmrestore --force, which writes the other configuration before it frees the disks.
		s.writeProxmox(confFile, restored)
		s.write(diskPath(100, 1), "newer data")
		time.Sleep(time.Minute)
		const other = "name: other\nscsi0: fast:100/vm-100-disk-0.raw\n"
		s.writeProxmox(confFile, other+"lock: create\n")
		time.Sleep(time.Minute)
		s.free(diskPath(100, 0))
		s.free(diskPath(100, 1))
		s.write(diskPath(100, 0), "other system")
		s.writeProxmox(confFile, other)
		time.Sleep(time.Minute)

		s.refused(control.RestoreRequest{Guest: "100"}, "another guest (other), and this is the state of an earlier one (shop)")
		done = s.restore(control.RestoreRequest{Guest: "100", Replace: true})
		s.expectConfig(done, restored)
		s.expect(diskPath(100, 0), "system")
		s.expect(diskPath(100, 1), "newer data")
		s.writeProxmox(confFile, string(done.Config.Text))
		s.expectConfig(s.restore(control.RestoreRequest{Guest: "100", From: done.Undo, Replace: true}), other+"unused0: fast:100/vm-100-disk-1.raw\n")
		s.expect(diskPath(100, 0), "other system")

		deleted, err := s.service(1).EmptyTrash(t.Context(), "vms", "100")
		if s.must(err); deleted != (control.Deleted{Disks: 6, Points: 1}) { // the undo point is that of a guest which is gone
			t.Errorf("emptying the trash deletes %+v", deleted)
		}
		s.refused(control.RestoreRequest{Guest: "100"}, "no restore point and no disk in the trash")
	})
}

// Goal: a point is restored in place and beside the running original, with a configuration that
// fits. What cannot be protected is named.
func TestRestore_FromPoint(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, 3812, true)
		s.write(diskPath(100, 0), "clean")
		s.write(diskPath(100, 1), "data")
		s.write(diskPath(101, 0), "half")
		s.write(diskPath(102, 0), "exempt")
		s.writeProxmox(confFile, conf)
		s.writeProxmox("nodes/node1/lxc/101.conf", "rootfs: fast:101/vm-101-disk-0.raw\nmp0: /srv,mp=/srv\nmp1: local-lvm:vm-101-disk-1,mp=/x\n")
		s.protect(control.ProtectRequest{Guest: "102", Off: true})
		s.protect(control.ProtectRequest{Keep: "last=3", EverySec: 120})
		time.Sleep(3 * time.Minute)
		clean := time.Now()
		s.write(diskPath(100, 0), "encrypted")
		s.write(diskPath(100, 2), "later")
		now := conf + "scsi3: fast:100/vm-100-disk-2.raw\nparent: before\n" + snapshotSection + "\n[PENDING]\ncores: 2\n"
		s.writeProxmox(confFile, now)
		time.Sleep(2 * time.Minute)

		if g := s.guest("100"); len(g.Points) != 3 || g.Name != "shop" || g.Points[1].WrittenBytes != 0 || g.Points[2].Disks != 3 {
			t.Errorf("%+v", g)
		}
		problems := s.service(s.Primary(s.vol)).Problems()
		if len(problems) != 1 || !strings.Contains(problems[0].Text, "101 (101: its disk mp1") || s.guest("101").PointCount+s.guest("102").PointCount != 0 {
			t.Errorf("the problems are %+v", problems)
		}
		s.must(s.Node(1).Activate(t.Context(), "vms", diskPath(100, 2)))
		s.refused(control.RestoreRequest{Guest: "100", At: clean}, "active on node1")
		s.refused(control.RestoreRequest{Guest: "100", At: clean, As: "101"}, "guest 101 exists already")
		s.refused(control.RestoreRequest{Guest: "100", At: clean.Add(-day)}, "no restore point that old")
		s.refused(control.RestoreRequest{Guest: "100", As: "../7"}, "not a guest's number")
		s.expectConfig(s.restore(control.RestoreRequest{Guest: "100", At: clean, As: "9100"}), edited(conf, "name: ", "name: copy-of-", "100/vm-100", "9100/vm-9100",
			"onboot: 1\n", "", "BC:24:11:00:00:01,bridge=vmbr0", "new,bridge=vmbr0,link_down=1", "scsi2: local-lvm:vm-100-disk-9,backup=0\n", "", "vmgenid: old", "vmgenid: new"))
		s.expect(diskPath(9100, 0), "clean")
		s.expect(diskPath(100, 0), "encrypted")

		s.must(s.Node(1).Deactivate(t.Context(), "vms", diskPath(100, 2)))
		s.restore(control.RestoreRequest{Guest: "100", At: clean, DryRun: true})
		s.expect(diskPath(100, 0), "encrypted")
		done := s.restore(control.RestoreRequest{Guest: "100", At: clean})
		s.expectConfig(done, edited(conf, "vmgenid: old", "vmgenid: new")+"unused0: fast:100/vm-100-disk-2.raw\nparent: before\n"+snapshotSection)
		s.expect(diskPath(100, 0), "clean")
		s.restore(control.RestoreRequest{Guest: "100", From: done.Undo})
		s.expect(diskPath(100, 0), "encrypted")
	})
}

// Goal: a qcow2 image is restored with the backing files beside it, under the names that it expects.
func TestRestore_BackingChain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, 3813, true)
		header := func(backing string) string {
			return "QFI\xfb\x00\x00\x00\x03\x00\x00\x00\x00\x00\x00\x00\x20\x00\x00\x00" + string(rune(len(backing))) + strings.Repeat("\x00", 12) + backing
		}
		const lower, template = "snap-a-vm-100-disk-0.qcow2", "../900/base-900-disk-0.qcow2"
		s.write("images/900/base-900-disk-0.qcow2", "template")
		s.write("images/100/"+lower, header(template))
		s.write("images/100/vm-100-disk-0.qcow2", header(lower))
		s.writeProxmox(confFile, "scsi0: fast:900/base-900-disk-0.qcow2/100/vm-100-disk-0.qcow2\n")
		s.protect(control.ProtectRequest{Guest: "100", Keep: "last=1"})
		time.Sleep(time.Minute)
		s.expectConfig(s.restore(control.RestoreRequest{Guest: "100", As: "7"}), "scsi0: fast:900/base-900-disk-0.qcow2/7/vm-7-disk-0.qcow2\n")
		s.expect("images/7/vm-7-disk-0.qcow2", header(lower))
		s.expect("images/7/"+lower, header(template))
	})
}

// Goal: the points of a destroyed guest outlive its disks, and then expire.
func TestPoints_Expire(t *testing.T) {
	t.Parallel()
	var g holder
	for i := range 3 {
		removed := store.Snapshot{Removed: true}
		g.points = append(g.points, point{ID: strconv.Itoa(i), Undo: i == 1, disks: []store.Snapshot{removed}})
	}
	s, _ := parseSchedule("last=2,daily=7", 0)
	for _, c := range []struct {
		after    time.Duration
		schedule *schedule
		ended    bool
		want     int
	}{{4 * day, s, true, 0}, {8 * day, s, true, 2}, {8 * day, s, false, 0}, {800 * day, nil, true, 0}} {
		g.schedule = c.schedule
		if got := g.expiredPoints(c.ended, true, func(point) time.Duration { return c.after }); len(got) != c.want {
			t.Errorf("%+v: %d points expire", c, len(got))
		}
	}
}

// Goal: while nodes crash and links are cut, points are taken and pruned on time, and each listed one
// is a state that its guest's disks had together, between the writes acknowledged around its time.
// Method: each guest counts up, on one disk after the other. Beside them, other guests come, go and move
// (tenants), and the clocks then jump.
func TestPoints_UnderFaults(t *testing.T) {
	t.Parallel()
	seeds.Each(t, 1, 2, func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) { runFaults(t, seed) })
	})
}

// counter is a guest that writes a growing number to its disks in turn.
type counter struct {
	id      int
	written []time.Time // when each number was on all disks
}

const counterDisks = 3

func (c *counter) run(ctx context.Context, s *site, disks []volume.Attr) {
	for ctx.Err() == nil {
		for _, f := range disks {
			s.do(volume.Op{Kind: volume.Write, File: f.File, Gen: f.Gen, Data: block(strconv.Itoa(len(c.written) + 1))})
			time.Sleep(700 * time.Millisecond)
		}
		c.written = append(c.written, time.Now())
	}
}

func runFaults(t *testing.T, seed uint64) {
	s, rng := newSite(t, seed, true), rand.New(rand.NewPCG(seed, 38))
	tenants := newTenants(s, rand.New(rand.NewPCG(seed, 50)))
	ctx, stop := context.WithCancel(t.Context())
	var writing sync.WaitGroup
	guests := []*counter{{id: 100}, {id: 101}}
	for _, g := range guests {
		var disks []volume.Attr
		for n := range counterDisks {
			disks = append(disks, s.write(diskPath(g.id, n), "0"))
		}
		writing.Go(func() { g.run(ctx, s, disks) })
	}
	s.protect(control.ProtectRequest{Keep: "last=8", EverySec: 60})
	for range 12 {
		tenants.step()
		// Shortly after the start of a minute the primary is at work.
		time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(time.Minute)) + time.Duration(rng.IntN(5100))*time.Millisecond)
		id, away := s.Primary(s.vol), time.Duration(rng.IntN(20))*time.Second
		s.interrupt(id, rng.IntN(2) != 0, away)
	}
	stop()
	writing.Wait()
	time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(90 * time.Second)))
	defer tenants.check()
	for _, g := range guests {
		points := s.guest(strconv.Itoa(g.id)).Points
		if len(points) != 8 || time.Since(points[0].Time) > 8*time.Minute {
			t.Fatalf("guest %d has the points %+v", g.id, points)
		}
		for i, p := range points {
			as := g.id*100 + i
			s.restore(control.RestoreRequest{Guest: strconv.Itoa(g.id), From: p.ID, As: strconv.Itoa(as)})
			var held []int
			for n := range counterDisks {
				held = append(held, number(s.read(diskPath(as, n))))
			}
			complete, _ := slices.BinarySearchFunc(g.written, p.Time, time.Time.Compare)
			if first, last := held[0], held[counterDisks-1]; held[1] > first || held[1] < last || last < complete || first > complete+1 {
				t.Errorf("%s holds %v, and %d was complete then", p.ID, held, complete)
			}
		}
	}
}

// Goal: retention spares a point while it has temporary clones, and deletes it afterwards.
func TestPoints_Held(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, 5301, false)
		s.write(diskPath(100, 0), "old")
		s.protect(control.ProtectRequest{Keep: "last=1", EverySec: 60})
		time.Sleep(10 * time.Second)
		held, err := s.service(2).FindPoint(t.Context(), control.RestoreRequest{Guest: "100"})
		s.must(err)
		clone := store.TempDir + "/" + store.HeldPrefix(held.ID) + "00000000@node2"
		s.write(clone, "")
		time.Sleep(5 * time.Minute)
		if points := s.guest("100").Points; len(points) != 2 || points[0].ID != held.ID {
			t.Errorf("while %s is held, the points are %+v", held.ID, points)
		}
		s.do(volume.Op{Kind: volume.Remove, File: s.find(store.TempDir).File, Gen: s.find(store.TempDir).Gen, Name: path.Base(clone)})
		time.Sleep(2 * time.Minute)
		if points := s.guest("100").Points; len(points) != 1 || points[0].ID == held.ID {
			t.Errorf("afterwards the points are %+v", points)
		}
	})
}
