package replica

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/internal/copies"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/env"
	"trinas/replica/internal/eviction"
	"trinas/replica/internal/incarnation"
	"trinas/replica/internal/local"
	"trinas/replica/internal/readback"
	"trinas/replica/internal/slowlog"
	"trinas/replica/transport"
	"trinas/replica/volume"
	"trinas/replica/wal"
)

// Open starts the node in a data directory that init or join has created. It returns as soon as the
// replicas are open; they serve requests once their groups have a primary. It returns ErrNoIdentity
// if the data directory is empty. After an error that satisfies disk.IsNoSpace, Open may be called
// again.
func Open(opt Options) (*Node, error) { return openDataDir(opt, false) }

// OpenOffline is Open, except that the node takes no port and contacts no other node until Connect. So
// the same node may run diskless meanwhile. Until then, only Connect, Abandon, Close and the methods
// that name the node may be called. A witness connects at once.
func OpenOffline(opt Options) (*Node, error) { return openDataDir(opt, true) }

// Connect starts a node that OpenOffline has returned. Call it once, after the diskless node has been
// abandoned or closed. After an error the node must be closed.
func (n *Node) Connect() error {
	if !n.offline {
		return nil
	}
	if t, ok := n.net.Network.(*transport.Transport); ok {
		if err := t.Bind(); err != nil {
			return err
		}
	}
	n.links.Opened = n.opt.Clock()
	n.changes.NoteUnknownChanges() // the diskless node has sent writes until now
	n.start()
	if n.env.Context().Err() == nil { // otherwise the next diskless node has the state directory
		n.keepStateDir()
	}
	return nil
}

// openDataDir opens the node, and tries once more without the ballast if the disk is full.
func openDataDir(opt Options, offline bool) (*Node, error) {
	opt = opt.withDefaults()
	n, err := openNode(opt, nil, offline)
	if disk.IsNoSpace(err) && disk.DropBallast(opt.Disk.Sub(datadir.LogDir)) {
		return openNode(opt, nil, offline)
	}
	return n, err
}

func openNode(opt Options, diskless *disklessState, offline bool) (*Node, error) {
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
		diskless:     diskless,
		dataDirPath:  opt.Disk,
		checkingDisk: make(chan struct{}, 1),
		offline:      offline && !id.Witness,
		replicas:     &local.Table{},
		volumeSpace:  knownSpace{by: map[volume.ID]volume.Space{}},
		speed:        slowlog.Detector{Every: opt.Heartbeat},
		changes:      group.NewChanges(opt.Clock()),
		copies:       copies.NewStore(2 * int(opt.inFlightBytes())),
	}
	n.env = env.New(env.Env{Self: id.Node, Name: id.Name, ClusterName: id.ClusterName, Witness: id.Witness, Diskless: diskless != nil,
		Log: n.log, Clock: opt.Clock, WallClock: opt.WallClock})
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
	} else if diskless != nil {
		open = n.openDiskless
	}
	if err := open(); err != nil {
		n.stop()
		return nil, n.withDamagedLogAdvice(err)
	}
	if !n.offline {
		n.keepStateDir()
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
	logDir, err := n.pinDir(datadir.LogDir, n.opt.Disk.Sub(datadir.LogDir))
	if err != nil {
		return err
	}
	n.wal, err = wal.Open(logDir, wal.Options{
		ID: n.identity.LogID, SegmentBytes: n.opt.SegmentBytes, CacheBytes: n.opt.LogCacheBytes, QueueBytes: n.opt.ReceivedBytes,
		OnSync: func(took time.Duration, bytes, _ int) {
			n.speed.Synced(took, n.opt.Clock())
			n.counters.synced(took, bytes)
		},
		OnLostTail: func(lost wal.LostTail) error { return incarnation.RecordLostTail(n.opt.Disk, n.id, lost) },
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
	n.pools.Open(n.identity.Pools)
	if err := n.supervisor.Open(); err != nil {
		return err
	}
	if !n.offline {
		n.start()
	}
	return nil
}

// start connects an open data node to its peers, and starts its background work.
func (n *Node) start() {
	n.connectPeers()
	n.space.Start()
	n.startMaintenance()
	n.env.Go(func() { n.verifier.Run(n.env.Context()) })
	n.requests.Start()
}

// stop undoes open, in reverse order.
func (n *Node) stop() {
	n.env.Cancel()
	for _, g := range n.replicas.List() {
		// Ticks have stopped, so nothing else would end requests that wait for an absent majority.
		g.Resign()
	}
	n.env.Wait()
	n.checkingDisk <- struct{}{} // a probe must not outlast the lock on the data directory
	<-n.checkingDisk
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
		n.lastQuorum.Save()
	}
	if n.wal != nil {
		if err := n.wal.Close(); err != nil {
			n.log.Error("close the log", "event", "log-not-closed", "err", err)
		}
	}
	if n.pools != nil {
		n.pools.Close()
	}
}

// openDisk wraps the data directory, so that the node stays on its file system, waits for file descriptors and
// remembers its small files.
func (n *Node) openDisk() (err error) {
	if n.diskless == nil {
		if n.opt.Disk, err = n.pinDir(".", n.opt.Disk); err != nil {
			return err
		}
	}
	n.smallFiles = readback.NewSmallFiles(disk.RetryOnEMFILE(n.opt.Disk, n.closeIdle, n.env.Closing()), datadir.VolumesDir)
	n.opt.Disk = n.smallFiles
	// These two files were read before the node existed. Reading them again records them.
	id, err := datadir.ReadIdentity(n.opt.Disk)
	if err != nil {
		return err
	}
	return eviction.Check(n.opt.Disk, id)
}

// checkCluster verifies that the cluster state read from disk is consistent with the log, and makes
// it durable, before anything relies on it. wrong holds the errors of the state files that were
// damaged or missing.
func (n *Node) checkCluster(wrong []error) error {
	index, _ := n.cluster.Applied()
	first, err := n.wal.Group(cluster.Group).FirstIndex()
	last, err2 := n.wal.Group(cluster.Group).LastIndex()
	switch {
	case err != nil || err2 != nil:
		return fmt.Errorf("read the log of the cluster: %w", errors.Join(err, err2))
	case index == 0 && (last > 0 || n.id == cluster.FirstNode && len(n.identity.Peers) == 0):
		// The state must exist here: it is made durable before the log gets any entry of the
		// cluster group, and the node that created the cluster has it from the start, except on
		// a new disk. Only a directory that starts without the state lists peers in its identity.
		return cluster.LostError(n.identity.Name, fmt.Errorf("%s and %s are missing, and the log goes to entry %d of it",
			n.opt.Disk.Path(cluster.Files[0]), n.opt.Disk.Path(cluster.Files[1]), last))
	case index == 0:
		return nil // this node has joined, but has not received the cluster state yet
	case first > index+1:
		return cluster.LostError(n.identity.Name, append(wrong, fmt.Errorf("what is left of it is of entry %d, and the log begins at entry %d", index, first))...)
	}
	// The previous run may have ended between a rename and the sync of its directory.
	for _, dir := range []string{cluster.Dir, "."} {
		if err := n.opt.Disk.SyncDir(dir); err != nil {
			return fmt.Errorf("open the cluster's state: %w", err)
		}
	}
	for _, err := range wrong {
		n.log.Warn("one of the two files with the cluster's state is damaged or lost: it is rewritten from the other", "event", "cluster-file-bad", "err", err)
	}
	if err := n.cluster.Save(); err != nil {
		n.log.Debug("cannot write the cluster's state; maintain tries on", "err", err)
	}
	return nil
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

// withDamagedLogAdvice adds the next steps to an error that reports a damaged log. The rebuild comes
// first, because it stops no guest. It accepts only a log directory without segments.
func (n *Node) withDamagedLogAdvice(err error) error {
	if !errors.Is(err, wal.ErrDamaged) {
		return err
	}
	return fmt.Errorf("%w: check its disk, move all files in %s elsewhere, and run trinas node rebuild, "+
		"which replaces this node's replicas with new copies%w", err, n.opt.Disk.Path(datadir.LogDir), replaceAdvice(n.identity.Name))
}

// withReplaceAdvice adds the last resort to an error that keeps a node from starting. It leaves an
// error of the file system as it is, because the file may be intact.
func withReplaceAdvice(err error, node string) error {
	if errors.As(err, new(*fs.PathError)) {
		return err
	}
	return fmt.Errorf("%w%w", err, replaceAdvice(node))
}

// replaceAdvice ends an error with the way to replace the node of that name.
type replaceAdvice string

func (node replaceAdvice) Error() string {
	return "; if that does not help, replace this node: run trinas node replace " + string(node) + " on another node, " +
		"then trinas wipe and the printed join command on this one"
}
