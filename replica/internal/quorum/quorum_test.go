package quorum

import (
	"slices"
	"strings"
	"testing"
)

// ids converts "123" to the nodes 1, 2 and 3.
func ids(digits string) (nodes []uint64) {
	for _, d := range digits {
		nodes = append(nodes, uint64(d-'0'))
	}
	return nodes
}

// Goal: Spare and HasMajority follow Raft's rule, also in a joint configuration, and count no two
// nodes that do not reach each other.
func TestSpare(t *testing.T) {
	for _, c := range []struct {
		name                           string
		incoming, outgoing, up, broken string
		want                           int
	}{
		{"no configuration", "", "", "123", "", -1},
		{"one voter", "1", "", "1", "", 0},
		{"two voters need each other", "12", "", "12", "", 0},
		{"one of two", "12", "", "1", "", -1},
		{"three voters", "123", "", "123", "", 1},
		{"two of three", "123", "", "13", "", 0},
		{"one of three", "123", "", "3", "", -1},
		{"four tolerate no more than three", "1234", "", "1234", "", 1},
		{"two of four", "1234", "", "12", "", -1},
		{"five voters", "12345", "", "12345", "", 2},
		{"a learner adds nothing", "123", "", "124", "", 0},
		{"a learner replaces no voter", "123", "", "14", "", -1},
		{"joint, all up", "124", "123", "1234", "", 1},
		{"joint, the departing voter is down", "124", "123", "124", "", 0},
		{"joint, only the new voters have a majority", "124", "123", "14", "", -1},
		{"joint, only the old voters have a majority", "124", "123", "13", "", -1},
		{"joint, growing from one voter", "123", "1", "123", "", 0},
		{"a broken link", "123", "", "123", "23", 0},
		{"a link that both ends report", "123", "", "123", "23 32", 0},
		{"a broken link in the only majority", "123", "", "23", "23", -1},
		{"a broken link to a node that is down", "12345", "", "1234", "15", 1},
		{"a broken link to a learner", "123", "", "1234", "41", 1},
		{"one node reaches no other", "12345", "", "12345", "12 13 14 15", 1},
		{"two separate broken links", "12345", "", "12345", "12 34", 0},
	} {
		v := Voters{Incoming: ids(c.incoming), Outgoing: ids(c.outgoing)}
		var broken []BrokenLink
		for pair := range strings.FieldsSeq(c.broken) {
			broken = append(broken, BrokenLink(ids(pair)))
		}
		if got := v.Spare(ids(c.up), broken); got != c.want {
			t.Errorf("%s: %d may fail, want %d", c.name, got, c.want)
		}
		if got := v.HasMajority(ids(c.up)); c.broken == "" && got != (c.want >= 0) {
			t.Errorf("%s: HasMajority is %t", c.name, got)
		}
	}
}

// Goal: the margin and ok-to-stop cannot disagree: the loss of the most important node lowers the
// margin by exactly one. Method: every combination of broken links between five voters.
func TestSpare_AgreesWithStoppingEachNode(t *testing.T) {
	nodes := ids("12345")
	var links []BrokenLink
	for i, a := range nodes {
		for _, b := range nodes[i+1:] {
			links = append(links, BrokenLink{a, b})
		}
	}
	for mask := range 1 << len(links) {
		var broken []BrokenLink
		for i, l := range links {
			if mask>>i&1 != 0 {
				broken = append(broken, l)
			}
		}
		worst := len(nodes)
		for i := range nodes {
			worst = min(worst, Of(nodes).Spare(slices.Delete(slices.Clone(nodes), i, i+1), broken))
		}
		if spare := Of(nodes).Spare(nodes, broken); worst != max(spare-1, -1) {
			t.Fatalf("broken links %v: %d may fail, but %d after one has stopped", broken, spare, worst)
		}
	}
}

// Goal: the search ends in the largest cluster. Without its bound, it would try 2^30 subsets.
func TestSpare_Bounded(t *testing.T) {
	var nodes []uint64
	var broken []BrokenLink
	for id := range uint64(64) {
		if nodes = append(nodes, id); id < 60 && id%2 == 0 {
			broken = append(broken, BrokenLink{id, id + 1})
		}
	}
	if got := Of(nodes).Spare(nodes, broken); got != 1 {
		t.Errorf("%d may fail, want 1", got)
	}
}
