package traffic

import (
	"reflect"
	"testing"
	"time"
)

// Goal: only followers that can take part get copies, and one relays only while the leader's own writes fill its port.
// Method: ten own entries are committed in each tick.
func TestRoute(t *testing.T) {
	both := []uint64{2, 3}
	for name, c := range map[string]struct {
		forwardedEntries int
		change           func(f []Follower)
		want             Route
	}{
		"one port":           {0, func([]Follower) {}, Route{both, 1, 2, true}},
		"a guest on node 2":  {2, func([]Follower) {}, Route{both, 1, 3, true}},
		"a busy guest":       {6, func([]Follower) {}, Route{both, 1, 0, false}},
		"one older":          {0, func(f []Follower) { f[0].Relays = false }, Route{both, 1, 3, true}},
		"both older":         {0, func(f []Follower) { f[0].Relays, f[1].Relays = false, false }, Route{both, 1, 0, false}},
		"one busy link":      {0, func(f []Follower) { f[0].Congested = false }, Route{both, 1, 2, false}},
		"a little behind":    {0, func(f []Follower) { f[1].Match -= 10 }, Route{both, 1, 2, true}},
		"after a stall":      {0, func(f []Follower) { f[1].Match -= min(f[1].Match, 200) }, Route{both, 1, 2, true}},
		"during a stall":     {0, func(f []Follower) { f[1].Match = min(f[1].Match, 300) }, Route{Sound: both[:1], Needed: 1}},
		"after a long stall": {0, func(f []Follower) { f[1].Match -= min(f[1].Match, 320) }, Route{Sound: both[:1], Needed: 1}},
		"far behind":         {0, func(f []Follower) { f[1].Match = 1 }, Route{Sound: both[:1], Needed: 1}},
		"fallback":           {0, func(f []Follower) { f[1].OnFallback = true }, Route{Sound: both[:1], Needed: 1}},
		"impaired":           {0, func(f []Follower) { f[0].Impaired, f[1].Impaired = true, true }, Route{Needed: 1}},
		"absent":             {0, func(f []Follower) { f[0].Alive, f[1].Alive = false, false }, Route{}},
	} {
		d, commit := NewDirector(0, 100*time.Millisecond, 0), uint64(0)
		var got Route
		for range 40 {
			for i := range 10 + c.forwardedEntries {
				origin := uint64(0)
				if i >= 10 {
					origin = 2
				}
				commit++
				d.NoteEntry(commit, 1<<20, origin, false)
			}
			followers := []Follower{{ID: 2}, {ID: 3}}
			for i := range followers {
				followers[i] = Follower{ID: followers[i].ID, Match: commit, Alive: true, KeepsCopies: true, Relays: true, Congested: true}
			}
			c.change(followers)
			d.Tick(commit, followers, true)
			got = d.Route(followers, 3)
		}
		if !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}
