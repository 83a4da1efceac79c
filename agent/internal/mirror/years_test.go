package mirror

import (
	"fmt"
	"testing"
	"time"

	"trinas/agent/control"
	"trinas/replica/sim"
	"trinas/replica/volume"
)

// compareAges runs a history of both lengths on a mirror of guest 100, and compares both sites.
func compareAges(t *testing.T, young, old int, what string, history func(w *world, length int)) {
	var office, far [2]sim.Footprint
	for i, length := range []int{young, old} {
		l := singleNodes(68)
		l.smallLogs = true
		simulateAlone(t, l, func(w *world) {
			w.office.create("100", "shop", noise(1, 8*4096))
			w.far.mirror(w.office, control.OfferRequest{}, "last=4")
			w.far.change("office", control.MirrorChange{EverySec: new(int64(minEvery / time.Second))})
			w.far.awaitCopies("100")
			history(w, length)
			w.restartBoth() // the jumps of the clocks no longer count
			time.Sleep(tidyEvery + 2*reportEvery)
			w.expectCopy("100")
			w.office.expectProblem("")
			w.far.expectProblem("")
			far[i] = w.far.Footprint(3, map[string]func() any{
				"mirror status": func() any { return w.far.status() },
				"points": func() any {
					copies, err := w.far.service().Copies(w.t.Context(), "office", "100")
					w.far.must(err)
					return copies
				},
			})
			office[i] = w.office.Footprint(3, map[string]func() any{"mirror status": func() any { return w.office.status() }})
		})
	}
	office[1].ExpectLike(t, office[0], fmt.Sprintf("%d %s, at the source", old, what))
	far[1].ExpectLike(t, far[0], fmt.Sprintf("%d %s, at the mirror", old, what))
}

func (w *world) advance(by time.Duration) {
	w.office.ahead.Add(int64(by))
	w.far.ahead.Add(int64(by))
}

// hurry makes a guest's next copy due now. Waiting for it would take most of the test's time.
func (s *site) hurry(guest string) {
	for _, p := range s.service().currentPullers() {
		if p.loaded.Load() {
			p.update(guest, func(g *guestState) { g.next = time.Time{} })
		}
	}
}

func (w *world) restartBoth() {
	w.office.crash(func() {}, 1)
	w.far.crash(func() {}, 1)
}

// Goal: after tens of thousands of copies of a guest, both sites cost as much as after a few.
func TestYears_Copies(t *testing.T) {
	compareAges(t, 12, sim.YearsShare(t, 20000), "copies of one guest", func(w *world, copies int) {
		for i := range copies {
			before := newest(w.far.points(volume.CopyPrefix, "100")).id
			w.advance(sim.FiveYears / time.Duration(copies))
			w.office.write(rawDisk("100", 0), (copies-i)%8*4096, noise(uint64(i), 4096))
			w.far.await("new copy", 5*time.Minute, func() bool {
				copied := newest(w.far.points(volume.CopyPrefix, "100")).id != before
				if !copied {
					w.far.hurry("100")
				}
				return copied
			})
			if i%100 == 50 {
				w.restartBoth()
			}
		}
	})
}

// Goal: destroyed guests leave nothing behind at either site, once the admin has removed their copies.
func TestYears_MirroredGuests(t *testing.T) {
	compareAges(t, 2, sim.YearsShare(t, 2000), "mirrored guests destroyed", func(w *world, guests int) {
		office, far, batch := w.office, w.far, min(guests, 20)
		office.must(office.Node(1).SetTrash(w.t.Context(), "vms", 0))
		for first := 0; first < guests; first += batch {
			var ids []string
			for i := range batch {
				ids = append(ids, fmt.Sprint(200+first+i))
				office.create(ids[i], "vm"+ids[i], []byte(ids[i]))
			}
			far.awaitCopies(ids...)
			far.job(far.service().VerifyMirror, "office", ids...)
			images := office.find("images")
			for _, id := range ids {
				office.destroy(id)
				office.do(volume.Op{Kind: volume.RmDir, File: images.File, Gen: images.Gen, Name: id}) // as Proxmox does
			}
			w.advance(sim.FiveYears / time.Duration(guests/batch))
			far.await("news of the removal", 5*time.Minute, func() bool { return far.guest(ids[batch-1]).State == control.GuestRemoved })
			for _, id := range ids {
				_, err := far.service().RemoveMirror(w.t.Context(), "office", id)
				far.must(err)
			}
		}
	})
}
