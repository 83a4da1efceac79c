package group

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"trinas/replica/disk"
	"trinas/replica/group/internal/admit"
	"trinas/replica/transport"
	"trinas/replica/volume"
	"trinas/replica/wal"
)

// Goal: a group counts as used by one operation at a time however many answers come in a round, and no longer once two
// operations are in one, or in flight.
func TestGroup_Calm(t *testing.T) {
	entries := func(n int) event { return event{msg: &raftpb.Message{Entries: make([]*raftpb.Entry, n)}} }
	answer, propose := event{msg: &raftpb.Message{}}, event{prop: newProposal(nil)}
	applied := event{msg: &raftpb.Message{Type: raftpb.MsgStorageApplyResp.Enum(), Entries: make([]*raftpb.Entry, 1)}}
	for name, test := range map[string]struct {
		round    []event
		inFlight int
		calm     bool
	}{
		"nothing to do":                   {nil, 0, true},
		"answers of all":                  {[]event{answer, answer, answer, {tick: true}}, 1, true},
		"a proposal, the last's answers":  {[]event{answer, propose, answer, applied}, 1, true},
		"a follower's entry, a heartbeat": {[]event{entries(1), answer}, 0, true},
		"two proposals":                   {[]event{propose, propose}, 2, false},
		"one proposal beside another":     {[]event{propose}, 2, false},
		"answers, two under way":          {[]event{answer}, 2, false},
		"a follower's two entries":        {[]event{entries(2)}, 0, false},
		"the same in two messages":        {[]event{entries(1), entries(1)}, 0, false},
	} {
		g := &Group{}
		g.proposed.init(1<<20, nil)
		for range inlineAfterRounds {
			g.countOperations(nil)
		}
		for range test.inFlight {
			_, _ = g.proposed.queue.Enter(t.Context(), admit.Request{}, nil)
		}
		g.countOperations(test.round)
		if got := g.singleOpRounds > inlineAfterRounds; got != test.calm {
			t.Errorf("%s: calm %v, want %v", name, got, test.calm)
		}
	}
}

// slowMachine applies nothing before it is told to.
type slowMachine struct {
	StateMachine
	index, term uint64
	conf        []byte
	apply       chan struct{}
}

func (m slowMachine) Applied() (index, term uint64) { return m.index, m.term }
func (m slowMachine) Conf() []byte                  { return m.conf }
func (m slowMachine) Close() error                  { return nil }

func (m slowMachine) Apply(uint64, uint64, []byte) (volume.Result, error) {
	<-m.apply
	return volume.Result{}, nil
}

// loneHost is a node that nothing troubles.
type loneHost struct{ Host }

func (loneHost) IsWitness(uint64) bool       { return false }
func (loneHost) LinkFaults() []LinkFault     { return nil }
func (loneHost) SlowLog() bool               { return false }
func (loneHost) Loss() uint64                { return 0 }
func (loneHost) LeftOut() func(uint64) bool  { return nil }
func (loneHost) Quota() uint64               { return 0 }
func (loneHost) KeepsTrash() bool            { return false }
func (loneHost) TrashPath(*volume.Op) string { return "" }
func (loneHost) MayRelease() bool            { return false }
func (loneHost) Room() FreeSpace             { return 1 << 30 }
func (loneHost) NameOf(uint64) string        { return "a" }

// nowhere is a network that loses everything.
type nowhere struct{ Network }

func (nowhere) Send(uint64, []transport.Message) (dropped bool) { return false }

// Goal: a member that has much to apply reads none of it for an election: it would vote for nobody, and hear nobody, until that was
// done. Method: the log, which keeps nothing in memory, is read for who applies, and no more for a campaign.
func TestGroup_StandsWithoutReading(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem, log := disk.NewMem(1), slog.New(slog.DiscardHandler)
		opt := testOptions()
		l, err := wal.Open(mem.FS().Sub("log"), wal.Options{SegmentBytes: 64 << 20, CacheBytes: 1}, log)
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		const entries = 40 // of 1 MiB: a fifth of them are handed to who applies at once
		a := wal.Append{Group: l.Group(oneGroup), Sync: true, HardState: &raftpb.HardState{Term: proto.Uint64(1), Commit: proto.Uint64(entries)}}
		for i := uint64(2); i <= entries; i++ {
			a.Entries = append(a.Entries, &raftpb.Entry{Term: proto.Uint64(1), Index: &i, Data: make([]byte, 1<<20)})
		}
		l.Group(oneGroup).Reset(1, 1, nil)
		l.Append(a)
		m := slowMachine{index: 1, term: 1, conf: Configuration(1, 2, 3), apply: make(chan struct{})}
		synctest.Wait()
		reads := 0
		mem.OnOp(func(op, _ string, _, _ int64) error {
			if op == "read" {
				reads++
			}
			return nil
		})
		g, err := Open(Config{ID: oneGroup, Name: "cluster", Self: 1, Options: opt, Net: nowhere{}, Log: l, Machine: m, Host: loneHost{}})
		if err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		before, refused := reads, false
		g.post(event{call: func() {
			g.askForVotes()
			refused = g.raft.BasicStatus().RaftState == raft.StateFollower
		}})
		if before == 0 || reads != before || refused {
			t.Errorf("%d reads for who applies, %d more for a campaign; refused: %v", before, reads-before, refused)
		}
		mem.OnOp(nil)
		close(m.apply)
		_ = g.Close()
	})
}

const oneGroup = 1

// testOptions are those of a node, with a log that says nothing.
func testOptions() Options {
	return Options{Heartbeat: 100 * time.Millisecond, Election: time.Second, Lease: 300 * time.Millisecond, UnderWayBytes: 32 << 20, LogBytes: 2 << 30,
		Log: slog.New(slog.DiscardHandler), WallClock: time.Now, Clock: func() time.Duration { return time.Duration(time.Now().UnixNano()) }}
}
