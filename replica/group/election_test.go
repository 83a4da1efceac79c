package group

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// Goal: who may not vote yet keeps the request, one of each node, until there is another leader or term; a hand-over's passes.
func TestCampaign_Holds(t *testing.T) {
	ask := func(from uint64, context string) *raftpb.Message {
		return &raftpb.Message{Type: raftpb.MsgVote.Enum(), From: new(from), Context: []byte(context)}
	}
	c := newCampaign(1, 0)
	if c.holds(ask(2, ""), false) {
		t.Error("held without a reason")
	}
	for range 2 {
		if !c.holds(ask(2, ""), true) || len(c.held) != 1 {
			t.Errorf("a promise binds, and %d requests are held", len(c.held))
		}
	}
	c.gone = 3
	if !c.holds(ask(2, ""), false) || c.holds(ask(2, campaignTransfer), false) {
		t.Error("while the leader's process is gone only who was asked by it may have the vote")
	}
	if c.changed(0); len(c.held) != 0 || c.gone != 0 {
		t.Errorf("in a new term %d requests are held, for %d", len(c.held), c.gone)
	}
}

// Goal: a member with a slow log lets others try for slowYield after the leader was lost, and as long after each vote for another member, but not for ever.
func TestCampaign_Yields(t *testing.T) {
	c := newCampaign(1, 0)
	c.lost(time.Minute, time.Minute)
	for _, s := range []struct {
		voted, now time.Duration // since the loss
		yields     bool
	}{
		{0, slowYield - 1, true}, {0, slowYield, false},
		{slowYield, 2*slowYield - 1, true}, {slowYield, 2 * slowYield, false},
		{5 * slowYield, 4*slowYield - 1, true}, {5 * slowYield, 4 * slowYield, false},
	} {
		if s.voted > 0 {
			c.noteVote(2, time.Minute+s.voted)
		}
		if got := c.yields(time.Minute + s.now); got != s.yields {
			t.Errorf("%s after the loss, and a vote for another after %s: yields %t", s.now, s.voted, got)
		}
	}
}

// Goal: from its fourth campaign on a candidate counts only every second tick, then every fourth, every eighth; a leader ends that.
func TestCampaign_Waits(t *testing.T) {
	c := newCampaign(1, 0)
	for stood, want := range []int{64, 64, 64, 64, 32, 16, 8, 8} {
		counted := 0
		for tick := range uint64(64) {
			if !c.waits(tick) {
				counted++
			}
		}
		if counted != want {
			t.Errorf("after %d campaigns %d of 64 ticks count, want %d", stood, counted, want)
		}
		c.noteVote(1, 0)
	}
	if c.changed(2); c.waits(1) {
		t.Error("there was a leader, and it still waits")
	}
}
