// Package replica keeps volumes: directory trees that live on the disks of several nodes at once.
//
// The way of a WRITE, from the gateway to three disks and back:
//
//	Node.Do               any node: finds the volume's primary; here, or one call away   request_submit.go
//	Group.Serve           primary: room on the disks, and in flight                      group/serve.go
//	Group.work, run       whoever holds the baton steps Raft, one proposal per batch     group/inline.go
//	Group.processReady         gives away what Raft wants done: no call blocks                group/step.go
//	Group.toLog           large bytes for holes go to their object first                 group/indirectwrite.go
//	wal.Log.Append        the entry goes to this node's log ...
//	Network.Send          ... and to the secondaries' logs at the same time
//	Group.applyLoop       a majority has synced it: Volume.Apply writes the object       group/apply.go
//	proposals.finish      the waiting request gets its result                            group/proposal.go
//
// A READ goes from Node.Do to Group.query (group/readindex.go), on the primary; or to Group.FollowerRead (group/followerread.go), on the node of a guest.
//
// What all nodes agree on is in cluster, one Raft group in group. This package is the node that has them: which replicas it keeps, who takes
// part, where volumes go when nodes leave, fill up or fail, and what others are told.
//
// It must never answer for a write that a majority has not synced, never answer a read without
// a lease, a grant or a ReadIndex round, and never go on after its log has failed.
//
// Floor 3.
package replica

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/transport"
	"trinas/replica/volume"
)

// Errors that callers tell apart.
var (
	ErrNoIdentity = errors.New("this node belongs to no cluster yet: run trinas init or trinas join")
	ErrNoVolume   = errors.New("no such volume")
	ErrNoPrimary  = errors.New("the volume has no primary")
)

// ErrClosed: the node shuts down.
var ErrClosed = group.ErrClosed

// What users of a node see of the rooms below.
type (
	Member       = cluster.Member
	ResyncStatus = group.ResyncStatus
)

// TokenLife is how long a token can admit a node.
const TokenLife = cluster.TokenLife

// Network carries messages and calls between nodes. transport.Transport is the real one; the
// simulation has its own.
type Network interface {
	SetPeers(map[uint64]string)
	SetIdentity(transport.Identity) error
	Send(to uint64, ms []transport.Message) (dropped bool)
	Call(ctx context.Context, to uint64, parts ...[]byte) ([]byte, error)
	Free(answer []byte)                 // takes the memory of Call's answer back; not required
	AlsoAt(node uint64, addrs []string) // further addresses at which a node may be
	Address(node uint64) string         // where it is dialled, or connected
	Connected(to uint64) bool           // this node can send to it
	Reached(by uint64) bool             // it can send to this node
	Tried(to uint64) bool               // it was reached, or could not be, since it was named
	Close() error

	Probe(ctx context.Context, node uint64, link int, addr string, padBytes int) error // tests one link
	Use(node uint64, addr string)                                                      // moves the node's traffic there
}

// Clock is time since some fixed moment, counting suspended time (CLOCK_BOOTTIME): leases are
// measured on it.
type Clock func() time.Duration

// Options says how a node runs. Zero fields take the defaults given here.
type Options struct {
	Disk      disk.FS // the data directory
	Name      string  // when set, Open refuses the data directory of a node with another name
	Listen    string  // host:port for the other nodes
	Advertise string  // host:port told to the other nodes
	Witness   bool    // Join makes a witness; Open goes by the data directory

	LogBytes             int64         // most bytes of log kept for replicas that lag; default 2 GiB
	SegmentBytes         int64         // default 64 MiB
	LogIndexBytes        int64         // memory for the places of the entries that are kept: fewer are, where it is less than LogBytes' would take; default 64 MiB
	LogCacheBytes        int64         // default 32 MiB
	LogAll               bool          // large writes go through the log as all others do, and so to the disk twice
	UnderWayBytes        int64         // proposals between acceptance and apply, per group, and half of it sent ahead to one replica; default 32 MiB
	ReceivedBytes        int64         // entries that came from other nodes and wait for this one's log; default 32 MiB
	QueueBytes           int64         // messages queued for one other node; default 32 MiB
	AnsweringBytes       int64         // requests of other nodes that are being answered, with their answers; default 64 MiB
	CheckpointInterval   time.Duration // default 60 s
	ResyncBytesPerSecond int64         // most that a replica which fell behind fetches; 0: no bound
	ReplaceAfter         time.Duration // how long a node is out of touch before others get its replicas; 0: never
	VerifyInterval       time.Duration // between two verifications of a volume; 0: none by schedule
	VerifyBytesPerSecond int64         // most that a verification reads on each node; 0: no bound
	VerifyRepair         bool          // a scheduled verification repairs what it finds
	ReserveBytes         uint64        // free space of the data directory below which this node counts as full; default 256 MiB
	TableBytes           int64         // memory for the tables of files: with less left nothing new is made; 0: no bound
	OpenObjects          int           // files of volumes that are kept open, with up to three descriptors each; default 65536

	// FallbackResyncBytesPerSecond is the most that all resyncs of this node fetch over fallback links together; 0: no bound.
	FallbackResyncBytesPerSecond int64

	Heartbeat time.Duration // default 100 ms
	Election  time.Duration // default 1 s: silence after which a secondary campaigns, at the earliest
	Lease     time.Duration // default 300 ms; shorter than Election

	// ConfirmReads has this node use no lease and no grant, which rely on its clock: a majority confirms each read (ReadIndex).
	ConfirmReads bool

	Log     *slog.Logger
	Version string // of the program, told to the other nodes; for people
	Level   int    // what the program can do, told to the other nodes; for programs

	// Answer answers the agents of the other nodes, and this one's own (Node.Ask): from is the name of
	// the node that asks. Called from several goroutines; an error travels as text.
	Answer func(ctx context.Context, from, topic string, body []byte) ([]byte, error)

	// Locate tells where the hosts of nodes are, by the nodes' names, as far as the machine knows. Called while one is out of touch, every second.
	Locate func(ctx context.Context) map[string]string

	// Listener, when set, is used instead of Listen. It is the node's once Open has succeeded.
	Listener net.Listener

	// For tests and the simulation. Applied is told of each entry that a replica of a volume has applied, by
	// who applies, with what its replica holds then (volume.Volume.Digest).
	Clock       Clock
	WallClock   func() time.Time // files' times, and certificates'
	Applied     func(vol volume.ID, index uint64, kind volume.Kind, digest func(objects bool) ([32]byte, error))
	Network     func(self uint64, h transport.Handler, admit JoinHandler) (Network, error)
	RequestJoin func(ctx context.Context, addr, caFingerprint string, request []byte) ([]byte, error)
	Reach       func(ctx context.Context, addr string) error // connects to a node that wants to join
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
	setTime(&o.CheckpointInterval, time.Minute)
	setTime(&o.Heartbeat, 100*time.Millisecond)
	setTime(&o.Election, time.Second)
	setTime(&o.Lease, 300*time.Millisecond)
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
	if o.Reach == nil {
		o.Reach = dialOnce
	}
	return o
}
