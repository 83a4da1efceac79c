package lead

import (
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
)

// drawbacks is the order, from the weightiest. Each makes a member worse than one from withDrawbacks(0).
var drawbacks = []struct {
	reason Reason
	give   func(*Member)
}{
	{StalledDisk, func(m *Member) { m.Stalled = true }},
	{UnreachableVoters, func(m *Member) { m.Links += VoterCost }},
	{NoSpace, func(m *Member) { m.Space = Full }},
	{SlowLog, func(m *Member) { m.Slow = SlowLog }},
	{FaultyLinks, func(m *Member) { m.Links += NodeCost }},
	{Chosen, func(m *Member) { m.Chosen = false }},
	{SlowPort, func(m *Member) { m.PortBytesPerSecond = 1 }},
	{Guests, func(m *Member) { m.HasGuests = false }},
	{Balance, func(m *Member) { m.LeadsFewer = false }},
}

func bitOf(drawback int) int { return 1 << (len(drawbacks) - 1 - drawback) }

// withDrawbacks returns a member with a set of drawbacks. A larger set, read as a number, is worse.
func withDrawbacks(id uint64, set int) Member {
	m := Member{ID: id, Chosen: true, PortBytesPerSecond: 10, HasGuests: true, LeadsFewer: true}
	for i, d := range drawbacks {
		if set&bitOf(i) != 0 {
			d.give(&m)
		}
	}
	return m
}

// Goal: for all combinations of drawbacks on two members, the weightiest difference decides, and is the reason.
func TestBetter_AllCombinations(t *testing.T) {
	for own := range 1 << len(drawbacks) {
		for theirs := range 1 << len(drawbacks) {
			other, want := withDrawbacks(2, theirs), Elected
			for i := len(drawbacks) - 1; i >= 0 && own > theirs; i-- {
				if (own^theirs)&bitOf(i) != 0 {
					want = drawbacks[i].reason
				}
			}
			if want.Fault() == "" && other.Slow != 0 {
				want = Elected
			}
			if to, why := Better(withDrawbacks(1, own), []Member{other}); why != want || (to == 2) != (want != Elected) {
				t.Fatalf("%09b beside %09b hands over to %d for %s, want %s", own, theirs, to, why, want)
			}
		}
	}
}

// Goal: with steady facts, no member leads twice, and the last one has the least faults.
func TestBetter_Settles(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	for range 50000 {
		var all []Member
		for id := range 3 + r.Uint64N(3) {
			m := withDrawbacks(id+1, r.Int()&r.Int())
			m.PortBytesPerSecond, m.Load, m.ApplyLags, m.Synced = r.Int64N(6), r.IntN(12), r.IntN(5) == 0, r.Uint64N(100)
			all = append(all, m)
		}
		var led []uint64
		for id := uint64(1); id != 0; id, _ = Better(all[id-1], slices.Concat(all[:id-1], all[id:])) {
			if slices.Contains(led, id) {
				t.Fatalf("after %v, member %d leads again: %+v", led, id, all)
			}
			led = append(led, id)
		}
		for _, m := range all {
			if fault, exists := Obstacle(m, all[led[len(led)-1]-1]); exists {
				t.Fatalf("the last of %v has the fault %s: %+v", led, fault, all)
			}
		}
	}
}

func TestBetter_Targets(t *testing.T) {
	slow, cut := Member{Slow: SlowPool}, Member{Links: VoterCost}
	for _, c := range []struct {
		name   string
		leader Member
		others []Member
		want   uint64
	}{
		{"the best of the better", Member{Space: NoWrites}, []Member{{ID: 2, Space: Full}, {ID: 3, Load: 20}}, 3},
		{"none that is behind", slow, []Member{{ID: 2, Behind: true}}, 0},
		{"the lower load", slow, []Member{{ID: 2, Load: 3, Synced: 9}, {ID: 3}}, 3},
		{"one that has applied its log", slow, []Member{{ID: 2, ApplyLags: true, HasGuests: true}, {ID: 3, Load: 20}}, 3},
		{"no degraded node for its guests", Member{}, []Member{{ID: 2, HasGuests: true, Load: 16}}, 0},
		{"0.5.0 would hand back", cut, []Member{{ID: 2, Slow: SlowLog, Release: Release05}}, 0},
		{"0.6.0 stays for its links", cut, []Member{{ID: 2, Slow: SlowLog, Release: Release06}}, 2},
		{"0.6.0 does not stay for its space", Member{Space: Full}, []Member{{ID: 2, Slow: SlowLog, Release: Release06}}, 0},
	} {
		if to, _ := Better(c.leader, c.others); to != c.want {
			t.Errorf("%s: got member %d, want %d", c.name, to, c.want)
		}
	}
}

// Goal: the manual names every reason, and has those of the ranking in their order.
func TestReasons_InManual(t *testing.T) {
	page, err := os.ReadFile("../../../docs/network.md")
	if err != nil {
		t.Fatal(err)
	}
	at := func(r Reason) int { return strings.Index(string(page), "`"+r.String()+"`") }
	for r := range reasonCount {
		if at(r) < 0 {
			t.Errorf("the manual lacks %s", r)
		}
	}
	for i, d := range drawbacks[1:] {
		if at(d.reason) < at(drawbacks[i].reason) {
			t.Errorf("the manual has %s before %s", d.reason, drawbacks[i].reason)
		}
	}
}
