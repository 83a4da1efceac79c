package group

import (
	"log/slog"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/quorum"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

func threeVoters() quorum.JointConfig {
	return quorum.JointConfig{quorum.MajorityConfig{1: {}, 2: {}, 3: {}}}
}

func newKeeper(now time.Duration) *leaseKeeper {
	l := &leaseKeeper{}
	l.init(Options{Lease: 300 * time.Millisecond, Clock: func() time.Duration { return now }})
	l.lead(newView(1, 5), threeVoters())
	return l
}

// Goal: the lease counts from the sending of the round that a majority answered, not from the
// answer, and only while the clock has not reached its end.
func TestLease_CountsFromSending(t *testing.T) {
	const sent = 10 * time.Second
	l, v := newKeeper(sent), newView(1, 5)
	l.renew(v, sent)
	if v.leased(sent) {
		t.Fatal("a lease without any answer")
	}
	l.answered(2, int64(sent), sent+200*time.Millisecond)
	l.renew(v, sent+200*time.Millisecond)
	if end := sent + 288*time.Millisecond; !v.leased(end-1) || v.leased(end) {
		t.Errorf("the lease must end at %s, ends at %s", end, time.Duration(v.leaseUntil.Load()))
	}
}

// Goal: a round from the future (another boot's clock) extends nothing.
func TestLease_FutureRound(t *testing.T) {
	l, v := newKeeper(time.Second), newView(1, 5)
	l.answered(2, int64(time.Hour), time.Second)
	l.renew(v, time.Second)
	if v.leased(time.Second) {
		t.Error("a round from the future gave a lease")
	}
}

// Goal: a lease that was given up for a transfer does not come back in its term, nor with other voters.
func TestLease_GivenUp(t *testing.T) {
	l, v := newKeeper(time.Second), newView(1, 5)
	l.answered(2, int64(time.Second), time.Second)
	l.renew(v, time.Second)
	l.giveUp(v, 0)
	l.setVoters(v, threeVoters())
	l.answered(3, int64(time.Second), time.Second)
	l.renew(v, time.Second)
	if v.leased(time.Second) {
		t.Error("the lease came back")
	}
}

// Goal: when the voters change the lease ends, until a majority of the new ones has answered.
func TestLease_OtherVoters(t *testing.T) {
	l, v := newKeeper(time.Second), newView(1, 5)
	l.answered(2, int64(time.Second), time.Second)
	l.renew(v, time.Second)
	l.setVoters(v, quorum.JointConfig{quorum.MajorityConfig{1: {}, 3: {}, 4: {}}})
	l.answered(2, int64(time.Second), time.Second)
	l.renew(v, time.Second)
	if v.leased(time.Second) {
		t.Error("a lease of the old majority's")
	}
	l.answered(4, int64(time.Second), time.Second)
	l.renew(v, time.Second)
	if !v.leased(time.Second) {
		t.Error("no lease of the new majority's")
	}
}

// Goal: an echo never carries a round of another term or leader: the leader may have rebooted.
func TestLease_EchoBelongsToTerm(t *testing.T) {
	l := newKeeper(0)
	l.promise(1, 5, 1000, 0)
	if got := l.echo(1, 5); got != 1000 {
		t.Errorf("echo %d, want 1000", got)
	}
	l.promise(1, 6, 7, 0)
	if got := l.echo(1, 6); got != 7 {
		t.Errorf("echo %d, want 7: rounds of term 5 count no more", got)
	}
	if got := l.echo(1, 5); got != 0 {
		t.Errorf("echo of term 5 is %d, want 0", got)
	}
}

// Goal: a promise forbids votes for others until it is over, also right after a start; a transfer
// that the leader asked for is let through.
func TestLease_Promise(t *testing.T) {
	vote := func(from uint64, ctx string) *raftpb.Message {
		return &raftpb.Message{Type: raftpb.MsgVote.Enum(), From: new(from), Context: []byte(ctx)}
	}
	l := newKeeper(time.Second)
	if !l.forbidsVote(vote(2, ""), time.Second+299*time.Millisecond) || l.forbidsVote(vote(2, ""), time.Second+300*time.Millisecond) {
		t.Error("a start must wait out one lease, no more")
	}
	l.promise(1, 5, 1, 2*time.Second)
	at := 2*time.Second + 100*time.Millisecond
	if !l.forbidsVote(vote(3, ""), at) {
		t.Error("voted for another during the promise")
	}
	if l.forbidsVote(vote(1, ""), at) || l.forbidsVote(vote(3, campaignTransfer), at) {
		t.Error("the leader itself and its transfer must pass")
	}
}

// Goal: a vote request that came just before a promise ended, and is looked at after it, is heard: nobody would let it go later.
func TestGroup_VoteAfterPromise(t *testing.T) {
	now := time.Hour
	opt := testOptions()
	opt.Clock = func() time.Duration { return now }
	log := slog.New(slog.DiscardHandler)
	mem := raft.NewMemoryStorage()
	if err := mem.ApplySnapshot(&raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: proto.Uint64(1), Term: proto.Uint64(1),
		ConfState: &raftpb.ConfState{Voters: []uint64{1, 2, 3}}}}); err != nil {
		t.Fatal(err)
	}
	rn, err := raft.NewRawNode(&raft.Config{ID: 2, ElectionTick: 2, HeartbeatTick: 1, Storage: mem, MaxInflightMsgs: 1, Logger: raftLogger{log}})
	if err != nil {
		t.Fatal(err)
	}
	g := &Group{self: 2, opt: opt, raft: rn, store: &storage{}, Log: log, campaign: newCampaign(2, 0), members: map[uint64]*member{}}
	g.lease.init(opt)
	now += opt.Lease
	g.step(&event{at: now - 1, msg: &raftpb.Message{Type: raftpb.MsgPreVote.Enum(), From: proto.Uint64(1), To: proto.Uint64(2),
		Term: proto.Uint64(2), Index: proto.Uint64(1), LogTerm: proto.Uint64(1)}})
	if len(g.campaign.held) > 0 {
		t.Error("it is held")
	}
}
