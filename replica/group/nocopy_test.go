package group

import (
	"log/slog"
	"testing"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// Goal: Raft's log and its messages hold the proposer's own copy of the data. A follower that does not
// answer is still sent only a bounded amount, and once it has answered Raft copies nothing again.
func TestPropose_WithoutCopy(t *testing.T) {
	const budget = 16 << 20
	store := raft.NewMemoryStorage()
	err := store.ApplySnapshot(&raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{
		Index: new(uint64(1)), Term: new(uint64(1)), ConfState: &raftpb.ConfState{Voters: []uint64{1}, Learners: []uint64{2}}}})
	if err != nil {
		t.Fatal(err)
	}
	node, err := raft.NewRawNode(&raft.Config{ID: 1, ElectionTick: 10, HeartbeatTick: 1, Storage: store, MaxSizePerMsg: maxMsgBytes,
		MaxInflightMsgs: maxInflightMsgs, MaxInflightBytes: budget / 2, Logger: raftLogger{slog.New(slog.DiscardHandler)}})
	if err != nil {
		t.Fatal(err)
	}
	g := &Group{self: 1, raft: node, host: loneHost{}, opt: Options{UnderWayBytes: budget}}
	var last *raftpb.Entry
	sentBytes := 0
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		for node.HasReady() {
			rd := node.Ready()
			g.restoreData(rd.Entries)
			for _, e := range rd.Entries {
				last = e
			}
			for _, m := range rd.Messages {
				for _, e := range m.GetEntries() {
					sentBytes += len(e.GetData())
				}
			}
			if err := store.Append(rd.Entries); err != nil {
				t.Fatal(err)
			}
			node.Advance(rd)
		}
	}
	acknowledge := func() {
		must(node.Step(&raftpb.Message{Type: raftpb.MsgAppResp.Enum(), From: new(uint64(2)), Term: last.Term, Index: last.Index}))
	}
	propose := func() (copied bool) {
		g.accepted = []*proposal{newProposal(make([]byte, 1<<20))}
		must(g.stepProposals(g.accepted, 1<<20))
		if len(last.GetData()) != 1<<20 {
			t.Fatalf("entry %d has %d bytes", last.GetIndex(), len(last.GetData()))
		}
		return &last.Data[0] != &g.accepted[0].data[0]
	}
	must(node.Campaign())
	acknowledge()
	if propose() || sentBytes != 1<<20 {
		t.Errorf("the first entry was copied, or %d bytes were sent", sentBytes)
	}
	for range 40 {
		propose()
	}
	if want := budget/2 + budget/uncountedShare; sentBytes != want {
		t.Errorf("%d bytes are in flight to a silent follower, want %d", sentBytes, want)
	}
	if acknowledge(); propose() {
		t.Error("an entry was copied although nothing is in flight")
	}
}
