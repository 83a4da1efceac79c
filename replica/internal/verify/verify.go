// Package verify compares the replicas of a volume, and repairs those that differ. Other systems
// call this scrubbing. It also repairs a block whose checksum fails during a read.
//
// First every node reads back the files that it needs at its next start (files.go).
//
// Then each replica reads its data against its checksums, and the leader compares their digests
// (scan.go). For an extent in doubt, the leader proposes an entry at which every replica computes its
// digest again. A vote decides which content is correct, and a Repair entry carries it to the others. The
// progress is in the log too, so that a new leader continues there.
//
// The package never changes a replica unless a checksum or another replica shows the correct content.
// It never destroys bytes that could be correct.
// Floor 3.
package verify

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/group"
	"trinas/replica/internal/readback"
	"trinas/replica/volume"
)

// Host is the node that a Verifier runs on.
type Host interface {
	// Replicas returns the node's open groups, in a fixed order.
	Replicas() []*Replica
	// Replica returns one open group, or nil.
	Replica(id uint64) *Replica
	// Volume returns a volume's entry in the cluster state, or nil if it was deleted.
	Volume(id volume.ID) *cluster.Volume
	// NodeName returns a node's name for messages.
	NodeName(node uint64) string
	// Connection returns a number that changes whenever the node reconnects.
	Connection(node uint64) uint64
	// GuestWork returns a number that changes whenever guests use the disk of a pool on this node.
	GuestWork(pool string) uint64
	// CheckFiles reads back the files that this node needs at its next start: its own, and those of
	// its replica of a volume, if it has one. It returns those that are or were damaged.
	CheckFiles(ctx context.Context, id volume.ID, req FileRequest) ([]readback.Damage, error)
	// DamagedNodes returns the nodes that are known to have damaged files.
	DamagedNodes() []uint64
	// Backoff waits before a retry. It fails if ctx ends or the node closes.
	Backoff(ctx context.Context, try int) error
	// Context ends when the node closes.
	Context() context.Context
	// Go runs f in a goroutine that the node waits for when it closes.
	Go(f func())
}

// Network is the part of the transport that a Verifier uses.
type Network interface {
	Connected(node uint64) bool
	Call(ctx context.Context, node uint64, parts ...[]byte) ([]byte, error)
	Free(reply []byte)
}

// Verifier runs the verifications of one node. Its exported fields do not change after the first call.
type Verifier struct {
	Self uint64 // this node's ID
	Host Host
	Net  Network

	Interval       time.Duration // between scheduled verifications of a volume; 0: none
	BytesPerSecond int64         // the most that is read in each pool; 0: no limit, and no regard for guests
	FollowsData    bool          // raise that limit to RateFor the pool's data, and lift it while the pool is idle
	Repair         bool          // scheduled verifications repair what they find
	CallTimeout    time.Duration // for a short call to another node, or a hand-over
	ErrNoReplica   error         // the reply to a call about a volume that has no replica here

	limiters sync.Map // of *limiter, by pool
}

// Replica is a group together with its verification state.
type Replica struct {
	*group.Group
	// Pool names the pool that holds the replica. Each pool has its own schedule and its own rate.
	Pool string

	state         replicaState
	alone         alonePeriod             // without any other replica
	shortOfCopies alonePeriod             // without some of them
	awaitingDisk  alonePeriod             // with one whose disk gives no answer
	refused       atomic.Pointer[refusal] // the latest
	repairs       repairQueue
	disputed      disputedExtents
	control       turn // is taken to start or stop a verification
	repairTurn    turn // is taken while repairFor or arbitrate runs
}

func (vf *Verifier) names(nodes []uint64) []string {
	names := []string{}
	for _, id := range nodes {
		names = append(names, vf.Host.NodeName(id))
	}
	return names
}
