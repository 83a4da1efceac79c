// Package group is a node's member of one Raft group, whatever that replicates: a volume, or the cluster's own state.
//
// Entries go to the log of the node (replica/wal) and to the other members at the same time, and to a Machine once a majority has them on
// disk. The member that leads answers reads by a lease, or by a round that asks the others. Who lags is brought up to date.
//
// It must never answer for an entry that a majority has not synced, never answer a read without a lease, a
// round or a grant, never vote twice in a term, and never go on after its log has failed.
//
// The way through it is in replica/replica.go. Of the node it knows what Host says; of Raft nobody else knows more than messages.
//
// Floor 2.
package group

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/transport"
	"trinas/replica/volume"
	"trinas/replica/wal"
)

// StateMachine is what a group's committed entries change: a volume, or the cluster's own state.
// Apply is called by one goroutine in index order; its error means that this replica is broken.
type StateMachine interface {
	Apply(index, term uint64, data []byte) (volume.Result, error)
	Applied() (index, term uint64)
	Conf() []byte                                    // the group's raftpb.ConfState as of Applied, marshalled
	ApplyConf(index, term uint64, conf []byte) error // as Apply, of an entry that changed Conf
	Position() (index, term uint64, conf []byte)     // Applied and Conf in one look
	Checkpoint(ctx context.Context) (index uint64, err error)
	Close() error
}

// snapshotter is a machine small enough to travel whole inside a snapshot message.
type snapshotter interface {
	Snapshot() (data []byte, index, term uint64, conf []byte)
	Restore(data []byte, index, term uint64, conf []byte) error
}

// Bounds on what a group keeps in memory and sends ahead.
const (
	maxMsgBytes     = 1 << 20 // entries in one append message (one entry may be larger)
	maxInflightMsgs = 512     // append messages under way to one replica; their bytes: half of Options.UnderWayBytes
	maxApplyBytes   = 8 << 20 // committed entries handed to the applier at once; a quarter of Options.UnderWayBytes where that is less
)

// Group is this node's member of one Raft group.
//
// Raft's state has one owner at a time: whoever holds the baton (running). post hands in work;
// when nobody holds the baton the caller takes it and works until the inbox is empty, so that an
// operation on an idle group needs no wake-up of another goroutine.
type Group struct {
	ID     uint64
	Name   string // for messages: "volume vmstore", "cluster"
	self   uint64
	opt    Options
	net    Network
	Log    *slog.Logger
	sm     StateMachine
	wal    *wal.Log
	store  *storage
	Volume *volume.Volume // sm, when the group is a volume's
	host   Host

	mu      sync.Mutex
	inbox   []event
	running bool
	closed  bool

	// Owned by the baton holder.
	raft             *raft.RawNode
	round            []event       // what is worked on; a zero event is done
	moment           time.Duration // the newest at of this round so far: a time that has been; 0: none
	batch            []*proposal   // proposals to be stepped as one: of this round, and of those before it that waited for company
	singleOpRounds   int           // rounds in a row with one operation at most
	idle             int           // ticks since the last operation or read
	readBefore       uint64        // reads, as of the last tick
	inline           bool          // this is one of many such rounds, and its caller may wait for the disk
	logWakePending   bool          // the log has something from a quiet round, and was not woken
	applyWakePending bool          // the same of the applier
	accepted         []*proposal   // stepped; their entries are in the next Ready
	term             uint64
	vote             uint64
	durable          uint64 // the log has the entries up to here as Raft has them; above it may still have others in their place
	outbox           map[uint64][]transport.Message
	commits          map[uint64]*raftpb.Message // append messages that only carry a commit index, held back until the next tick or a real one
	lease            leaseKeeper
	early            early
	bursts           bursts
	senders          senders
	marks            commitMarks
	reads            readQueue
	installing       bool // a snapshot is: what Raft wants appended waits in deferred
	deferred         []*raftpb.Message
	rooms            map[uint64]FreeSpace     // as leader: what members have told of their disks
	rejectedEntries  rejectedEntries          // for want of room
	slow             map[uint64]bool          // as leader: whether their log is slow, by members that have told
	snapshots        map[uint64]time.Duration // as leader: since when members have been waited for that were sent a snapshot
	campaign         campaign
	amnesia          amnesia
	divergence       divergence
	losses           map[uint64]known         // what other members have forgotten, by node
	answered         map[uint64]bool          // as leader: members that have answered an append of this term
	heard            map[uint64]time.Duration // when members have last sent or answered a heartbeat, or a request for votes
	witnessTracker   witnessTracker
	links            linkState

	witnessReaches NodeSet // as it has stated last

	applyPlace    applyPlace // the node's tick only
	readLeases    readLeases
	followerReads followerReads

	view          atomic.Pointer[View]
	entered       atomic.Pointer[entered]
	ticks         atomic.Uint64 // handled (Vital)
	election      time.Duration // Options.Election
	proposed      proposals
	applied       watermark
	queue         applyQueue
	deposits      depositQueue
	majority      atomic.Uint64 // the room that a majority has, as leader
	noWritesSince atomic.Int64  // when a write first found no space even for overwrites, by the clock; 0: there is some
	freeing       freeing
	source        tableSource
	resync        resyncState
	readers       objectReaders
	unsettled     chan struct{} // wakes settleLoop (1 buffered)
	failure       atomic.Pointer[error]
	count         counters
	checkpointed  atomic.Uint64   // index of the newest checkpoint made since the start
	replayTo      uint64          // entries up to here were committed at the start; 0: they were few (ReplayedMuch)
	ctx           context.Context // ends when the group closes
	end           context.CancelFunc
	stopped       sync.WaitGroup
}

// Config is what a member is opened with.
type Config struct {
	ID   uint64
	Name string // for messages: "vmstore", "cluster"
	Self uint64 // this node

	Options Options
	Net     Network
	Log     *wal.Log
	Machine StateMachine
	Host    Host
}

// Options are the same for all groups of a node; replica.Options explains them.
type Options struct {
	Heartbeat, Election, Lease time.Duration
	ConfirmReads               bool
	Clock                      func() time.Duration
	WallClock                  func() time.Time

	LogBytes             int64
	UnderWayBytes        int64
	ReserveBytes         uint64
	ResyncBytesPerSecond int64

	FallbackBytesPerSecond int64 // for all resyncs of this node over fallback links together
	FallbackPace           *RateLimiter

	Changes *RecentWrites // of this node; with volumes
	Buffer  Buffer        // the same

	Log     *slog.Logger
	Applied func(vol volume.ID, index uint64, kind volume.Kind, digest func(objects bool) ([32]byte, error))
	Closing <-chan struct{} // closed when the node stops
}

// Network carries messages and calls to the other members.
type Network interface {
	Send(to uint64, ms []transport.Message) (dropped bool)
	Call(ctx context.Context, to uint64, parts ...[]byte) ([]byte, error)
	Free(answer []byte) // takes the memory of Call's answer back; not required
	Connected(to uint64) bool
}

// Host is the node that a group's member is on: it is asked what the group needs to know of it, and told what the group cannot
// bear alone. Its methods must not block, but for Mend, ReleaseBallast, KeepReceipts and AwaitContact.
type Host interface {
	LogFailed(error)
	ReleaseBallast()   // frees a little space on a full disk
	Failed()           // this member has, and Failure says why
	Room() FreeSpace   // what this node's disk can still take
	SlowLog() bool     // this node's log is slow, or others do not find it: it should not lead
	InTouch() []uint16 // the nodes whose guests count as alive
	KnowExact() bool   // all who keep the volume know operations of volume.ExactOp
	KnowGrants() bool  // all who keep the volume know what a new primary owes to grants of the one before
	NameOf(node uint64) string
	IsWitness(node uint64) bool    // it votes and has no data (witnessposition.go); known before it is connected
	Burden(node uint64) int        // how little it should lead
	Loss() uint64                  // names what this member has forgotten of what it answered for; 0: nothing
	Regained()                     // it has that again
	LeftOut() func(id uint64) bool // members that this one is to go on without; nil: nobody
	Mend(context.Context, *volume.BadBlock) error

	LinkFaults() []LinkFault                // nobody changes the slice
	OnFallback(node uint64) bool            // traffic with it uses a fallback link, good or not
	LinkVerified(node uint64) time.Duration // when a link to it was last seen to carry data, by Options.Clock
	WinsSplit(node uint64) bool             // it is to serve, and not this node, when the two lose each other

	AwaitContact(ctx context.Context, writers []uint16) error // returns once InTouch is right about these nodes
	AwaitsFence() bool                                        // the volume was recovered by force, and accepts no change from clients yet
	Deposits() bool                                           // large writes may go to their objects first
	KeepReceipts() error                                      // comes before each that does
}

// Open starts the member. The log and the machine have been opened; entries after the
// machine's applied index are replayed as soon as they are known to be committed.
func Open(c Config) (*Group, error) {
	id, name, self, opt, log, sm, host := c.ID, c.Name, c.Self, c.Options, c.Log, c.Machine, c.Host
	g := &Group{
		ID: id, Name: name, self: self, opt: opt, net: c.Net, sm: sm, wal: log, host: host,
		Log:       opt.Log.With("group", name),
		outbox:    map[uint64][]transport.Message{},
		commits:   map[uint64]*raftpb.Message{},
		rooms:     map[uint64]FreeSpace{},
		slow:      map[uint64]bool{},
		snapshots: map[uint64]time.Duration{},
		losses:    map[uint64]known{},
		answered:  map[uint64]bool{},
		heard:     map[uint64]time.Duration{},
		links:     linkState{costs: map[uint64]statedCost{}},
		amnesia:   amnesia{loss: host.Loss()},
	}
	g.store = &storage{Group: log.Group(id), sm: sm, redeem: g.redeem}
	g.deposits.due = make(chan struct{}, 1)
	g.unsettled = make(chan struct{}, 1)
	g.proposed.init(int(opt.UnderWayBytes), g.diskTime)
	g.queue.init()
	g.reads.init()
	g.ctx, g.end = context.WithCancel(context.Background())
	if g.Volume, _ = sm.(*volume.Volume); g.Volume != nil {
		g.Log = opt.Log.With("volume", name)
		g.followerReads.again.Store(int64(opt.Changes.since + lateTime))
	}
	index, term := sm.Applied()
	g.applied.set(index)
	first, err := g.store.FirstIndex()
	last, err2 := g.store.LastIndex()
	if err := errors.Join(err, err2); err != nil {
		return nil, fmt.Errorf("read the log of %s: %w", name, err)
	}
	if index > 0 && first > index+1 {
		return nil, fmt.Errorf("%w: the log of %s begins at entry %d, and its checkpoint is at %d: what is between is missing",
			volume.ErrDamaged, name, first, index)
	}
	at := term
	if first <= index+1 && index <= last {
		at, err = g.store.Term(index)
		if err != nil {
			return nil, fmt.Errorf("read the log of %s: %w", name, err)
		}
	}
	if last < index || at != term || index == 0 && last > 0 {
		// New, or stopped while a snapshot was being installed, or here once and removed. What the checkpoint
		// holds is committed; entries from there on that do not go with it never will be.
		reset := make(chan error, 1)
		g.store.Reset(index, term, func(err error) { reset <- err })
		if err := <-reset; err != nil {
			return nil, fmt.Errorf("begin the log of %s at %d: %w", name, index, err)
		}
	}
	alone := false
	if out := host.LeftOut(); out != nil {
		if alone, err = g.forceConfig(out); err != nil {
			return nil, fmt.Errorf("continue %s without the lost nodes: %w", name, err)
		}
	}
	if g.Volume != nil {
		if err := Reclaim(g.Volume, g.store.Group); errors.Is(err, wal.ErrDamaged) {
			return nil, fmt.Errorf("%w: read the log of %s: %w", volume.ErrDamaged, name, err)
		} else if err != nil {
			return nil, fmt.Errorf("open %s: %w", name, err)
		}
	}
	// A restart forgets what this node promised to a leader just before: wait it out.
	g.lease.init(opt)

	g.election = opt.Election
	ticks := int((opt.Election - opt.Lease) / opt.Heartbeat)
	rn, err := raft.NewRawNode(&raft.Config{
		ID:                        self,
		ElectionTick:              max(ticks, 2),
		HeartbeatTick:             1,
		Storage:                   g.store,
		Applied:                   index,
		AsyncStorageWrites:        true,
		MaxSizePerMsg:             maxMsgBytes,
		MaxCommittedSizePerReady:  min(maxApplyBytes, uint64(opt.UnderWayBytes)/4), // one entry at least
		MaxUncommittedEntriesSize: 0,                                               // proposals.reserve bounds them; Raft would give back less for a receipt than it has counted
		MaxInflightMsgs:           maxInflightMsgs,
		MaxInflightBytes:          max(uint64(opt.UnderWayBytes)/2, maxMsgBytes), // Raft wants at least MaxSizePerMsg
		CheckQuorum:               true,
		PreVote:                   true,
		DisableProposalForwarding: true, // the primary stamps time: Node.Do sends operations on itself
		StepDownOnRemoval:         true,
		Logger:                    raftLogger{g.Log},
	})
	if err != nil {
		return nil, fmt.Errorf("start raft of %s: %w", name, err)
	}
	g.raft = rn
	hs := g.store.HardState()
	g.term, g.vote = hs.GetTerm(), hs.GetVote()
	if much := opt.LogBytes / 4; hs.GetCommit() > index && g.store.BytesAfter(index, much) == much {
		g.replayTo = hs.GetCommit()
	}
	g.durable, _ = g.store.LastIndex()
	g.early.handed, g.early.committed = index, max(index, hs.GetCommit())
	g.view.Store(newView(0, g.term))
	g.campaign = newCampaign(self, opt.Clock())
	g.campaign.eager = alone
	g.stopped.Go(g.applyLoop)
	if g.Volume != nil {
		g.settleSoon()
		g.stopped.Go(g.settleLoop)
		g.stopped.Go(g.depositLoop)
	}
	g.post(event{call: func() {}}) // replay what is committed already
	return g, nil
}

// Close stops the member: whoever waits on it gets ErrNotPrimary, the applier ends, the machine
// is closed. What was durable stays so. May be called twice.
func (g *Group) Close() error {
	last := make(chan struct{})
	g.post(event{call: func() {
		g.shut()
		close(last)
	}, closing: last})
	<-last
	g.queue.close()
	g.stopped.Wait()
	return g.sm.Close()
}

// Resign has this member take no more part: whoever waits on it gets ErrNotPrimary. close follows.
func (g *Group) Resign() { g.post(event{call: g.shut}) }
