// Package replica stores volumes: directory trees that are replicated on the disks of several
// nodes.
//
// The path of a WRITE, from the gateway to three disks and back:
//
//	Node.Do             any node: finds the primary, local or one call away  request_submit.go
//	Group.Serve         primary: checks free space and the in-flight limit   group/serve.go
//	Group.postInline,   the owner of the Raft loop steps Raft,               group/inline.go
//	Group.run           with one proposal per batch
//	Group.processReady  dispatches Raft's Ready without blocking             group/step.go
//	Group.toLog         large writes to holes go to their object first       group/indirectwrite.go
//	wal.Log.Append      the entry goes to this node's log ...
//	Network.Send        ... and to the secondaries' logs at the same time
//	Group.applyLoop     once a majority has synced the entry,                group/apply.go
//	                    Volume.Apply writes the object
//	proposals.finish    the waiting request gets its result                  group/proposal.go
//
// A READ goes from Node.Do either to Group.queryAsLeader (group/readindex.go) on the primary, or to
// Group.FollowerRead (group/followerread.go) on the guest's node.
//
// Package cluster holds the state that all nodes agree on, and package group implements one Raft
// group. This package implements the node that runs them. Node opens, wires and closes its parts
// (open.go, parts.go), and routes requests. The parts are the packages in the directory internal, which
// docs/architecture.md lists. The prefix of a file name gives its topic:
//
//	api_      released methods that forward to a part; aliases.go has the released types
//	request_  the routing of client requests
//	peer_     calls from and to the other nodes
//	health_   the facts from which package status derives problems and verdicts
//	witness_  the witness, a node that votes but stores no data
//	diskless_ a data node that runs without its data directory
//
// The package must never acknowledge a write that a majority has not synced. It must never answer a
// read without a leader lease, a follower's read lease or a ReadIndex round. It must never continue
// after its log has failed.
//
// Floor 3.
package replica

import (
	"context"
	"log/slog"
	"net"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/request"
	"trinas/replica/transport"
	"trinas/replica/volume"
)

// Errors that callers can test for.
var (
	ErrNoIdentity = datadir.ErrNoIdentity
	ErrNoVolume   = catalog.ErrNoVolume
	ErrNoPrimary  = request.ErrNoPrimary
)

// ErrClosed means that the node is shutting down.
var ErrClosed = group.ErrClosed

// Aliases for the types of lower packages that appear in this package's API.
type (
	Member       = cluster.Member
	ResyncStatus = group.ResyncStatus
	MergeStatus  = group.MergeStatus
)

// TokenLife is how long a join token is valid.
const TokenLife = cluster.TokenLife

// Clock returns the time since a fixed moment, including time spent suspended (CLOCK_BOOTTIME).
// Leases are measured with it.
type Clock func() time.Duration

// Options configures a node. Zero fields take the defaults given here.
type Options struct {
	Disk      disk.FS // the data directory
	StateDisk disk.FS // if set, the state directory, where the node keeps what OpenDiskless needs
	Name      string  // if set, Open refuses another node's data directory
	Listen    string  // host:port on which to accept the other nodes
	Advertise string  // host:port announced to the other nodes
	Witness   bool    // Join creates a witness; Open takes the role from the data directory

	// OpenPool returns the directory at the path of a named pool. It is called again after a failure, and
	// may block. The default is disk.OS.
	OpenPool func(path string) (disk.FS, error)
	// PoolStuckAfter is how long a disk may take for a synced write. Other nodes then serve the guests of a
	// named pool, and WatchDataDisk gives the data disk up. The default is 5 s.
	PoolStuckAfter time.Duration
	// DataDisk is shared by the nodes that a process opens in turn, with and without the data disk. It may be nil.
	DataDisk *DataDisk
	// HostShutdown reports whether the host's shutdown has begun, and whether the other hosts are about to begin
	// theirs. See AnnounceShutdown. It must not block, and may be nil.
	HostShutdown func() (begun, othersFollow bool)

	// LogBytes limits the log that is retained for lagging replicas. The default is 2 GiB.
	LogBytes int64
	// SegmentBytes is the size of a log segment. The default is 64 MiB.
	SegmentBytes int64
	// LogIndexBytes limits the memory for the index of retained log entries. If it is too small to
	// index LogBytes of log, fewer entries are retained. The default is 64 MiB.
	LogIndexBytes int64
	// LogCacheBytes is the size of the log's cache. The default is 32 MiB.
	LogCacheBytes int64
	// LogAll disables indirect writes. Large writes then go through the log like all others, and so
	// are written to disk twice. So do the merges of this node's volumes, on all their replicas.
	LogAll bool
	// UnderWayBytes limits each group's proposals in flight, from acceptance until apply. Up to
	// half as much is sent ahead to one replica. The node's copies of forwarded and pushed writes may take twice as much.
	// The default is 32 MiB.
	UnderWayBytes int64
	// ReceivedBytes limits the entries from other nodes that wait for this node's log. The default
	// is 32 MiB.
	ReceivedBytes int64
	// QueueBytes limits the messages queued for one peer. The default is 32 MiB.
	QueueBytes int64
	// AnsweringBytes limits the memory for requests from other nodes that are being served,
	// including their replies. The default is 64 MiB.
	AnsweringBytes int64
	// CheckpointInterval is the time between checkpoints. The default is 60 s.
	CheckpointInterval time.Duration
	// WholeTableBytes is the size of a volume's encoded table up to which checkpoints write all of
	// it, in a format that older releases can open. The default is 512 KiB.
	WholeTableBytes int64
	// ResyncBytesPerSecond limits the rate at which the replicas in each pool fetch data, in resyncs
	// and moves. 0 means no limit.
	ResyncBytesPerSecond int64
	// ReplaceAfter is how long a node may be unreachable before its replicas move to other nodes. 0
	// means never.
	ReplaceAfter time.Duration
	// VerifyInterval is the time between two verifications of a volume. 0 disables scheduled
	// verification.
	VerifyInterval time.Duration
	// VerifyBytesPerSecond limits what verifications and repairs read in each pool. With a limit, they
	// also take at most a third of the time while guests use the pool. 0 means no limit.
	VerifyBytesPerSecond int64
	// VerifyRateFollowsData raises that limit as the data grows, so that all replicas in a pool can be
	// verified in half of VerifyInterval. It also lifts the limit while no guest uses the pool.
	VerifyRateFollowsData bool
	// VerifyRepair makes a scheduled verification repair the damage that it finds.
	VerifyRepair bool
	// ReserveBytes is the free space below which a pool counts as full.
	// The default is 256 MiB.
	ReserveBytes uint64
	// TableBytes limits the memory for the volumes' tables. Beyond it no snapshots or clones are
	// created, and no files if the files alone exceed it. A resync refuses a table that needs 1.5
	// times as much. 0 means no limit.
	TableBytes int64
	// OpenObjects limits how many files of volumes are kept open. Each uses up to three
	// descriptors. The default is 65536.
	OpenObjects int

	// PortBytesPerSecond is the speed of the network port that leads to the other nodes. Primaries avoid a
	// port that is much slower than the others. 0 means unknown.
	PortBytesPerSecond int64
	// CPUTimes returns how long this process has run, and how long it has waited for a CPU. With it, the node does not
	// blame its links and its log for saturated CPUs. It may be nil.
	CPUTimes func() (ran, waited time.Duration)
	// NoCompression keeps this node from compressing the data that it sends over a busy link.
	NoCompression bool

	// FallbackResyncBytesPerSecond limits the combined rate of this node's resyncs over fallback
	// links. 0 means no limit.
	FallbackResyncBytesPerSecond int64

	Heartbeat time.Duration // default 100 ms
	Election  time.Duration // default 1 s; minimum silence before a secondary campaigns
	Lease     time.Duration // default 300 ms; shorter than Election

	// LostTailWait limits how long an election waits for a node that may have entries which this
	// node's log has lost in a crash. The default is 3 minutes.
	LostTailWait time.Duration

	// ConfirmReads disables leader leases and read leases on this node, because both rely on its
	// clock. A majority then confirms each read (ReadIndex).
	ConfirmReads bool

	Log     *slog.Logger
	Version string // the program's version, reported to other nodes for display
	Level   int    // the program's capability level, reported to other nodes for programs

	// Answer handles requests from the agents of other nodes and from this node's own (Node.Ask).
	// from is the name of the requesting node. Answer is called from several goroutines. An error
	// is transmitted as text.
	Answer func(ctx context.Context, from, topic string, body []byte) ([]byte, error)

	// Locate returns the addresses of the nodes' hosts by node name, as far as this machine knows
	// them. It is called every second while a node is unreachable.
	Locate func(ctx context.Context) map[string]string

	// Subnet is the storage network that was chosen for this node. Init and Join store it with the
	// identity, and Node.Subnet returns it.
	Subnet string
	// Settings, if set, returns the settings that n offers to a joining node (AskSettings).
	Settings func(n *Node) (JoinSettings, error)

	// Listener, if set, is used instead of Listen. The node owns it once Open has succeeded.
	Listener net.Listener

	// The remaining fields are for tests and the simulation. Applied is called after a volume's
	// replica has applied an entry, on the applying goroutine. Its digest argument hashes the
	// replica's content at that point (volume.Volume.Digest).
	Clock       Clock
	WallClock   func() time.Time // for file timestamps and certificates
	Applied     func(vol volume.ID, index uint64, kind volume.Kind, digest func(objects bool) ([32]byte, error))
	Network     func(self uint64, h transport.Handler, admit JoinHandler) (Network, error)
	RequestJoin func(ctx context.Context, addr, caFingerprint string, request []byte) ([]byte, error)
	// Reach connects to a node that wants to join.
	Reach func(ctx context.Context, addr string) error
}

// JoinHandler answers a node that asks to join the cluster.
type JoinHandler func(ctx context.Context, remote net.Addr, request []byte) ([]byte, error)

func (o Options) withDefaults() Options {
	set := func(p *int64, v int64) {
		if *p == 0 {
			*p = v
		}
	}
	setTime := func(p *time.Duration, v time.Duration) {
		if *p == 0 {
			*p = v
		}
	}
	set(&o.LogBytes, 2<<30)
	set(&o.SegmentBytes, 64<<20)
	set(&o.LogIndexBytes, 64<<20)
	set(&o.LogCacheBytes, 32<<20)
	set(&o.UnderWayBytes, 32<<20)
	set(&o.AnsweringBytes, 64<<20)
	setTime(&o.CheckpointInterval, time.Minute)
	setTime(&o.Heartbeat, 100*time.Millisecond)
	setTime(&o.Election, time.Second)
	setTime(&o.Lease, 300*time.Millisecond)
	setTime(&o.PoolStuckAfter, 5*time.Second)
	if o.DataDisk == nil {
		o.DataDisk = &DataDisk{}
	}
	if o.OpenPool == nil {
		o.OpenPool = func(path string) (disk.FS, error) { return disk.OS(path), nil }
	}
	if o.OpenObjects == 0 {
		o.OpenObjects = 65536
	}
	if o.ReserveBytes == 0 {
		o.ReserveBytes = 256 << 20
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.Clock == nil {
		o.Clock = bootClock
	}
	if o.WallClock == nil {
		o.WallClock = time.Now
	}
	if o.RequestJoin == nil {
		o.RequestJoin = transport.RequestJoin
	}
	if o.Settings == nil {
		o.Settings = func(*Node) (JoinSettings, error) { return JoinSettings{}, nil }
	}
	if o.Reach == nil {
		o.Reach = dialOnce
	}
	return o
}

// inFlightBytes returns the released field UnderWayBytes under its usual name.
func (o *Options) inFlightBytes() int64 { return o.UnderWayBytes }
