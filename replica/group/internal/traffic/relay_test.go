package traffic

import (
	"testing"
	"time"
)

// Goal: relays are used nearly all the time where they help, and seldom or never elsewhere. Method: without relays,
// ten entries are committed in each tick.
func TestRoute(t *testing.T) {
	for name, c := range map[string]struct {
		relayedEntries, forwardedEntries int
		change                           func(f []Follower)
		first                            uint64
		leastPercent, mostPercent        int
	}{
		"one port":          {20, 0, func([]Follower) {}, 2, 97, 99},
		"mesh":              {10, 0, func([]Follower) {}, 2, 1, 3},
		"a guest on node 2": {20, 2, func([]Follower) {}, 3, 97, 99},
		"a busy guest":      {20, 5, func([]Follower) {}, 0, 0, 0},
		"one older":         {20, 0, func(f []Follower) { f[0].Relays = false }, 3, 97, 99},
		"both older":        {20, 0, func(f []Follower) { f[0].Relays, f[1].Relays = false, false }, 0, 0, 0},
		"one busy link":     {20, 0, func(f []Follower) { f[0].Congested = false }, 0, 0, 0},
		"fallback":          {20, 0, func(f []Follower) { f[1].OnFallback = true }, 0, 0, 0},
		"impaired":          {20, 0, func(f []Follower) { f[1].Impaired = true }, 0, 0, 0},
	} {
		const ticks = 3000
		d := NewDirector(0, 100*time.Millisecond, 0)
		commit, entries, relayedTicks := uint64(0), 10, 0
		for range ticks {
			for i := range entries {
				commit++
				d.NoteEntry(commit, 1<<20, map[bool]uint64{true: 2}[i < c.forwardedEntries])
			}
			var followers []Follower
			for _, id := range []uint64{2, 3} {
				followers = append(followers, Follower{ID: id, Match: commit, Alive: true, KeepsCopies: true, Relays: true, Congested: true})
			}
			c.change(followers)
			d.Tick(commit, followers, true)
			switch route := d.Route(followers, OwnWrites{Queued: true}); route.First {
			case 0:
				entries = 10
			case c.first:
				entries, relayedTicks = c.relayedEntries, relayedTicks+1
			default:
				t.Fatalf("%s: the route is %+v", name, route)
			}
		}
		if percent := 100 * relayedTicks / ticks; percent < c.leastPercent || percent > c.mostPercent {
			t.Errorf("%s: relays are used for %d %% of the time", name, percent)
		}
	}
}
