package protect

import (
	"fmt"
	"path"
	"testing"
	"testing/synctest"
	"time"

	"trinas/agent/control"
	"trinas/replica/sim"
	"trinas/replica/volume"
)

// footprintAfter runs a history on a site whose guest 100 gets a point whenever an hour has passed.
func footprintAfter(t *testing.T, keep string, history func(*site)) (f sim.Footprint) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, 6802, true, sim.SmallLog)
		s.restartAll(0)
		s.create(100, "shop")
		s.protect(control.ProtectRequest{Keep: keep, EverySec: 3600})
		time.Sleep(time.Second) // until all nodes know the schedule
		s.runRound()
		history(s)
		s.restartAll(0) // the jumps of the clocks no longer count
		s.runRound()
		if problems := s.service(s.Primary(s.vol)).Problems(); len(problems) > 0 {
			t.Errorf("the problems are %+v", problems)
		}
		f = s.Footprint(7, map[string]func() any{"points": func() any {
			p, err := s.service(1).Protection(t.Context(), "", "", true)
			s.must(err)
			return p
		}})
	})
	return f
}

// runRound does the primary's scheduled work now. Waiting for its ticks would take most of the test's time.
func (s *site) runRound() {
	s.t.Helper()
	for range 100 {
		for id := uint64(1); id <= 3; id++ {
			if led := s.service(id).ledVolumes(); len(led) > 0 && led[0].runRound(s.t.Context(), &progress{}) {
				return
			}
		}
		time.Sleep(time.Second) // for a primary, or for merges
	}
	s.t.Fatalf("no round completes: %+v", s.protection())
}

// advance moves the wall clocks to the start of a later hour.
func (s *site) advance(by time.Duration) {
	now := s.Node(1).WallClock()
	s.ahead.Add(int64(now.Add(max(by, time.Hour)).Truncate(time.Hour).Sub(now)))
}

// restartAll restarts all nodes, with services that run no rounds of their own. The trash and the points
// get older meanwhile.
func (s *site) restartAll(older time.Duration) {
	for _, stop := range s.stops {
		stop()
	}
	s.Close()
	for id := uint64(1); id <= 3; id++ {
		if older > 0 {
			s.AgeSnapshots(id, older)
		}
		s.Start(id)
		s.startService(id)
		s.stops[id-1]()
	}
	s.Primary(s.vol)
}

// letDaysPass ends the time for which the trash and the points of destroyed guests are kept.
func (s *site) letDaysPass() {
	s.runRound()
	time.Sleep(75 * time.Second) // until the nodes have saved the ages
	s.restartAll(4 * day)
	s.runRound()
}

// Goal: a guest that has had tens of thousands of points costs as much as one that has just got as many
// as its rules keep. Method: the guest writes before each point. The young one gets a point a month.
func TestYears_Points(t *testing.T) {
	const keep, kept = "last=4,daily=3,weekly=2,monthly=3", 12
	points := sim.YearsShare(t, 40000)
	history := func(points int, every time.Duration) func(*site) {
		return func(s *site) {
			disk := s.find(diskPath(100, 0))
			for i := range points {
				// The last points are alike in both clusters, so that the rules keep the same data.
				if points-i <= 2*kept {
					every = 31 * day
				}
				s.do(volume.Op{Kind: volume.Write, File: disk.File, Gen: disk.Gen, Offset: uint64((points - i) % 8 * 4096), Data: block(fmt.Sprint(i))})
				s.advance(every)
				s.runRound()
				if newest := s.guest("100").NewestPoint; s.Node(1).WallClock().Sub(newest) >= time.Hour {
					s.t.Fatalf("point %d was not taken: the newest is of %s", i, newest)
				}
				if i%100 == 99 {
					s.restartAll(0)
				}
			}
			s.restartAll(0)
			s.runRound()
			if g := s.guest("100"); g.PointCount != kept {
				s.t.Errorf("the guest has %d points, want %d", g.PointCount, kept)
			}
		}
	}
	young := footprintAfter(t, keep, history(2*kept, 0))
	old := footprintAfter(t, keep, history(points, sim.FiveYears/time.Duration(points)))
	old.ExpectLike(t, young, fmt.Sprintf("%d points of one guest", points))
}

// Goal: destroyed guests leave nothing behind once their trash and their points have expired.
// Method: guests come and go in batches. Half of them get new numbers, and half get used ones.
func TestYears_Guests(t *testing.T) {
	guests := sim.YearsShare(t, 4000)
	history := func(guests int) func(*site) {
		return func(s *site) {
			batch := min(guests/2, 100)
			batches := guests / batch
			for b := range batches {
				var ids []int
				for i := range batch {
					ids = append(ids, 200+i+i%2*b*batch)
					s.create(ids[i], fmt.Sprint("vm", b*batch+i))
				}
				for range 2 {
					s.advance(sim.FiveYears / time.Duration(2*batches))
					s.runRound()
				}
				if g := s.guest(fmt.Sprint(ids[0])); g.PointCount != 2 {
					s.t.Fatalf("want two points: %+v", g)
				}
				for _, id := range ids {
					s.destroy(id)
					images := s.find("images")
					s.do(volume.Op{Kind: volume.RmDir, File: images.File, Gen: images.Gen, Name: path.Base(path.Dir(diskPath(id, 0)))}) // as Proxmox does
				}
				s.letDaysPass()
			}
			// A node counts the age of a destroyed guest's points only from its first round as the primary.
			for try := 0; len(s.protection().Guests) > 1; try++ {
				if s.letDaysPass(); try == 3 {
					s.t.Fatalf("%d guests still have points", len(s.protection().Guests))
				}
			}
		}
	}
	young := footprintAfter(t, "last=2", history(2))
	footprintAfter(t, "last=2", history(guests)).ExpectLike(t, young, fmt.Sprintf("%d guests created and destroyed", guests))
}
