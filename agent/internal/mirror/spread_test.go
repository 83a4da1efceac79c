package mirror

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/timing"
	"trinas/replica/volume"
	"trinas/test/seeds"
)

const (
	spreadFile = "nodes/node1/qemu-server/100.conf"
	// Proxmox numbers the disks of each storage on its own. scsi2 is not mirrored.
	spreadConfig = "name: files\nscsi0: office:100/vm-100-disk-0.raw\nscsi1: bulk:100/vm-100-disk-0.raw\nscsi2: bulk:100/vm-100-disk-1.raw\ntags: trinas-exclude-scsi2\n"
)

// addBulk adds the volume and storage bulk. The result's helpers for files act on that volume.
func (s *site) addBulk() *site {
	bulk := &site{Cluster: s.Cluster, t: s.t, name: s.name + " bulk", vol: s.Volume("bulk"), stops: s.stops}
	s.writeProxmox("storage.cfg", "trinas: "+s.name+"\n\ttrinas-volume vms\n\ntrinas: bulk\n")
	return bulk
}

// takeOver hands guest 100 over to the site, and does the command's part too.
func (s *site) takeOver(from *site) string {
	s.t.Helper()
	if state := s.job(s.service().HandOver, from.name, "100"); state.Guests[0].Error != "" {
		s.t.Fatalf("%+v", state)
	}
	done, err := s.service().RestoreCopy(s.t.Context(), control.RestoreRequest{Mirror: from.name, Guest: "100", Takeover: true})
	s.must(err)
	s.writeProxmox(spreadFile, string(done.Config.Text))
	return string(done.Config.Text)
}

// Goal: a guest in two volumes moves to the far site and back with both disks. There they go to the volumes with
// their names, or else to the mirror's. They return to their own volumes and names, without a full copy.
func TestSpread_TakeoverAndBack(t *testing.T) {
	t.Parallel()
	for _, farSite := range []string{"two volumes", "one volume", "quota"} {
		t.Run(farSite, func(t *testing.T) {
			simulate(t, layout{seed: 75, officeNodes: 1, farNodes: 1, bytesPerSecond: fastLink, proxmox: true}, func(w *world) {
				office, far, ctx, disk := w.office, w.far, w.t.Context(), rawDisk("100", 0)
				bulk, system, data := office.addBulk(), noise(1, mib), noise(2, 4*mib)
				office.write(disk, 0, system)
				bulk.write(disk, 0, data)
				bulk.write(rawDisk("100", 1), 0, []byte("scratch"))
				office.writeProxmox(spreadFile, spreadConfig)
				farBulk, farData := far, "images/100/vm-100-bulk-disk-0.raw"
				if farSite == "two volumes" {
					farBulk, farData = far.addBulk(), disk
				} else if farSite == "quota" {
					far.addBulk()
					far.must(far.Node(1).SetQuota(ctx, "vms", 1<<30, false))
				}
				far.mirror(office, control.OfferRequest{}, "last=2")
				far.awaitCopies("100")
				if far.verifyCopy("office") || far.guest("100").LeftOut != "scsi2" {
					w.t.Errorf("%+v", far.guest("100"))
				}
				config := far.takeOver(office)
				far.expect(disk, system)
				farBulk.expect(farData, data)
				if !strings.Contains(config, strings.TrimPrefix(farData, "images/")+"\ntags") {
					w.t.Errorf("at the far site the configuration is\n%s", config)
				}
				office.refused(office.service().CheckActivation(ctx, "bulk", disk), "taken over")

				copy(data, "written at the far site")
				farBulk.write(farData, 0, data[:block])
				w.expectTraffic("the way back", 0, mib/2, func() {
					office.mirror(far, control.OfferRequest{Back: "office"}, "last=2")
					office.awaitCopies("100")
					config = office.takeOver(far)
				})
				office.expect(disk, system)
				bulk.expect(disk, data)
				bulk.expect(rawDisk("100", 1), []byte("scratch"))
				if want := strings.Replace(spreadConfig, "scsi2: bulk:100/vm-100-disk-1.raw\n", "", 1) + "scsi2: bulk:100/vm-100-disk-1.raw\n"; config != want {
					w.t.Errorf("after its return the configuration is\n%s", config)
				}
				office.must(office.service().CheckActivation(ctx, "bulk", disk))
				w.expectTraffic("the next copy", 0, mib/2, func() { far.awaitCopies("100") })

				_, err := far.service().RemoveMirror(ctx, "office", "")
				far.must(err)
				if left, err := far.Node(1).SnapshotsNamed(ctx, farBulk.vol, volume.CopyPrefix); err != nil || len(left) > 0 {
					w.t.Errorf("the removal leaves %+v, %v", left, err)
				}
			})
		})
	}
}

// Goal: of two offers to one site, only that of the system disk's volume copies the guest. An older mirror is
// told to upgrade, and gets no part of it.
func TestSpread_TwoOffers(t *testing.T) {
	simulate(t, layout{seed: 76, officeNodes: 1, farNodes: 1, bytesPerSecond: fastLink, proxmox: true}, func(w *world) {
		office, far, ctx := w.office, w.far, w.t.Context()
		bulk := office.addBulk()
		office.write(rawDisk("100", 0), 0, []byte("system"))
		bulk.write(rawDisk("100", 0), 0, []byte("data"))
		office.writeProxmox(spreadFile, spreadConfig)
		offered, err := office.service().OfferMirror(ctx, control.OfferRequest{Volume: "bulk", Addresses: []string{office.address(1)}})
		office.must(err)
		_, err = far.service().AddMirror(ctx, addRequest(offered, "office-bulk", "last=2"))
		far.must(err)
		far.awaitCopies("100") // one offer is enough

		first := &source{office.service(), office.service().offers()[0]}
		_, err = first.takePoint(ctx, pointRequest{Point: newPointID("100", time.Now())})
		office.refused(err, "upgrade trinas at the mirror's site")

		far.mirror(office, control.OfferRequest{}, "last=2")
		time.Sleep(3 * time.Minute)
		if m := far.status().Mirrors; m[0].Guests[0].State != control.GuestCurrent || m[1].Guests[0].State != control.GuestRemoved {
			w.t.Errorf("%+v", m)
		}
		if holds, err := first.points(ctx, volume.HoldPrefix, "100"); err != nil || len(holds) > 0 {
			w.t.Errorf("the offer of bulk still holds %+v, %v", holds, err)
		}
		far.expectProblem("")
		office.expectProblem("")
	})
}

// Goal: every copy of a guest in two volumes is whole and shows one moment, and nothing else stays behind.
// Method: the guest counts up on one disk after the other, while both sites suffer the faults of
// TestMirror_UnderFaults. Each volume has its own primary.
func TestSpreadCopies_UnderFaults(t *testing.T) {
	t.Parallel()
	for _, seed := range seeds.List(t, 1, 1) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			simulate(t, layout{seed: seed, officeNodes: 3, farNodes: 3, bytesPerSecond: fastLink, proxmox: true}, func(w *world) { w.runSpreadFaults(seed) })
		})
	}
}

func (w *world) runSpreadFaults(seed uint64) {
	office, far, rng := w.office, w.far, rand.New(rand.NewPCG(seed, 75))
	sources, copies := []*site{office, office.addBulk()}, []*site{far, far.addBulk()}
	for _, s := range []*site{office, far} {
		time.Sleep(time.Second)
		s.must(s.Node(1).Transfer(w.t.Context(), "bulk", fmt.Sprint("node", s.Primary(s.vol)%3+1)))
	}
	var disks []volume.Attr
	for _, s := range sources {
		s.write(rawDisk("100", 0), 0, make([]byte, 8))
		disks = append(disks, s.find(rawDisk("100", 0)))
	}
	office.writeProxmox(spreadFile, spreadConfig)
	far.mirror(office, control.OfferRequest{}, "last=3")
	_, err := far.service().ChangeMirror(w.t.Context(), "office", control.MirrorChange{EverySec: new(int64(5))})
	far.must(err)
	ctx, stop := context.WithCancel(w.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for n := uint64(1); ctx.Err() == nil; n++ {
			for i, s := range sources {
				write := volume.Op{Kind: volume.Write, File: disks[i].File, Gen: disks[i].Gen, Data: binary.LittleEndian.AppendUint64(nil, n)}
				for s.do(write).Err != volume.OK { // the disks are full
					time.Sleep(time.Second)
				}
				time.Sleep(20 * time.Millisecond)
			}
		}
	})
	checked := map[string]bool{}
	running.Go(func() {
		for timing.Sleep(ctx, 2*time.Second) == nil {
			w.checkCounters(copies, checked)
		}
	})
	for range 5 {
		time.Sleep(time.Duration(5000+rng.IntN(10000)) * time.Millisecond)
		w.fault(rng)
	}
	stop()
	running.Wait()
	far.awaitCopies("100")
	if w.checkCounters(copies, checked); len(checked) < 5 {
		w.t.Errorf("only %d copies were made", len(checked))
	}
	time.Sleep(time.Minute)
	for _, s := range sources {
		if holds, err := s.Node(1).SnapshotsNamed(w.t.Context(), s.vol, volume.HoldPrefix); err != nil || len(holds) != 1 {
			w.t.Errorf("%s has the holds %+v, %v", s.name, holds, err)
		}
	}
}

// checkCounters does nothing while the mirror cannot answer.
func (w *world) checkCounters(volumes []*site, checked map[string]bool) {
	ctx, cancel := context.WithTimeout(w.t.Context(), 10*time.Second)
	defer cancel()
	pairs := w.far.service().mirrors()
	if len(pairs) == 0 {
		return
	}
	copies, _ := pairs[0].points(ctx, volume.CopyPrefix, "100")
	if c := newest(copies); c.id != "" && c.unknown == nil && !checked[c.id] {
		var counts []uint64
		for i, d := range c.disks {
			data, exists := volumes[i].readSnapshot(d)
			if !exists {
				return // it has expired
			}
			counts = append(counts, binary.LittleEndian.Uint64(data))
		}
		if checked[c.id] = true; len(counts) != 2 || counts[0]-counts[1] > 1 {
			w.t.Errorf("%s has the counters %v", c.id, counts)
		}
	}
}
