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
	"time"

	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/internal/addresses"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/checkpoints"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/diskspace"
	"trinas/replica/internal/env"
	"trinas/replica/internal/eviction"
	"trinas/replica/internal/expiry"
	"trinas/replica/internal/filecheck"
	"trinas/replica/internal/images"
	"trinas/replica/internal/incarnation"
	"trinas/replica/internal/keys"
	"trinas/replica/internal/lastquorum"
	"trinas/replica/internal/local"
	"trinas/replica/internal/membership"
	"trinas/replica/internal/peers"
	"trinas/replica/internal/placement"
	"trinas/replica/internal/readback"
	"trinas/replica/internal/request"
	"trinas/replica/internal/slowlog"
	"trinas/replica/internal/survive"
	"trinas/replica/volume"
	"trinas/replica/wal"
)

// Node is this machine's part of the cluster: its log, replicas and connections. Open starts it,
// HandOver transfers its leaderships to other nodes, and Close stops it.
type Node struct {
	id       uint64
	env      *env.Env
	opt      Options
	log      *slog.Logger
	identity datadir.Identity // as of the start; keys has the current certificates
	keys     *keys.Store
	net      *network
	wal      *wal.Log       // nil on a witness
	witness  *group.Witness // on a witness only
	cluster  *catalog.Catalog

	replicas   *local.Table
	supervisor *local.Supervisor

	peers        *peers.Table
	hostReport   atomic.Pointer[Machine]
	addresses    *addresses.Book
	links        *peers.Links
	delays       *request.Delays
	volumeSpace  knownSpace
	speed        slowlog.Detector
	outages      request.Outages
	incarnations *incarnation.Tracker
	duplicates   duplicateNodes
	lastQuorum   *lastquorum.Times
	eviction     *eviction.Guard
	recovery     *survive.Recovery
	blocked      request.Blocked
	order        request.Order
	changes      *group.RecentWrites
	buffer       group.Buffer
	counters     counters
	expiry       *expiry.Expirer
	smallFiles   *readback.SmallFiles
	files        *filecheck.Checker
	images       *images.Service

	// clusterLed is when the cluster group was last seen to have a leader, on the node's clock.
	clusterLed atomic.Int64

	placement   *placement.Planner
	membership  *membership.Registry
	oneWayLinks oneWayLinks
	unreached   atomic.Bool // a peer cannot reach this node, so it should not lead
	space       *diskspace.Monitor
	opened      *volume.OpenObjectLimit
	done        chan struct{} // closed when the node has stopped on its own
	doneOnce    sync.Once
	err         error
}

// Open starts the node in a data directory that init or join has created. It returns as soon as the
// replicas are open; they serve requests once their groups have a primary. It returns ErrNoIdentity
// if the data directory is empty. After an error that satisfies disk.IsNoSpace, Open may be called
// again.
func Open(opt Options) (*Node, error) {
	opt = opt.withDefaults()
	n, err := openNode(opt)
	if disk.IsNoSpace(err) && disk.DropBallast(opt.Disk.Sub(datadir.LogDir)) {
		return openNode(opt)
	}
	return n, err
}

func openNode(opt Options) (*Node, error) {
	id, err := datadir.ReadIdentity(opt.Disk)
	if errors.Is(err, ErrNoIdentity) {
		if err := datadir.CheckNoOrphan(opt.Disk); err != nil {
			return nil, withReplaceAdvice(err, "NAME")
		}
		return nil, err
	}
	if err != nil {
		return nil, withReplaceAdvice(err, "NAME")
	}
	if opt.Name != "" && opt.Name != id.Name {
		return nil, fmt.Errorf("data directory %s belongs to node %q of cluster %q, and this node is to be %q (node.name): set node.name to %q, or use another data directory",
			opt.Disk.Path("."), id.Name, id.ClusterName, opt.Name, id.Name)
	}
	if err := eviction.Check(opt.Disk, id); err != nil {
		return nil, err
	}
	n := &Node{
		id: id.Node, identity: id, opt: opt, log: opt.Log.With("node", id.Name),
		replicas:    &local.Table{},
		volumeSpace: knownSpace{by: map[volume.ID]volume.Space{}},

		done:    make(chan struct{}),
		speed:   slowlog.Detector{Every: opt.Heartbeat},
		changes: group.NewChanges(opt.Clock()),
		buffer:  group.NewBuffer(),
	}
	n.env = env.New(env.Env{Self: id.Node, Name: id.Name, ClusterName: id.ClusterName, Witness: id.Witness, Log: n.log, Clock: opt.Clock, WallClock: opt.WallClock})
	n.hostReport.Store(&Machine{})
	n.opt.Log = n.log
	if err := n.openDisk(); err != nil {
		return nil, err
	}
	n.env.Disk = n.opt.Disk
	n.opened = volume.NewOpened(int64(opt.OpenObjects))
	open := n.open
	if id.Witness {
		open = n.openWitness
	}
	if err := open(); err != nil {
		n.stop()
		return nil, err
	}
	return n, nil
}

// open starts the node's components in boot order. stop undoes it.
func (n *Node) open() error {
	there, err := wal.Exists(n.opt.Disk.Sub(datadir.LogDir))
	if err != nil || !there {
		return withReplaceAdvice(fmt.Errorf("the log %s is missing (%v): without it this node could lose acknowledged writes; "+
			"mount its file system, or move it back", n.opt.Disk.Path(datadir.LogDir), cmp.Or(err, errors.New("no segment is there"))), n.identity.Name)
	}
	wrong, err := n.openCatalog()
	if err != nil {
		return err
	}
	n.wal, err = wal.Open(n.opt.Disk.Sub(datadir.LogDir), wal.Options{
		SegmentBytes: n.opt.SegmentBytes, CacheBytes: n.opt.LogCacheBytes, QueueBytes: n.opt.ReceivedBytes,
		OnSync: func(took time.Duration, bytes, _ int) {
			n.speed.Synced(took, n.opt.Clock())
			n.counters.synced(took, bytes)
		},
	}, n.log)
	if errors.Is(err, wal.ErrNewerFormat) { // no checksum covers a frame's format, so this may be damage
		err = withReplaceAdvice(err, n.identity.Name)
	}
	if err != nil {
		return fmt.Errorf("open the log: %w", err)
	}
	if err := n.checkCluster(wrong); err != nil {
		return err
	}
	if err := n.openNetwork(); err != nil {
		return err
	}
	if err := n.recovery.Load(); err != nil {
		return err
	}
	if err := n.supervisor.Open(); err != nil {
		return err
	}

	n.connectPeers()
	ticks := 0
	n.env.Every(n.opt.Heartbeat, func(context.Context) { n.tick(ticks); ticks++ })
	n.space.Start()
	n.env.Go(n.maintain)
	checkpoints.Start(checkpoints.Config{Env: n.env, Replicas: n.replicas, WAL: n.wal, Space: n.space, Opened: n.opened, Interval: n.opt.CheckpointInterval,
		LogBytes: n.opt.LogBytes, LogIndexBytes: n.opt.LogIndexBytes, SegmentBytes: n.opt.SegmentBytes, ReserveBytes: n.opt.ReserveBytes})
	n.env.Go(n.verifyLoop)
	n.delays.Start()
	return nil
}

// stop undoes open, in reverse order.
func (n *Node) stop() {
	n.env.Cancel()
	for _, g := range n.replicas.List() {
		// Ticks have stopped, so nothing else would end requests that wait for an absent majority.
		g.Resign()
	}
	n.env.Wait()
	if n.incarnations != nil {
		n.links.Close()
		n.incarnations.Close()
	}
	if n.supervisor != nil {
		n.supervisor.Close()
	}
	if n.net != nil && n.net.Network != nil {
		if err := n.net.Close(); err != nil {
			n.log.Debug("close the transport", "err", err)
		}
	}
	if n.lastQuorum != nil {
		n.lastQuorum.Save()
	}
	if n.wal != nil {
		if err := n.wal.Close(); err != nil {
			n.log.Error("close the log", "event", "log-not-closed", "err", err)
		}
	}
}

// HandOver transfers every leadership that this node holds. It returns when other nodes lead or ctx
// ends. Operations continue through the new primaries.
func (n *Node) HandOver(ctx context.Context) error {
	var all sync.WaitGroup
	var mu sync.Mutex
	var joined error
	for _, g := range n.replicas.List() {
		all.Go(func() {
			if err := g.HandOver(ctx, 0); err != nil {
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
// returns the cause. The process must then exit.
func (n *Node) Done() <-chan struct{} { return n.done }

// Err returns the cause of the failure once Done is closed, and nil before.
func (n *Node) Err() error {
	select {
	case <-n.done:
		return n.err
	default:
		return nil
	}
}

// logFailed handles a failed write or sync of the log. The node must not acknowledge anything
// afterwards.
func (n *Node) logFailed(err error) {
	select {
	case <-n.env.Closing():
		return // this node closed the log itself
	default:
	}
	n.halt(fmt.Errorf("the log of this node has failed: %w; repair the disk, then start the agent again", err),
		func() { n.log.Error("log failed", "event", "log-failed", "err", err) })
}

// halt makes Done and Err report a failure, unless they already do. It calls report first.
func (n *Node) halt(err error, report func()) {
	n.doneOnce.Do(func() {
		n.err = err
		report()
		close(n.done)
	})
}

func (n *Node) slowLog() bool { return n.speed.IsSlow() || n.wal.LacksRoom() || n.unreached.Load() }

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

// tick drives the Raft clock of all groups. The messages that one round produces for one node are
// sent together.
func (n *Node) tick(ticks int) {
	n.watchLog()
	now := n.opt.Clock()
	n.peers.NoteConnected()
	n.links.FindFaults()
	n.noteClusterPrimary(now)
	for _, g := range n.replicas.List() {
		g.Tick(now, ticks)
	}
}

// closeIdle makes all replicas close their unused files. It is called when the process has run out
// of file descriptors.
func (n *Node) closeIdle() {
	n.log.Warn("no file descriptor is left: idle files of volumes are closed, and requests that need a descriptor wait", "event", "no-descriptor")
	for _, g := range n.replicas.List() {
		if g.Volume != nil {
			g.Volume.CloseIdle()
		}
	}
}
