package replica

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/internal/addresses"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/copies"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/diskhealth"
	"trinas/replica/internal/diskspace"
	"trinas/replica/internal/env"
	"trinas/replica/internal/eviction"
	"trinas/replica/internal/expiry"
	"trinas/replica/internal/filecheck"
	"trinas/replica/internal/images"
	"trinas/replica/internal/incarnation"
	"trinas/replica/internal/keys"
	"trinas/replica/internal/lastquorum"
	"trinas/replica/internal/lead"
	"trinas/replica/internal/local"
	"trinas/replica/internal/membership"
	"trinas/replica/internal/mutes"
	"trinas/replica/internal/peers"
	"trinas/replica/internal/placement"
	"trinas/replica/internal/pool"
	"trinas/replica/internal/readback"
	"trinas/replica/internal/request"
	"trinas/replica/internal/service"
	"trinas/replica/internal/slowlog"
	"trinas/replica/internal/statedir"
	"trinas/replica/internal/survive"
	"trinas/replica/internal/verify"
	"trinas/replica/volume"
	"trinas/replica/wal"
)

// Node is this machine's part of the cluster: its log, replicas and connections. Open starts it,
// HandOver transfers its leaderships to other nodes, and Close stops it.
type Node struct {
	id       uint64
	identity datadir.Identity // as of the start; keys has the current certificates
	opt      Options
	log      *slog.Logger
	env      *env.Env

	dataDirPath  disk.FS              // whatever the data directory's path leads to now
	pins         []pinnedDir          // of the data directory and the log
	checkingDisk chan struct{}        // holds one element while WatchDataDisk accesses the disk
	smallFiles   *readback.SmallFiles // the data directory
	wal          *wal.Log             // nil on a witness, and on a diskless node
	witness      *group.Witness       // on a witness only
	diskless     *disklessState       // on a diskless node only
	offline      bool                 // OpenOffline has opened it, and Connect starts it
	net          *network

	// The parts, which parts.go connects.
	cluster      *catalog.Catalog
	peers        *peers.Table
	addresses    *addresses.Book
	links        *peers.Links
	keys         *keys.Store
	lastQuorum   *lastquorum.Times
	eviction     *eviction.Guard
	incarnations *incarnation.Tracker
	membership   *membership.Registry
	pools        *pool.Set
	replicas     *local.Table
	space        *diskspace.Monitor
	supervisor   *local.Supervisor
	service      *service.Checker
	placement    *placement.Planner
	verifier     *verify.Verifier
	files        *filecheck.Checker
	requests     *request.Tracker
	images       *images.Service
	expiry       *expiry.Expirer
	recovery     *survive.Recovery
	stateDir     *statedir.Keeper
	mutes        *mutes.Book

	// All groups share these.
	changes *group.RecentWrites
	copies  *copies.Store // of the writes that the groups expect in appends
	opened  *volume.OpenObjectLimit

	// primaries maps each volume without a local replica to the node that last served it.
	primaries sync.Map

	// The input of health and statistics that no part owns.
	hostReport  atomic.Pointer[Machine]
	speed       slowlog.Detector
	counters    counters
	volumeSpace knownSpace
	duplicates  duplicateNodes
	oneWayLinks oneWayLinks
	clusterLed  atomic.Int64 // when the cluster group last had a leader, on the node's clock
	shutdowns   shutdowns
}

// HandOver transfers every leadership that this node holds. It returns when other nodes lead or ctx
// ends. Operations continue through the new primaries.
func (n *Node) HandOver(ctx context.Context) error {
	var all sync.WaitGroup
	var mu sync.Mutex
	var joined error
	for _, g := range n.replicas.List() {
		all.Go(func() {
			var err error
			if n.shutdowns.announced.Load() {
				err = g.Retire(ctx)
			} else {
				err = g.HandOverFor(ctx, 0, lead.NodeStops)
			}
			if err != nil {
				mu.Lock()
				joined = errors.Join(joined, err)
				mu.Unlock()
			}
		})
	}
	all.Wait()
	return joined
}

// Close stops the node without transferring its leaderships; call HandOver first. Durable data
// stays durable. Close may be called twice.
func (n *Node) Close() { n.stop() }

// Done returns a channel that is closed when the node has stopped because its log failed. Err
// returns the cause. The node must then be closed or abandoned.
func (n *Node) Done() <-chan struct{} { return n.env.Halted() }

// Err returns the cause of the failure once Done is closed, and nil before.
func (n *Node) Err() error { return n.env.Err() }

// logFailed handles a failed write or sync of the log. The node must not acknowledge anything
// afterwards.
func (n *Node) logFailed(err error) {
	if n.env.Context().Err() != nil || n.Err() != nil {
		return // this node has closed the log itself, or has stopped already
	}
	if errors.As(err, new(*diskhealth.LostError)) {
		err = cmp.Or(n.checkPins(), err)
	}
	n.log.Error("log failed", "event", "log-failed", "err", err)
	n.env.Halt(fmt.Errorf("the log of this node has failed: %w; repair or replace the disk", err))
}

// ID returns the node's number in the cluster.
func (n *Node) ID() uint64 { return n.id }

// Name returns the node's name in the cluster.
func (n *Node) Name() string { return n.identity.Name }

// ClusterID returns the ID of the node's cluster.
func (n *Node) ClusterID() string { return n.identity.Cluster }

// Certificate returns the certificate that the node presents on incoming connections, with its
// private key.
func (n *Node) Certificate() (tls.Certificate, error) {
	own := n.keys.Identity()
	return tls.X509KeyPair([]byte(own.Cert), []byte(own.Key))
}

// Node returns the node's number in the form that operations carry.
func (n *Node) Node() uint16 { return uint16(n.id) }

// leaderOf returns the leader of a group. It returns 0 if there is none, or if this node is not a
// member of the group.
func (n *Node) leaderOf(id uint64) uint64 {
	if n.IsWitness() {
		return n.witness.Leader(id)
	}
	if n.diskless != nil && id == cluster.Group {
		return n.diskless.leader.Load()
	}
	if g := n.replicas.Get(id); g != nil {
		return g.Leader()
	}
	return 0
}
