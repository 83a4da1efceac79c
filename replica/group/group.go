// Package group implements a node's member of one Raft group. A group replicates either a volume or
// the cluster's own state.
//
// Entries are written to the node's log (replica/wal) and sent to the other members concurrently.
// They are applied to a StateMachine once a majority has them on disk. The leader serves reads
// under a lease, or after a ReadIndex round with the other members. It also brings lagging members
// up to date.
//
// A member must never acknowledge an entry that a majority has not synced. It must never serve a
// read without a leader lease, a ReadIndex round or a follower's read lease. It must never vote
// twice in a term, and never continue after its log has failed.
//
// replica/replica.go describes a request's path through this package. The package sees the node
// only through Host. Other packages see nothing of Raft but its messages.
//
// Floor 2.
package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/group/internal/staging"
	"trinas/replica/internal/backlog"
	"trinas/replica/internal/copies"
	"trinas/replica/internal/diskhealth"
	"trinas/replica/internal/lead"
	"trinas/replica/internal/quorum"
	"trinas/replica/transport"
	"trinas/replica/volume"
	"trinas/replica/wal"
)

// StateMachine is the state to which a group applies its committed entries: a volume, or the
// cluster's own state. One goroutine at a time calls Apply, in index order. An error from Apply
// means that this replica is broken.
type StateMachine interface {
	Apply(index, term uint64, data []byte) (volume.Result, error)
	Applied() (index, term uint64)
	// Conf returns the group's marshalled raftpb.ConfState as of Applied.
	Conf() []byte
	// ApplyConf is like Apply, for an entry that changes Conf.
	ApplyConf(index, term uint64, conf []byte) error
	// Position returns Applied and Conf atomically.
	Position() (index, term uint64, conf []byte)
	Checkpoint(ctx context.Context) (index uint64, err error)
	Close() error
}

// snapshotter is a state machine that is small enough to be sent whole in a snapshot message.
type snapshotter interface {
	Snapshot() (data []byte, index, term uint64, conf []byte)
	Restore(data []byte, index, term uint64, conf []byte) error
}

// Bounds on the data that a group keeps in memory and has in flight.
const (
	// maxMsgBytes bounds the entries in one append message. A single entry may be larger.
	maxMsgBytes = 1 << 20
	// maxInflightMsgs bounds the append messages in flight to one replica. Their bytes are bounded
	// by half of Options.UnderWayBytes.
	maxInflightMsgs = 512
	// maxApplyBytes bounds the committed entries that are handed to the applier at once. A quarter
	// of Options.UnderWayBytes is used instead if that is less.
	maxApplyBytes = 8 << 20
)

// Group is this node's member of one Raft group.
//
// Raft's state belongs to one goroutine at a time, the owner of the Raft loop. The field running
// says whether there is an owner. Work is submitted as events with post. If the loop has no owner,
// the caller of post becomes the owner and processes events until the inbox is empty. An operation
// on an idle group therefore does not have to wake another goroutine. The events that the owner
// takes from the inbox at once are called a round.
type Group struct {
	ID                                   uint64
	Name                                 string // for messages: "vmstore", "cluster"
	self                                 uint64
	opt                                  Options
	net                                  Network
	Log                                  *slog.Logger
	sm                                   StateMachine
	wal                                  *wal.Log
	store                                *storage
	Volume                               *volume.Volume // sm if the group replicates a volume, otherwise nil
	host                                 Host
	knowsLocalMerges, appliesLocalMerges func() bool // may be nil
	crossCheck                           func(context.Context, []volume.ExtentAt, uint64) (CrossCheck, error)

	mu      sync.Mutex
	inbox   []event
	running bool
	closed  bool

	// Only the owner of the Raft loop may access these fields.
	raft  *raft.RawNode
	round []event // the events being processed; a finished one is zeroed
	// moment is the latest event.at seen so far in this round, so it is never in the future. It is
	// 0 if there is none.
	moment time.Duration
	// batch holds the proposals to be stepped as one message: those of this round, and those that
	// earlier rounds delayed to form a larger batch.
	batch          []*proposal
	moreProposals  bool           // another message of the batch follows at once, so the log and the network can wait
	noted          []volume.Entry // scratch space of adoptStaged
	singleOpRounds int            // consecutive rounds with at most one operation
	idle           int            // ticks since the last operation or read
	restedAt       time.Duration  // the last tick at which the group was idle
	readBefore     uint64         // the read count at the last tick
	// inline is set if this round is one of many consecutive single-operation rounds and its caller
	// may wait for the disk.
	inline           bool
	logWakePending   bool        // an inline round appended to the log and did not wake it
	applyWakePending bool        // the same for the applier
	accepted         []*proposal // stepped; their entries are in the next Ready
	term             uint64
	vote             uint64
	// durable is the index up to which the log on disk matches Raft's log. Above it, the disk may
	// still hold entries that Raft has replaced.
	durable uint64
	outbox  map[uint64][]transport.Message
	// commits holds append messages that carry only a commit index. They are held back until the
	// next tick, or until an append with entries replaces them.
	commits    map[uint64]*raftpb.Message
	lease      leaseKeeper
	earlyApply earlyApply
	bursts     bursts
	uncounted  uncounted
	senders    senders
	pacer      pacer
	marks      commitHistory
	appended   appendHistory
	reads      readQueue
	// installing is set while a snapshot is being installed. Raft's appends wait in deferred
	// meanwhile.
	installing bool
	deferred   []*raftpb.Message
	// resuming is set while a resync that a restart interrupted is being finished (resync.go).
	resuming       bool
	entryFilter    entryFilter
	campaign       campaign
	stateLoss      stateLoss
	lostTail       *tailRecovery // nil unless the log has lost its tail (losttail.go)
	divergence     divergence
	members        memberTable
	witnessTracker witnessTracker
	links          linkWatch
	commitWait     commitWait
	placement      placement

	applyPlace        applyPlace // accessed only by the node's tick
	upcoming          upcomingEntries
	activations       activations
	grantedReadLeases grantedReadLeases
	followerReads     followerReads
	forwarder         forwarder
	storer            *staging.Storer // nil unless the group replicates a volume
	readBuffers       sync.Pool       // of *[]byte, for queryOwnDisk

	view         atomic.Pointer[View]
	voters       atomic.Pointer[quorum.Voters] // see Voters
	electionWait atomic.Pointer[ElectionWait]
	ticks        atomic.Uint64 // ticks handled; see Steps
	election     time.Duration // Options.Election
	proposed     proposals
	applied      watermark
	queue        applyQueue
	applySpeed   backlog.Meter // each entry counts as a seek
	space        spaceRules
	// largeInARow counts the large entries that were applied since the last small one.
	largeInARow    atomic.Int64
	freeAheadState freeAheadState
	source         tableSource
	gcObstacle     atomic.Pointer[string] // why a merge cannot proceed
	resync         resyncState
	readers        objectReaders
	unsettled      chan struct{} // wakes settleLoop (1 buffered)
	failure        atomic.Pointer[error]
	count          counters
	checkpointed   atomic.Uint64 // index of the newest checkpoint taken since Open
	// replayTo is the commit index found by Open, or 0 if there was little to replay. See
	// ReplayedMuch.
	replayTo uint64
	ctx      context.Context // ends when the group closes
	end      context.CancelFunc
	stopped  sync.WaitGroup
}

// Config holds the arguments of Open.
type Config struct {
	ID   uint64
	Name string // for messages: "vmstore", "cluster"
	Self uint64 // this node

	Options Options
	Net     Network
	Log     *wal.Log
	Machine StateMachine
	Host    Host
	// KnowsLocalMerges reports whether all replicas of the volume support volume.LocalMergeOp. nil: never.
	KnowsLocalMerges func() bool
	// AppliesLocalMerges is the same, even if a node's settings turn local merges off. Only such a merge
	// can move a bad block.
	AppliesLocalMerges func() bool
	// MayFree reports whether a member whose pool is full is about to free space there. It must not block. nil:
	// Host.MayRelease answers for all members, and not only for the quota.
	MayFree func(node uint64) bool
	// CrossCheck compares the leader's extents with the other replicas, before they are copied by a merge, or by the
	// resync of a node. An error means that they seem to differ, and could not be voted on. nil: nothing is compared.
	CrossCheck func(ctx context.Context, extents []volume.ExtentAt, resyncing uint64) (CrossCheck, error)
	// Slowness returns the cause of Host.SlowLog for this node, or 0. For another node, it returns what its
	// heartbeats cannot say. It must not block, and may be nil.
	Slowness func(node uint64) lead.Reason

	// LostTail is what the log has discarded of this member's records, or nil. If it is set,
	// LostTailExpired is called when the member stops waiting for others, and LostTailEnded when it has
	// caught up with a leader. Neither may block.
	LostTail        *LostTail
	LostTailExpired func()
	LostTailEnded   func(writesLost bool)
}

// Options are the same for all groups on one disk of a node; replica.Options explains them.
type Options struct {
	Heartbeat, Election, Lease time.Duration
	LostTailWait               time.Duration
	ConfirmReads               bool
	Clock                      func() time.Duration
	WallClock                  func() time.Time

	LogBytes             int64
	UnderWayBytes        int64
	ReserveBytes         uint64
	ResyncBytesPerSecond int64
	TableBytes           int64

	// ResyncPace makes the resyncs and copies of the groups on a disk share ResyncBytesPerSecond. With nil,
	// each group has that rate to itself.
	ResyncPace *RateLimiter

	// FallbackBytesPerSecond limits the combined rate of this node's resyncs over fallback links.
	FallbackBytesPerSecond int64
	FallbackPace           *RateLimiter

	// PortBytesPerSecond is the speed of this node's network port, or 0 if that is unknown.
	PortBytesPerSecond int64
	// Copies holds the writes that this node expects in an append. With nil, the group has its own.
	Copies *copies.Store

	Changes *RecentWrites // this node's recent writes; required for volumes
	Buffer  Buffer        // the buffer for indirect writes to this volume's disk; required for volumes
	// SpareBuffers let the volumes on a fast disk store indirect writes at the same time. It may be nil.
	SpareBuffers Buffer
	// OwnDisk means that the volume is on another disk than the node's other work. That disk may be slow or
	// hang alone, so no goroutine that serves other groups may wait for it.
	OwnDisk bool
	// DiskHealth judges the volume's disk. With nil, that is never slow or stalled.
	DiskHealth *diskhealth.Monitor
	// GuestBytes counts the data of the writes that are applied to the volume. It may be nil.
	GuestBytes *atomic.Uint64

	Log     *slog.Logger
	Applied func(vol volume.ID, index uint64, kind volume.Kind, digest func(objects bool) ([32]byte, error))
	Closing <-chan struct{} // closed when the node stops
}

// Open starts the member. The log and the state machine must already be open. Entries after the
// state machine's applied index are replayed as soon as they are known to be committed.
func Open(c Config) (*Group, error) {
	id, name, self, opt, log, sm, host := c.ID, c.Name, c.Self, c.Options, c.Log, c.Machine, c.Host
	opt.ResyncPace = cmp.Or(opt.ResyncPace, &RateLimiter{})
	opt.DiskHealth = cmp.Or(opt.DiskHealth, diskhealth.NewMonitor())
	if opt.Copies == nil {
		opt.Copies = copies.NewStore(int(opt.inFlightBytes()))
	}
	g := &Group{
		ID: id, Name: name, self: self, opt: opt, net: c.Net, sm: sm, wal: log, host: host, knowsLocalMerges: c.KnowsLocalMerges,
		appliesLocalMerges: c.AppliesLocalMerges, crossCheck: c.CrossCheck,
		Log:       opt.Log.With("group", name),
		outbox:    map[uint64][]transport.Message{},
		commits:   map[uint64]*raftpb.Message{},
		members:   memberTable{},
		stateLoss: stateLoss{loss: host.Loss()},
	}
	g.store = &storage{Group: log.Group(id), sm: sm, redeem: g.resolveIndirectEntries, isCommitted: g.isCommitted}
	g.unsettled = make(chan struct{}, 1)
	g.proposed.init(int(opt.inFlightBytes()), g.largeTarget)
	g.queue.init()
	g.reads.init()
	g.ctx, g.end = context.WithCancel(context.Background())
	if g.Volume, _ = sm.(*volume.Volume); g.Volume != nil {
		g.Log = opt.Log.With("volume", name)
		g.followerReads.again.Store(int64(opt.Changes.since + lateTime))
		if opt.OwnDisk { // otherwise the first burst would pile up minutes of work before the disk is measured
			g.Volume.AssumeWriteTime(backlog.HardDisk)
		}
	}
	g.createRules(c)
	index, term := sm.Applied()
	g.applied.set(index)
	g.lostTail = newTailRecovery(c, index)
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
		// Restart the log at the checkpoint. The member is new, or it stopped while installing a
		// snapshot, or it was on this node before and was removed. Everything in the checkpoint is
		// committed, so later entries that do not match it can never be committed.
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
	if g.Volume != nil {
		if err := g.prepareResume(); err != nil {
			return nil, fmt.Errorf("open %s: %w", name, err)
		}
	}
	// A restart loses any lease promise that this node has just made to a leader. Wait until such a
	// promise would have expired.
	g.lease.init(opt)

	g.election = opt.Election
	ticks := int((opt.Election - opt.Lease) / opt.Heartbeat)
	rn, err := raft.NewRawNode(&raft.Config{
		ID:                 self,
		ElectionTick:       max(ticks, 2),
		HeartbeatTick:      1,
		Storage:            g.store,
		Applied:            index,
		AsyncStorageWrites: true,
		MaxSizePerMsg:      maxMsgBytes,
		// One entry at least.
		MaxCommittedSizePerReady: min(maxApplyBytes, uint64(opt.inFlightBytes())/4),
		// No limit here: the admission queue bounds the uncommitted entries. For an indirect entry,
		// Raft would release fewer bytes than it has counted.
		MaxUncommittedEntriesSize: 0,
		MaxInflightMsgs:           maxInflightMsgs,
		// Raft requires at least MaxSizePerMsg.
		MaxInflightBytes: max(uint64(opt.inFlightBytes())/2, maxMsgBytes),
		CheckQuorum:      true,
		PreVote:          true,
		// The leader stamps each operation with the time, so Node.Do forwards operations itself.
		DisableProposalForwarding: true,
		StepDownOnRemoval:         true,
		Logger:                    raftLogger{g.Log},
	})
	if err != nil {
		return nil, fmt.Errorf("start raft of %s: %w", name, err)
	}
	g.raft, g.witnessTracker.raft = rn, rn
	g.publishVoters()
	hs := g.store.HardState()
	g.term, g.vote = hs.GetTerm(), hs.GetVote()
	if much := opt.LogBytes / 4; hs.GetCommit() > index && g.store.BytesAfter(index, much) == much {
		g.replayTo = hs.GetCommit()
	}
	g.durable, _ = g.store.LastIndex()
	g.count.lastAtOpen = g.durable
	g.earlyApply.handed, g.earlyApply.committed = index, max(index, hs.GetCommit())
	g.marks.begin(g.earlyApply.committed)
	g.view.Store(newView(0, g.term))
	g.campaign = newCampaign(self, opt.Clock())
	g.campaign.eager = alone
	g.stopped.Go(g.applyLoop)
	if g.Volume != nil {
		g.settleSoon()
		g.stopped.Go(g.settleLoop)
		g.stopped.Go(func() { g.failUnlessPostponed(g.storer.Run(g.ctx)) })
		g.stopped.Go(func() { g.failUnlessPostponed(g.Volume.RunBackground(g.ctx)) })
	}
	g.post(event{call: func() {}}) // replay the entries that are already committed
	return g, nil
}

// createRules creates the parts that decide for the group. Each has its own state.
func (g *Group) createRules(c Config) {
	opt := &g.opt
	g.activations = activations{volume: g.Volume, host: g.host}
	g.space = spaceRules{self: g.self, reserveBytes: opt.ReserveBytes, inFlightBytes: opt.inFlightBytes(), clock: opt.Clock,
		logIsFull: g.wal.Cramped, host: g.host, net: g.net, volume: g.Volume, lease: &g.lease,
		reported: map[uint64]FreeSpace{}, lastReported: map[uint64]FreeSpace{}}
	if g.space.mayFree = c.MayFree; c.MayFree == nil {
		g.space.mayFree = func(uint64) bool { return g.host.MayRelease() }
	}
	g.entryFilter = entryFilter{space: &g.space, applied: &g.applied, freeAheadSoon: g.freeAheadSoon}
	g.pacer.queue = g.proposed.queue
	g.pacer.reset(0, opt)
	g.forwarder = forwarder{group: g.ID, net: g.net, host: g.host, store: opt.Copies, clock: opt.Clock, log: g.Log}
	g.links = linkWatch{self: g.self, host: g.host, election: opt.Election, voters: g.Voters, reported: map[uint64]reportedCost{}}
	g.witnessTracker = witnessTracker{self: g.self, election: opt.Election, heartbeat: opt.Heartbeat, host: g.host, net: g.net,
		members: g.members, links: &g.links}
	if g.Volume != nil {
		g.witnessTracker.log, g.storer = g.Log, g.newStorer()
	}
	if g.placement.slowness = c.Slowness; c.Slowness == nil {
		g.placement.slowness = func(uint64) lead.Reason { return 0 }
	}
}

// Close stops the member. Waiting requests fail with ErrNotPrimary, the applier exits and the state
// machine is closed. Durable state stays durable. Close may be called twice.
func (g *Group) Close() error {
	g.Stop()
	return g.sm.Close()
}

// Stop is Close, except that the state machine stays open. The caller must still call Close.
func (g *Group) Stop() {
	last := make(chan struct{})
	g.post(event{call: func() {
		g.shut()
		close(last)
	}, closing: last})
	<-last
	g.queue.close()
	g.stopped.Wait()
}

// Resign stops this member from taking part in the group. Waiting requests fail with ErrNotPrimary.
// The caller must still call Close.
func (g *Group) Resign() { g.post(event{call: g.shut}) }
