package mirror

import (
	"bytes"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"trinas/agent/control"
	"trinas/replica"
	"trinas/replica/volume"
	"trinas/test/need"
)

const fastLink = 100_000_000 / 8

// Goal: a mirror sends only what has changed, compressed, keeps its history whatever the source does,
// and says when it is overdue. A test of a guest changes no copy.
func TestMirror_Copies(t *testing.T) {
	need.LongRun(t)
	simulate(t, layout{seed: 1, officeNodes: 3, farNodes: 1, bytesPerSecond: fastLink}, func(w *world) {
		office, far, disk := w.office, w.far, rawDisk("100", 0)
		office.write(disk, 0, noise(1, 4*mib))
		office.write(disk, 9*mib+100, bytes.Repeat([]byte("text"), mib))
		office.write(disk, 5*mib, make([]byte, mib))
		office.write(rawDisk("100", 1), 0, []byte("small"))
		office.write(rawDisk("101", 0), 0, []byte("not offered"))
		w.expectTraffic("first copy", 4*mib, 4*mib+128<<10, func() {
			far.mirror(office, control.OfferRequest{Guests: []string{"100"}}, "last=3")
			w.expectCopy("100")
		})
		if m := far.status().Mirrors[0]; len(m.Guests) != 1 || m.Guests[0].DataBytes > 8*mib+16<<10 {
			w.t.Errorf("the mirror has %+v, want one guest, whose zeros take no space", m.Guests)
		}
		first := office.read(disk)
		far.mustRestore(control.RestoreRequest{Guest: "100", As: "9100"})
		far.expect(rawDisk("9100", 0), first)
		far.write(rawDisk("9100", 0), 0, []byte("written by the test"))

		w.expectTraffic("200 scattered blocks", 200*4096, 200*4096*105/100, func() {
			for i := range 200 {
				office.write(disk, i*40960, noise(uint64(i+2), 4096))
			}
			w.expectCopy("100")
		})
		copies := idsOf(far.points(volume.CopyPrefix, "100"))
		far.awaitCopies("100")
		if now := idsOf(far.points(volume.CopyPrefix, "100")); !slices.Equal(now, copies) {
			w.t.Errorf("an idle guest has the copies %v after %v", now, copies)
		}
		far.mustRestore(control.RestoreRequest{Guest: "100", As: "9101", At: far.points(volume.CopyPrefix, "100")[0].time})
		far.expect(rawDisk("9101", 0), first)

		for i := range 3 {
			office.write(disk, 0, []byte{byte(i)})
			w.expectCopy("100")
		}
		time.Sleep(2 * reportEvery)
		if copies, holds := far.points(volume.CopyPrefix, ""), office.points(volume.HoldPrefix, ""); len(copies) != 3 || len(holds) != 1 || holds[0].id != copies[2].id {
			w.t.Errorf("the copies are %v and the holds %v", idsOf(copies), idsOf(holds))
		}
		if g := office.status().Offers[0].Guests[0]; time.Since(g.AsOf) > time.Minute || g.Copies != 3 {
			w.t.Errorf("the source knows %+v", g)
		}
		usage, _, err := far.Node(1).Usage(w.t.Context(), far.vol, func(string, string) bool { return false })
		if far.must(err); len(usage.Files) > 0 || !slices.ContainsFunc(usage.Directories, func(d volume.DirectoryUsage) bool { return d.Path == replica.MirrorDir && d.Bytes > 0 }) {
			w.t.Errorf("the copies' space is not that of their directory: %+v", usage)
		}
		office.expectProblem("")
		far.expectProblem("")

		w.setCut(true)
		time.Sleep(7 * time.Minute)
		office.expectProblem("at sim are overdue: 100: sim is silent")
		far.expectProblem("mirror office: the copies of guests are overdue: 100: the source is unavailable")
		w.setCut(false)
		far.awaitCopies("100")

		last := office.read(disk)
		office.remove(disk)
		office.remove(rawDisk("100", 1))
		far.await("removal", time.Minute, func() bool { return far.guest("100").State == control.GuestRemoved })
		office.must(office.service().RevokeOffer(w.t.Context(), "sim"))
		time.Sleep(time.Minute)
		far.expectProblem("")
		far.mustRestore(control.RestoreRequest{Guest: "100", As: "9102"})
		_, err = far.service().RemoveMirror(w.t.Context(), "office", "")
		far.must(err)
		far.expect(rawDisk("9102", 0), last)
		for _, s := range []*site{office, far} {
			v := s.service().store.Volumes()[0]
			files, err := v.List(w.t.Context(), replica.MirrorDir)
			snapshots, _ := s.Node(1).Snapshots(w.t.Context(), "vms", "", false)
			snapshots = slices.DeleteFunc(snapshots, func(s replica.Snapshot) bool { return strings.HasPrefix(s.Name, volume.TrashPrefix) })
			if s.must(err); len(files)+len(snapshots) > 0 || len(s.Node(1).Settings(v.ID)) != 1 || len(w.listeners) > 0 {
				w.t.Errorf("%s is left with %v, %v and %v", s.name, files, snapshots, s.Node(1).Settings(v.ID))
			}
		}
	})
}

// Goal: a transfer keeps to its rate. It continues after a broken link, after a crash of either
// primary, and after the loss of its hold, without fetching much again. Another guest is not held up.
func TestMirror_Resume(t *testing.T) {
	simulate(t, layout{seed: 2, officeNodes: 3, farNodes: 3, bytesPerSecond: fastLink}, func(w *world) {
		const size, rate = 48 * mib, mib / 2
		office, far := w.office, w.far
		office.write(rawDisk("100", 0), 0, noise(1, size))
		office.write(rawDisk("101", 0), 0, []byte("small"))
		req := addRequest(office.offer(control.OfferRequest{}), "office", "last=2")
		req.RateBytesPerSecond, req.EverySec = new(uint64(rate)), new(int64(5))
		received := func(percent int) {
			far.await("progress", 75*time.Second, func() bool { return far.guest("100").Percent >= percent })
		}
		w.expectTraffic("an interrupted first copy", size, size+20*mib, func() {
			_, err := far.service().AddMirror(w.t.Context(), req)
			far.must(err)
			began := time.Now()
			received(25)
			if took, want := time.Since(began), size/4/rate*time.Second; took < want*9/10 || took > want+12*time.Second {
				w.t.Errorf("a quarter took %s, want %s", took, want)
			}
			office.write(rawDisk("101", 0), 0, []byte("other"))
			if w.expectCopy("101"); far.guest("100").Copies > 0 {
				w.t.Error("the small guest has waited for the large one")
			}
			w.setCut(true)
			time.Sleep(10 * time.Second)
			w.setCut(false)
			received(50)
			far.crash(func() { time.Sleep(5 * time.Second) }, far.Primary(far.vol))
			received(65)
			office.crash(func() { time.Sleep(5 * time.Second) }, 1, 2, 3)
			received(80) // from another node of the office, which may not be the primary
			office.must(office.pair().deleteHolds(w.t.Context(), "100"))
			office.write(rawDisk("100", 0), 0, []byte("changed meanwhile"))
			w.expectCopy("100")
		})
	})
}

// Goal: after the loss of a site its guest runs at the other one, the old site refuses to start it
// even if it returns before the link does, and only what was written travels back. Mirroring then
// resumes, again without a full copy.
func TestMirror_TakeoverAndReturn(t *testing.T) {
	simulate(t, layout{seed: 3, officeNodes: 3, farNodes: 1, bytesPerSecond: fastLink}, func(w *world) {
		office, far, disk, ctx := w.office, w.far, rawDisk("100", 0), w.t.Context()
		office.write(disk, 0, noise(1, 8*mib))
		office.write(rawDisk("101", 0), 0, []byte("stays"))
		far.write(rawDisk("101", 0), 0, []byte("another guest with that number"))
		office.must(office.Node(1).Activate(ctx, "vms", disk))
		far.mirror(office, control.OfferRequest{}, "last=3")
		far.awaitCopies("100", "101")
		_, err := far.service().HandOver(ctx, "office", control.MirrorJob{Guests: []string{"100"}})
		far.refused(err, "guests have active disks (100)")
		office.must(office.service().CheckActivation(ctx, "vms", disk))
		_, err = far.restore(control.RestoreRequest{Guest: "101"})
		far.refused(err, "guest 101 exists already")

		copied := office.read(disk)
		w.setCut(true)
		office.write(disk, 0, []byte("lost with the site"))
		time.Sleep(reportEvery) // a report without the takeover is in flight
		office.crash(func() {
			if state := far.job(far.service().HandOver, "office", "100"); state.Unreachable == "" {
				w.t.Errorf("a site that is down has handed over: %+v", state)
			}
			if done := far.mustRestore(control.RestoreRequest{Guest: "100"}); !done.LastRunning.Equal(done.Time) {
				w.t.Errorf("the guest was running, and the restore says %+v", done)
			}
			far.expect(disk, copied)
			far.write(disk, 2*mib, noise(2, mib))
		}, 1, 2, 3)
		time.AfterFunc(5*time.Second, func() { w.setCut(false); w.reset() })
		office.refused(office.service().CheckActivation(ctx, "vms", "/"+disk), "guest 100 was taken over")
		office.must(office.service().CheckActivation(ctx, "vms", rawDisk("101", 0)))

		far.write(rawDisk("102", 0), 0, []byte("belongs to the far site"))
		w.expectTraffic("the way back", mib, mib+128<<10, func() {
			office.mirror(far, control.OfferRequest{Back: "office"}, "last=2")
			office.awaitCopies("100")
		})
		if guests := office.status().Mirrors[0].Guests; len(guests) != 1 {
			w.t.Errorf("the way back has the guests %+v", guests)
		}
		far.write(disk, 0, []byte("the last write there"))
		if state := office.job(office.service().HandOver, "far", "100"); state.Guests[0].Error != "" {
			w.t.Fatalf("the handover: %+v", state)
		}
		far.refused(far.service().CheckActivation(ctx, "vms", disk), "was taken over")
		_, err = office.restore(control.RestoreRequest{Guest: "100"})
		office.refused(err, "the image is active")
		w.expectTraffic("mirroring after the return", 0, 128<<10, func() {
			office.mustRestore(control.RestoreRequest{Guest: "100", Stopped: true})
			office.expect(disk, far.read(disk))
			office.must(office.service().CheckActivation(ctx, "vms", disk))
			office.write(disk, 4096, []byte("home again"))
			w.expectCopy("100")
		})
		trash, err := office.pair().Snapshots(ctx, volume.TrashPrefix)
		if office.must(err); len(trash) != 1 {
			w.t.Fatalf("the trash has %+v", trash)
		}
		if diverged, _ := office.readSnapshot(trash[0]); !bytes.HasPrefix(diverged, []byte("lost with the site")) {
			w.t.Error("the diverged disk is not in the trash")
		}
		time.Sleep(2 * reportEvery)
		if holds := far.points(volume.HoldPrefix, ""); len(holds) > 0 {
			w.t.Errorf("the far site still holds %v", idsOf(holds))
		}
		office.expectProblem("")
		far.expectProblem("")

		// A takeover that is given up.
		far.job(far.service().HandOver, "office", "101")
		office.refused(office.service().CheckActivation(ctx, "vms", rawDisk("101", 0)), "was taken over")
		_, err = office.service().UndoTakeover(ctx, "far", []string{"101"})
		office.must(err)
		office.must(office.service().CheckActivation(ctx, "vms", rawDisk("101", 0)))
		office.write(rawDisk("101", 0), 0, []byte("runs on"))
		w.expectCopy("101")
	})
}

// Goal: a handover gets the last changes of guests whose ordinary transfers are running or queued, and
// fails in time for a guest that cannot be copied.
func TestMirror_HandOverWhileBusy(t *testing.T) {
	simulate(t, layout{seed: 13, officeNodes: 1, farNodes: 1, bytesPerSecond: mib / 4}, func(w *world) {
		var guests []string
		for id := range 2 * shortTransfers {
			guests = append(guests, strconv.Itoa(100+id))
			w.office.write(rawDisk(guests[id], 0), 0, []byte("first"))
		}
		w.far.mirror(w.office, control.OfferRequest{}, "last=1")
		w.far.awaitCopies(guests...)
		for _, id := range guests {
			w.office.write(rawDisk(id, 0), 0, noise(1, mib))
		}
		w.office.write("images/100/vm-100-disk-1.vmdk", 0, []byte("cannot be mirrored"))
		time.Sleep(defaultEvery + 2*time.Second)
		for _, id := range guests {
			w.office.write(rawDisk(id, 0), 0, []byte("last"))
		}
		for _, g := range w.far.job(w.far.service().HandOver, "office", guests...).Guests {
			if strings.Contains(g.Error, "raw or qcow2") != (g.Guest == "100") {
				w.t.Errorf("the handover has %+v", g)
			} else if g.Error == "" {
				w.far.mustRestore(control.RestoreRequest{Guest: g.Guest})
				w.far.expect(rawDisk(g.Guest, 0), w.office.read(rawDisk(g.Guest, 0)))
			}
		}
	})
}

// Goal: verify finds a copy that differs, and the next copy is right again without a full transfer.
// Method: the copy is damaged while it arrives.
func TestMirror_Verify(t *testing.T) {
	simulate(t, layout{seed: 4, officeNodes: 1, farNodes: 1, bytesPerSecond: 2 * mib}, func(w *world) {
		office, far, disk := w.office, w.far, rawDisk("100", 0)
		office.write(disk, 0, noise(1, 12*mib))
		office.write(disk, 70*mib, []byte("in the second window"))
		far.mirror(office, control.OfferRequest{}, "last=3")
		far.await("progress", time.Minute, func() bool { return far.guest("100").Percent > 1 })
		files, err := far.pair().List(w.t.Context(), far.pair().path(incomingDir, "100"))
		far.must(err)
		for _, offset := range []uint64{100, 66 * mib} { // over data, and into a hole
			far.do(volume.Op{Kind: volume.Write, File: files[1].File, Gen: files[1].Gen, Offset: offset, Data: []byte("damage")})
		}
		far.awaitCopies("100")
		w.expectTraffic("verification and correction", mib, mib+128<<10, func() {
			if state := far.job(far.service().VerifyMirror, "office"); state.Guests[0].DifferingBytes != 2*mib {
				w.t.Errorf("the verification has found %+v", state)
			}
			far.expectProblem("copy-differs")
			w.expectCopy("100")
		})
		if state := far.job(far.service().VerifyMirror, "office"); state.Guests[0] != (control.MirrorJobGuest{Guest: "100"}) {
			w.t.Errorf("after the correction the verification has found %+v", state)
		}
		far.expectProblem("")
	})
}

// Goal: --seed fetches only what differs from a disk that was restored from a backup.
func TestMirror_Seed(t *testing.T) {
	simulate(t, layout{seed: 5, officeNodes: 1, farNodes: 1, bytesPerSecond: fastLink}, func(w *world) {
		w.office.write(rawDisk("100", 0), 0, append(noise(1, 6*mib), noise(2, mib)...))
		w.far.write(rawDisk("100", 0), 0, noise(1, 9*mib))
		req := addRequest(w.office.offer(control.OfferRequest{}), "", "last=1")
		req.Seed = true
		w.expectTraffic("a seeded copy", mib, mib+128<<10, func() {
			_, err := w.far.service().AddMirror(w.t.Context(), req)
			w.far.must(err)
			w.expectCopy("100")
		})
		w.far.expect(rawDisk("100", 0), noise(1, 9*mib))
	})
}

// Goal: a mirror that lacks space stops, and deletes neither copies nor its site's trash. At a source
// that lacks space, the guest's writes come before the holds.
func TestMirror_FullVolumes(t *testing.T) {
	need.LongRun(t)
	simulate(t, layout{seed: 6, officeNodes: 1, farNodes: 1, bytesPerSecond: 4 * mib}, func(w *world) {
		office, far, disk, ctx := w.office, w.far, rawDisk("100", 0), w.t.Context()
		office.write(disk, 0, noise(1, 24*mib))
		far.write(rawDisk("200", 0), 0, []byte("in the trash"))
		far.remove(rawDisk("200", 0))
		far.must(far.Node(1).SetQuota(ctx, "vms", 48*mib, false))
		far.mirror(office, control.OfferRequest{}, "last=3")
		far.awaitCopies("100")
		office.write(disk, 0, noise(2, 24*mib))
		time.Sleep(7 * time.Minute)
		far.expectProblem("at most 16 % free space")
		trash, err := far.Node(1).SnapshotsNamed(ctx, far.vol, volume.TrashPrefix)
		if far.must(err); len(trash) != 1 {
			w.t.Error("the source has pushed out the mirror site's trash")
		}
		if data, _ := far.readSnapshot(newest(far.points(volume.CopyPrefix, "100")).disks[0]); !bytes.Equal(data, noise(1, 24*mib)) {
			w.t.Error("the clean copy is gone")
		}

		office.must(office.Node(1).SetQuota(ctx, "vms", 56*mib, false))
		office.write(disk, 0, noise(3, 24*mib))
		far.must(far.Node(1).SetQuota(ctx, "vms", 0, false))
		w.expectCopy("100")
	})
}

// Goal: each node of the source serves a mirror without delay, whichever is the primary.
func TestMirror_ThroughEachNode(t *testing.T) {
	simulate(t, layout{seed: 12, officeNodes: 3, farNodes: 1, bytesPerSecond: fastLink}, func(w *world) {
		w.office.write(rawDisk("100", 0), 0, noise(1, mib))
		req := addRequest(w.office.offer(control.OfferRequest{}), "office", "last=2")
		req.EverySec = new(int64(5))
		_, err := w.far.service().AddMirror(w.t.Context(), req)
		w.far.must(err)
		for i, address := range req.Addresses {
			_, err := w.far.service().ChangeMirror(w.t.Context(), "office", control.MirrorChange{Addresses: []string{address}})
			w.far.must(err)
			time.Sleep(2 * tickEvery)
			w.office.write(rawDisk("100", 0), 4096, noise(uint64(i+2), 8192))
			began := time.Now()
			if w.expectCopy("100"); time.Since(began) > 15*time.Second {
				w.t.Errorf("a copy through %s took %s", address, time.Since(began))
			}
		}
	})
}
