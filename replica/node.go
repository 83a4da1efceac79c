package replica

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/group"

	"trinas/replica/disk"
	"trinas/replica/volume"
	"trinas/replica/wal"
)

// Folders and files of a data directory, beside that of replica/cluster.
const (
	logDir       = "log"     // replica/wal
	volumesDir   = "volumes" // one folder each, named by the volume's id in 16 hex digits: replica/volume
	identityFile = "node.json"
)

// VolumeDir is the folder of a volume in a data directory.
func VolumeDir(id volume.ID) string { return fmt.Sprintf("%s/%016x", volumesDir, uint64(id)) }

// LogDir is the folder of the log in a data directory.
const LogDir = logDir

// Node is this machine's part of the cluster: its log, its replicas, its connections. Open starts
// it, HandOver lets others lead, Close stops it.
type Node struct {
	id           uint64
	opt          Options
	log          *slog.Logger
	identity     identity                 // as of the start, without its keys and certificates:
	own          atomic.Pointer[identity] // with those of now (keepKeys)
	identityLock chan struct{}            // held while node.json is changed, or a witness takes a state: not a mutex, since the disk may stand still
	keysDue      chan struct{}            // keysLoop is to look (1 buffered)
	net          Network
	intro        *incarnationHandshake // the same
	wal          *wal.Log              // nil on a witness
	witness      *group.Witness        // on a witness only
	cluster      *cluster.Machine

	mu            sync.RWMutex
	groups        map[uint64]*replica
	ordered       []*replica                  // the same, by id; nil: to be made when it is asked for
	broken        map[volume.ID]*outOfService // volumes whose replica here could not be opened, or has failed
	reopenBackoff map[volume.ID]*outOfService // the same, and what has come back since
	back          []uint64                    // groups whose member here takes part again, to be noted in lives
	rebuilds      map[volume.ID]*rebuild      // volumes whose replica here is being made anew

	sessions          sessions
	addresses         addressBook
	links             links
	delays            delays
	fenced            fencedNotes
	contacts          contacts
	activations       activations
	space             knownSpace
	speed             slowLog
	current           catchUpState // with the cluster's state
	outages           outages
	lives             incarnationStore
	twice             duplicateNodes
	lastQuorumContact lastQuorumContact
	split             splitNotes
	survival          atomic.Pointer[survival] // while this node is about to go on without others
	witnesses         atomic.Pointer[[]uint64] // among the other nodes
	blockedRequests   blockedRequests
	orderQueue        orderQueue
	changes           *group.RecentWrites
	buffer            group.Buffer
	peerReports       peerReports
	counters          counters
	requests          requestNumbers

	clusterLed atomic.Int64 // when the cluster's group was last seen to have a leader, by the node's clock

	ownCertificate, authority certificateCache

	away        map[uint64]time.Duration      // since when nodes are out of touch; maintain's own
	lacks       map[volume.ID]*missingReplica // volumes that lack a replica; maintain's own
	oneWayLinks oneWayLinks
	unreached   atomic.Bool // a node does not find this one: it should not lead
	lacked      string      // lowSpaceText, as of the last look; maintain's own
	ballast     atomic.Bool // it was created since there is room
	measured    atomic.Pointer[freeSpace]
	opened      *volume.OpenObjectLimit
	forgot      chan struct{} // there is something in lives.Lost (1 buffered)
	changed     chan struct{} // the cluster's state changed (1 buffered)
	failed      chan *replica
	reopening   chan func() // for followCluster to do
	dismissal   sync.Once
	judging     sync.Mutex  // whether this node is to heed that it is no member any more
	dismissed   atomic.Bool // this node is no member any more
	closing     chan struct{}
	closeOnce   sync.Once
	done        chan struct{} // the node stopped by itself
	doneOnce    sync.Once
	err         error
	running     sync.WaitGroup
}

// Open starts the node of a data directory that init or join has made. It returns as soon as its
// replicas are open; they serve when their groups have a primary. ErrNoIdentity when the data
// directory is empty. After an error that disk.IsNoSpace knows, Open may be called again.
func Open(opt Options) (*Node, error) {
	opt = opt.withDefaults()
	n, err := openNode(opt)
	if disk.IsNoSpace(err) && disk.DropBallast(opt.Disk.Sub(logDir)) {
		return openNode(opt)
	}
	return n, err
}

func openNode(opt Options) (*Node, error) {
	id, err := readIdentity(opt.Disk)
	if errors.Is(err, ErrNoIdentity) {
		if err := noOrphan(opt.Disk); err != nil {
			return nil, err
		}
	}
	if err != nil {
		return nil, err
	}
	if opt.Name != "" && opt.Name != id.Name {
		return nil, fmt.Errorf("data directory %s belongs to node %q of cluster %q, and this node is to be %q (node.name): set node.name to %q, or use another data directory",
			opt.Disk.Path("."), id.Name, id.ClusterName, opt.Name, id.Name)
	}
	if err := wasRemoved(opt.Disk, id); err != nil {
		return nil, err
	}
	n := &Node{
		id: id.Node, identity: id, opt: opt, log: opt.Log.With("node", id.Name),
		groups:        map[uint64]*replica{},
		broken:        map[volume.ID]*outOfService{},
		reopenBackoff: map[volume.ID]*outOfService{},
		rebuilds:      map[volume.ID]*rebuild{},
		away:          map[uint64]time.Duration{},
		space:         knownSpace{by: map[volume.ID]volume.Space{}},
		changed:       make(chan struct{}, 1),
		keysDue:       make(chan struct{}, 1),
		forgot:        make(chan struct{}, 1),
		failed:        make(chan *replica, cluster.MaxVolumes),

		reopening:    make(chan func()),
		closing:      make(chan struct{}),
		done:         make(chan struct{}),
		current:      catchUpState{asking: make(chan struct{}, 1)},
		peerReports:  peerReports{by: map[uint64]report{}, when: map[uint64]time.Duration{}, silent: map[uint64]bool{}},
		speed:        slowLog{every: opt.Heartbeat},
		identityLock: make(chan struct{}, 1),
		changes:      group.NewChanges(opt.Clock()),
		buffer:       group.NewBuffer(),
	}
	n.own.Store(&id)
	n.identity.CA, n.identity.Cert, n.identity.Key = "", "", ""
	n.opt.Log = n.log
	n.opt.Disk = disk.RetryOnEMFILE(opt.Disk, n.closeIdle, n.closing)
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

// open is the boot order; stop undoes it.
func (n *Node) open() error {
	there, err := wal.Exists(n.opt.Disk.Sub(logDir))
	if err != nil || !there {
		return fmt.Errorf("the log %s is missing (%v): without it this node could break promises it made; "+
			"mount its file system, or bring it back from where it went", n.opt.Disk.Path(logDir), cmp.Or(err, errors.New("no segment is there")))
	}
	var wrong []error
	if n.cluster, wrong, err = cluster.Open(n.opt.Disk, n.identity.Name); err != nil {
		return err
	}
	if err := finish(n.opt.Disk); err != nil {
		return err
	}
	n.wal, err = wal.Open(n.opt.Disk.Sub(logDir), wal.Options{
		SegmentBytes: n.opt.SegmentBytes, CacheBytes: n.opt.LogCacheBytes, QueueBytes: n.opt.ReceivedBytes,
		OnSync: func(took time.Duration, bytes, _ int) {
			n.speed.synced(took, n.opt.Clock())
			n.counters.synced(took, bytes)
		},
	}, n.log)
	if err != nil {
		return fmt.Errorf("open the log: %w", err)
	}
	n.measureRoom()
	if err := n.checkCluster(wrong); err != nil {
		return err
	}
	first, err := n.openNetwork()
	if err != nil {
		return err
	}
	n.openTouched()
	if err := n.openSurvival(); err != nil {
		return err
	}
	g, err := n.openReplica(cluster.Group, "cluster", n.cluster)
	if err != nil {
		return err
	}
	n.setGroup(g)
	if err := n.loadRebuilds(); err != nil {
		return err
	}
	n.openVolumes()

	n.takePart(first)
	n.running.Go(n.tickLoop)
	n.running.Go(n.measureLoop)
	n.running.Go(n.drainLoop)
	n.running.Go(n.maintain)
	n.running.Go(n.verifyLoop)
	n.running.Go(n.watchDelays)
	return nil
}

// stop undoes open, in reverse.
func (n *Node) stop() {
	n.closeOnce.Do(func() { close(n.closing) })
	for _, g := range n.groupList() {
		g.Resign() // the clock stands: nothing else would end what waits for a majority that is not there
	}
	n.running.Wait()
	if n.intro != nil {
		n.links.monitor.Close()
		n.intro.stop()
	}
	n.mu.Lock()
	groups := n.groups
	n.groups, n.ordered = map[uint64]*replica{}, nil
	n.mu.Unlock()
	for _, g := range groups {
		if err := g.Close(); err != nil {
			n.log.Error("close a replica", "event", "replica-not-closed", "volume", g.Name, "err", err)
		}
	}
	if n.net != nil {
		if err := n.net.Close(); err != nil {
			n.log.Debug("close the transport", "err", err)
		}
	}
	if n.lastQuorumContact.at != nil {
		n.saveTouched()
	}
	if n.wal != nil {
		if err := n.wal.Close(); err != nil {
			n.log.Error("close the log", "event", "log-not-closed", "err", err)
		}
	}
}

// whileOpen is a context that ends when the node closes.
func (n *Node) whileOpen() (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(context.Background())
	n.running.Go(func() {
		select {
		case <-n.closing:
		case <-ctx.Done():
		}
		cancel()
	})
	return ctx, cancel
}

// HandOver gives away every leadership that this node holds and returns when others lead, or ctx
// ends. Operations go on, through the new primaries.
func (n *Node) HandOver(ctx context.Context) error {
	var all sync.WaitGroup
	var mu sync.Mutex
	var joined error
	for _, g := range n.groupList() {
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

// Close stops the node as it is; call HandOver before. What was durable stays so. May be called
// twice.
func (n *Node) Close() { n.stop() }

// Done is closed when the node has stopped by itself, because its log failed; Err says why. The
// process must end then.
func (n *Node) Done() <-chan struct{} { return n.done }

// Err is the reason after Done.
func (n *Node) Err() error {
	select {
	case <-n.done:
		return n.err
	default:
		return nil
	}
}

// logFailed: a write or sync of the log failed. Nothing more may be promised.
func (n *Node) logFailed(err error) {
	select {
	case <-n.closing:
		return // the log was closed by us
	default:
	}
	n.doneOnce.Do(func() {
		n.err = fmt.Errorf("the log of this node has failed: %w; repair the disk, then start the agent again", err)
		n.log.Error("log failed", "event", "log-failed", "err", err)
		close(n.done)
	})
}

// replicaFailed takes a group out of service.
func (n *Node) replicaFailed(g *replica) {
	select {
	case n.failed <- g:
	default: // bounded by the number of groups; each fails once
	}
}

func (n *Node) slowLog() bool { return n.speed.isSlow() || n.wal.LacksRoom() || n.unreached.Load() }

// ID is the node's number in the cluster.
func (n *Node) ID() uint64 { return n.id }

// Name is the node's name in the cluster.
func (n *Node) Name() string { return n.identity.Name }

// ClusterID is the id of the node's cluster.
func (n *Node) ClusterID() string { return n.identity.Cluster }

// Certificate is the node's, with its key: what it shows to whoever connects to it.
func (n *Node) Certificate() (tls.Certificate, error) {
	own := n.own.Load()
	return tls.X509KeyPair([]byte(own.Cert), []byte(own.Key))
}

// Node is the node's number as operations carry it.
func (n *Node) Node() uint16 { return uint16(n.id) }

func (n *Node) group(id uint64) *replica {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.groups[id]
}

// leads reports whether this node is the group's leader.
func (n *Node) leads(id uint64) bool {
	g := n.group(id)
	return g != nil && g.Leads()
}

// leaderOf is who leads a group, as far as this node takes part in it; 0: nobody.
func (n *Node) leaderOf(id uint64) uint64 {
	if n.IsWitness() {
		return n.witness.Leader(id)
	}
	if g := n.group(id); g != nil {
		return g.Leader()
	}
	return 0
}

func (n *Node) setGroup(g *replica) {
	n.mu.Lock()
	n.groups[g.ID] = g
	n.ordered = nil
	n.mu.Unlock()
}

// forgetGroup takes a group out; called with mu held.
func (n *Node) forgetGroup(id uint64) {
	delete(n.groups, id)
	n.ordered = nil
}

// groupList are the groups as they are now, by id. They are looked at many times a second: the slice is
// everybody's, and nobody changes it.
func (n *Node) groupList() []*replica {
	n.mu.RLock()
	now := n.ordered
	n.mu.RUnlock()
	if now != nil {
		return now
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.ordered = slices.SortedFunc(maps.Values(n.groups), func(a, b *replica) int { return cmp.Compare(a.ID, b.ID) })
	return n.ordered
}

// route finds the way to a volume: this node's replica of it when there is one that works, else
// the other nodes that have one: nobody, while the only replica is this node's and not open yet, or
// out of service. The request then waits. That a volume does not exist is only said once this node has caught up
// with the cluster: a node that just started may not have heard of it yet.
func (n *Node) route(ctx context.Context, vol volume.ID) (*replica, []uint64, error) {
	if g := n.group(uint64(vol)); g != nil && g.Volume != nil {
		return g, nil, nil
	}
	if n.IsWitness() {
		return nil, nil, ErrWitness
	}
	for asked := false; ; asked = true {
		select {
		case <-n.closing:
			return nil, nil, group.ErrClosed
		default:
		}
		s := n.cluster.State()
		i := slices.IndexFunc(s.Volumes, func(v cluster.Volume) bool { return v.ID == vol })
		if i >= 0 {
			return nil, without(s.DataNodes(s.Volumes[i].Replicas), n.id), nil
		}
		if asked {
			return nil, nil, ErrNoVolume
		}
		if err := n.catchUp(ctx); err != nil {
			return nil, nil, err
		}
	}
}

func (n *Node) nameOf(id uint64) string {
	s := n.cluster.State()
	if m := s.Node(id); m != nil {
		return m.Name
	}
	return fmt.Sprintf("node %d", id)
}

// volumeName is for messages.
func (n *Node) volumeName(id volume.ID) string {
	for _, v := range n.cluster.State().Volumes {
		if v.ID == id {
			return v.Name
		}
	}
	return fmt.Sprintf("volume %d", id)
}

// tickLoop is Raft's clock for all groups. What one round sends to one node leaves together.
func (n *Node) tickLoop() {
	t := time.NewTicker(n.opt.Heartbeat)
	defer t.Stop()
	for ticks := 0; ; ticks++ {
		select {
		case <-t.C:
		case <-n.closing:
			return
		}
		n.watchLog()
		now := n.opt.Clock()
		n.sessions.touch(n.net.Connected, now)
		n.findLinkFaults()
		n.noteClusterPrimary(now)
		for _, g := range n.groupList() {
			g.Tick(now, ticks)
		}
	}
}

// closeIdle has all replicas close what nobody uses: there is no descriptor left.
func (n *Node) closeIdle() {
	n.log.Warn("no file descriptor is left: files of volumes that nobody uses are closed, and what needs one waits", "event", "no-descriptor")
	for _, g := range n.groupList() {
		if g.Volume != nil {
			g.Volume.CloseIdle()
		}
	}
}

// signal wakes who waits at a channel with room for one.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
