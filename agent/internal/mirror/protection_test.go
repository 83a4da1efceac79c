package mirror

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/protect"
	"trinas/replica/volume"
)

func vmFile(id string) string { return "nodes/node1/qemu-server/" + id + ".conf" }

// configure writes the configuration of a VM, whose UUID follows from its name.
func (s *site) configure(id, name, entries string) {
	s.writeProxmox(vmFile(id), fmt.Sprintf("name: %s\nsmbios1: uuid=%036x\n%s", name, name, entries))
}

// entry attaches one of a guest's disks.
func (s *site) entry(id string, n int) string {
	return fmt.Sprintf("scsi%d: %s:%s/vm-%[3]s-disk-%[1]d.raw", n, s.name, id)
}

func (s *site) create(id, name string, data []byte) {
	s.write(rawDisk(id, 0), 0, data)
	s.configure(id, name, s.entry(id, 0)+"\n")
}

func (s *site) destroy(id string) {
	s.remove(rawDisk(id, 0))
	s.must(os.Remove(filepath.Join(string(s.proxmox), vmFile(id))))
}

func (s *site) change(mirror string, c control.MirrorChange) {
	s.t.Helper()
	_, err := s.service().ChangeMirror(s.t.Context(), mirror, c)
	s.must(err)
}

func singleNodes(seed uint64) layout {
	return layout{seed: seed, officeNodes: 1, farNodes: 1, bytesPerSecond: fastLink, proxmox: true}
}

// settled is how long both sites may take to hear of a change.
const settled = listEvery + 4*reportEvery

// Goal: the copies of a new guest do not push out those of the one that had its number. A takeover
// gets the new guest, also from a new primary, and the old one is still there by its copy's ID.
func TestMirror_ReusedNumber(t *testing.T) {
	simulate(t, singleNodes(20), func(w *world) {
		office, far := w.office, w.far
		office.create("100", "oldshop", []byte("old"))
		far.mirror(office, control.OfferRequest{}, "last=1")
		far.awaitCopies("100")
		office.destroy("100")
		time.Sleep(settled)
		removed := far.guest("100")
		if far.expectProblem(""); removed.State != control.GuestRemoved || removed.RemovedAt.IsZero() {
			w.t.Errorf("the destroyed guest is %+v", removed)
		}
		office.create("100", "newmail", []byte("first"))
		far.awaitCopies("100")
		far.crash(func() { office.write(rawDisk("100", 0), 0, []byte("newer")) }, 1)
		far.awaitCopies("100")

		copies, err := far.service().Copies(w.t.Context(), "office", "100")
		far.must(err)
		former := copies.Volumes[0].Former
		if len(former) != 1 || former[0].Name != "oldshop" || !former[0].RemovedAt.Equal(removed.RemovedAt) || len(far.status().Mirrors[0].Former) != 1 ||
			copies.Volumes[0].Guests[0].PointCount != 1 {
			w.t.Fatalf("the copies are %+v", copies)
		}
		far.mustRestore(control.RestoreRequest{Guest: "100", From: former[0].Points[0].ID, As: "9100"})
		far.expect(rawDisk("9100", 0), []byte("old"))
		far.mustRestore(control.RestoreRequest{Guest: "100"})
		far.expect(rawDisk("100", 0), []byte("newer"))
	})
}

// Goal: both sites report a guest that no longer gets copies, until that is repaired or given up. The
// source lists the guests that it does not offer.
func TestMirror_LostProtection(t *testing.T) {
	simulate(t, singleNodes(21), func(w *world) {
		office, far := w.office, w.far
		for _, id := range []string{"100", "101", "102"} {
			office.create(id, "shop", []byte(id))
		}
		far.mirror(office, control.OfferRequest{Guests: []string{"100", "101"}}, "last=2")
		far.awaitCopies("100", "101")
		office.configure("100", "shop", "scsi0: local-lvm:vm-100-disk-0\n")
		office.remove(rawDisk("100", 0))
		office.configure("101", "shop", office.entry("101", 0)+"\nscsi1: local-lvm:vm-101-disk-1\n")
		time.Sleep(settled)
		far.expectProblem("guests get no copies: 100, 101")
		office.expectProblem("guests get no copies at sim: 100, 101")
		var existing []string
		asked := map[string]protect.Identity{"100": {}, "102": {}}
		if far.must(w.clientWith(far.currentKey()).call(w.t.Context(), routeExisting, asked, &existing)); !slices.Equal(existing, []string{"100"}) {
			w.t.Errorf("the source confirms the guests %v, want only the one that it offers", existing)
		}
		if list := office.status().Unmirrored; len(list) != 1 || list[0].Guest != "102" || list[0].Reason != "no offer covers it" {
			w.t.Errorf("the unmirrored guests are %+v", list)
		}

		office.write(rawDisk("101", 2), 0, []byte("a cache"))
		office.configure("101", "shop", office.entry("101", 0)+"\nscsi1: local-lvm:vm-101-disk-1,replicate=0\n"+office.entry("101", 2)+",replicate=0\n")
		_, err := far.service().RemoveMirror(w.t.Context(), "office", "100")
		far.must(err)
		far.awaitCopies("101")
		time.Sleep(settled)
		far.expectProblem("")
		office.expectProblem("")
		if g := office.status().Offers[0].Guests[0]; g.LeftOut != "scsi1, scsi2" || len(newest(far.points(volume.CopyPrefix, "101")).disks) != 1 {
			w.t.Errorf("with replicate=0 the guest is %+v", g)
		}
	})
}

// Goal: a disk that another guest gets is not sent again.
func TestMirror_ReassignedDisk(t *testing.T) {
	simulate(t, singleNodes(22), func(w *world) {
		office, far := w.office, w.far
		office.create("100", "old", []byte("system"))
		office.create("101", "new", []byte("system"))
		office.write(rawDisk("100", 1), 0, noise(1, 4*mib))
		office.configure("100", "old", office.entry("100", 0)+"\n"+office.entry("100", 1)+"\n")
		far.mirror(office, control.OfferRequest{}, "last=3")
		far.awaitCopies("100", "101")
		w.expectTraffic("the reassigned disk", 0, 128<<10, func() {
			from, to := office.find("images/100"), office.find("images/101")
			office.configure("100", "old", office.entry("100", 0)+"\n")
			far.awaitCopies("100")
			office.do(volume.Op{Kind: volume.Rename, File: from.File, Gen: from.Gen, Name: "vm-100-disk-1.raw", File2: to.File, Gen2: to.Gen, Name2: "vm-101-disk-1.raw"})
			office.configure("101", "new", office.entry("101", 0)+"\n"+office.entry("101", 1)+"\n")
			w.expectCopy("101")
		})
		far.mustRestore(control.RestoreRequest{Guest: "101"})
		far.expect(rawDisk("101", 1), noise(1, 4*mib))
	})
}

// Goal: after a copy and a verification under a fast clock, neither passes for a later one. The sites'
// difference is reported, and a copy from the future does not hide a dead link.
func TestMirror_FastClock(t *testing.T) {
	simulate(t, singleNodes(23), func(w *world) {
		office, far, disk := w.office, w.far, rawDisk("100", 0)
		office.create("100", "shop", []byte("early"))
		far.ahead.Store(int64(365 * 24 * time.Hour))
		far.mirror(office, control.OfferRequest{}, "last=3")
		far.change("office", control.MirrorChange{EverySec: new(int64(3600))})
		time.Sleep(settled)
		far.job(far.service().VerifyMirror, "office")
		far.expectProblem("it is 365 days behind")
		far.ahead.Store(0)
		if g := far.guest("100"); g.State != control.GuestCurrent || time.Since(g.AsOf) < settled/2 || time.Since(g.AsOf) > 2*settled {
			w.t.Errorf("with a copy from the future, the guest is %+v", g)
		}
		if far.job(far.service().VerifyMirror, "office"); far.guest("100").Verified.After(time.Now()) {
			w.t.Error("the verification was not repeated")
		}
		office.write(disk, 0, []byte("final"))
		far.job(far.service().HandOver, "office", "100")
		far.mustRestore(control.RestoreRequest{Guest: "100"})
		far.expect(disk, []byte("final"))
	})
}

// Goal: the mirror's site says in advance which guests would not start there, and a takeover does not
// start a container that lacks its ID mapping.
func TestMirror_Unstartable(t *testing.T) {
	simulate(t, singleNodes(24), func(w *world) {
		office, far := w.office, w.far
		office.create("100", "shop", []byte("a"))
		office.configure("100", "shop", office.entry("100", 0)+"\nnet0: virtio=BC:24:11:00:00:01,bridge=vmbr0\ncpu: custom-office\n")
		office.write(rawDisk("101", 0), 0, []byte("b"))
		office.writeProxmox("nodes/node1/lxc/101.conf", "unprivileged: 1\nrootfs: office:101/vm-101-disk-0.raw\nlxc.idmap = u 0 200000 65536\n")
		far.writeProxmox("storage.cfg", "dir: local\n")
		far.mirror(office, control.OfferRequest{}, "last=1")
		expect := func(words string) {
			w.t.Helper()
			time.Sleep(settled)
			far.expectProblem(words)
		}
		expect("would not start at this site: 100, 101: guest 100: volume vms is no storage")
		far.writeProxmox("storage.cfg", "trinas: far\n\ttrinas-volume vms\n")
		expect("the bridge vmbr0 is missing")
		far.change("office", control.MirrorChange{Bridges: map[string]string{"vmbr0": "vmbr1"}})
		expect("the CPU model custom-office is missing")
		done := far.mustRestore(control.RestoreRequest{Guest: "100", DryRun: true})
		if !strings.Contains(done.Config.Value("net0"), "vmbr1") || len(done.Notes) != 1 || !strings.Contains(done.Notes[0], "custom-office") || done.NoStart {
			w.t.Errorf("%+v", done)
		}
		far.writeProxmox("virtual-guest/cpu-models.conf", "cpu-model: office\n\tflags +aes\n")
		expect("site: 101: guest 101: its ID mapping")
		if done := far.mustRestore(control.RestoreRequest{Guest: "101"}); !done.NoStart {
			w.t.Errorf("%+v", done)
		}
	})
}

// Goal: the manual's steps for a lost office work without any pause: the guest can start in the new
// office, and is mirrored again.
func TestMirror_LostOffice(t *testing.T) {
	simulate(t, layout{seed: 25, officeNodes: 1, farNodes: 1, bytesPerSecond: fastLink}, func(w *world) {
		far, disk, ctx := w.far, rawDisk("100", 0), w.t.Context()
		w.office.write(disk, 0, []byte("shop"))
		far.mirror(w.office, control.OfferRequest{}, "last=2")
		far.awaitCopies("100")
		w.office.stops[0]()
		far.mustRestore(control.RestoreRequest{Guest: "100"})

		w.office = w.newSite("new", 99, 1, false)
		w.office.mirror(far, control.OfferRequest{Back: "office"}, "last=2")
		w.office.awaitCopies("100")
		w.office.job(w.office.service().HandOver, "far", "100")
		w.office.mustRestore(control.RestoreRequest{Guest: "100"})
		_, err := far.service().AddMirror(ctx, addRequest(w.office.offer(control.OfferRequest{Back: "far"}), "office", "last=2"))
		far.must(err)
		time.Sleep(settled)
		w.office.must(w.office.service().CheckActivation(ctx, "vms", disk))
		far.refused(far.service().CheckActivation(ctx, "vms", disk), "was taken over")
		w.office.write(disk, 0, []byte("home"))
		w.expectCopy("100")
	})
}

// Goal: the manual's way back works without any pause, even right after a forced takeover.
func TestMirror_WayBackAtOnce(t *testing.T) {
	simulate(t, layout{seed: 26, officeNodes: 1, farNodes: 1, bytesPerSecond: fastLink}, func(w *world) {
		office, far, disk, ctx := w.office, w.far, rawDisk("100", 0), w.t.Context()
		office.write(disk, 0, []byte("shop"))
		far.mirror(office, control.OfferRequest{}, "last=2")
		far.awaitCopies("100")
		far.mustRestore(control.RestoreRequest{Guest: "100"})
		far.write(disk, 0, []byte("away"))
		office.mirror(far, control.OfferRequest{Back: "office"}, "last=2")
		office.await("a copy", time.Minute, func() bool { return office.guest("100").State == control.GuestCurrent })
		office.job(office.service().HandOver, "far", "100")
		office.mustRestore(control.RestoreRequest{Guest: "100"})
		office.expect(disk, []byte("away"))
		far.await("a copy", time.Minute, func() bool { return far.guest("100").State == control.GuestCurrent })
		_, err := office.service().RemoveMirror(ctx, "far", "")
		office.must(errors.Join(err, far.service().RevokeOffer(ctx, far.pair().id)))
		time.Sleep(settled)
		office.must(office.service().CheckActivation(ctx, "vms", disk))
		office.write(disk, 0, []byte("home"))
		w.expectCopy("100")
	})
}
