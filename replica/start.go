package replica

import (
	"context"
	"errors"
	"fmt"
	"net"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/internal/addresses"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/diskspace"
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
	"trinas/replica/internal/survive"
	"trinas/replica/transport"
)

// openDisk wraps the data directory, so that the node waits for file descriptors and remembers its
// small files.
func (n *Node) openDisk() error {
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
	case index == 0 && (last > 0 || n.id == cluster.FirstNode):
		// The state must exist here: it is made durable before the log gets any entry of the
		// cluster group, and the node that created the cluster has it from the start.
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

// openNetwork begins a new incarnation and starts listening for peers. No peer is accepted before
// connectPeers.
func (n *Node) openNetwork() error {
	n.space = diskspace.New(diskspace.Config{Env: n.env, Replicas: n.replicas, WAL: n.wal,
		ReserveBytes: n.opt.ReserveBytes, SegmentBytes: n.opt.SegmentBytes, TableBytes: n.opt.TableBytes})
	n.supervisor = local.New(local.Config{Env: n.env, Cluster: n.cluster, Replicas: n.replicas, WAL: n.wal,
		OpenGroup: n.openGroup, VolumeOptions: n.volumeOptions, FollowPeers: n.followPeers, ReleaseBallast: n.space.ReleaseBallast,
		LogTailLost: func(group uint64) { n.incarnations.LogTailLost(group) },
		CheckRebuild: func(ctx context.Context, v *cluster.Volume, failed, discard bool) error {
			return n.placement.CheckRebuild(ctx, v, failed, discard)
		},
		Evicted: func() bool { return n.eviction.Evicted() }, Recovering: func() bool { return n.recovery.InProgress() }})
	n.cluster.Changed = func() {
		n.supervisor.Wake()
		n.keys.Wake()
	}
	n.net = &network{}
	n.files = filecheck.New(filecheck.Config{Env: n.env, Cluster: n.cluster, Replicas: n.replicas, WAL: n.wal, Small: n.smallFiles,
		Interval: n.opt.VerifyInterval, Repair: n.opt.VerifyRepair, Rate: func() int64 { return n.verifier().Rate() }})
	n.delays = &request.Delays{Env: n.env, Cluster: n.cluster, Status: n.Status}
	n.lastQuorum = lastquorum.Open(n.env, n.cluster, n.opt.Election)
	n.peers = peers.New(peers.Config{Env: n.env, Cluster: n.cluster, Net: n.net, Joined: n.identity.Peers, Gathered: func() { n.keys.Wake() }})
	n.keys = keys.New(keys.Config{Env: n.env, Cluster: n.cluster, Peers: n.peers, Certify: n.certified,
		Use: func(id transport.Identity) error { return n.net.SetIdentity(id) }, LeadsCluster: func() bool { return n.replicas.Leads(cluster.Group) }}, n.identity)
	n.addresses = addresses.Open(addresses.Config{Env: n.env, Cluster: n.cluster, Peers: n.peers, Net: n.net, Reach: n.opt.Reach, Locate: n.opt.Locate,
		ClusterLeader: func() uint64 { return n.leaderOf(cluster.Group) }, Moved: n.supervisor.Wake})
	n.images = images.New(images.Config{Env: n.env, Cluster: n.cluster, Peers: n.peers, Replicas: n.replicas, Net: n.net,
		Do: n.Do, UnfitFor: n.unfitFor, UnlessCutOff: n.UnlessCutOff})
	n.expiry = expiry.New(expiry.Config{Env: n.env, Cluster: n.cluster, Replicas: n.replicas, Images: n.images,
		ClockIsWrong: func() bool { return n.peers.ClocksOff()[n.id] != 0 }})
	n.placement = placement.New(placement.Config{Env: n.env, Cluster: n.cluster, Peers: n.peers, Replicas: n.replicas, Net: n.net, Supervisor: n.supervisor,
		ReplaceAfter: n.opt.ReplaceAfter, Status: n.status, Health: n.healthOf, LoadScore: n.loadScore, FreeBytes: n.space.AboveReserve})
	n.membership = &membership.Registry{Config: membership.Config{Env: n.env, Cluster: n.cluster, Peers: n.peers, Replicas: n.replicas, Net: n.net,
		Version: n.opt.Version, Identity: n.keys.Identity, Reach: n.opt.Reach, Settings: func() (JoinSettings, error) { return n.opt.Settings(n) }}}
	n.links = peers.NewLinks(n.peers, n.net, n.opt.Heartbeat, n.opt.Election)
	n.eviction = eviction.New(eviction.Config{Env: n.env, Cluster: n.cluster, Peers: n.peers, Replicas: n.replicas, LastQuorum: n.lastQuorum, Net: n.net,
		Next: func(to uint64, ms []transport.Message) bool { return n.net.Network.Send(to, ms) }, Stop: func(err error) { n.halt(err, func() {}) }})
	var err error
	n.incarnations, err = incarnation.Open(incarnation.Config{Env: n.env, Cluster: n.cluster, Peers: n.peers, Replicas: n.replicas, Net: n.net,
		Next: n.eviction.Send, Fail: n.logFailed, WitnessGroups: n.witnessGroups,
		WitnessMayRejoin: func(group, term uint64, needed bool) { n.witness.MayHear(group, term, needed) }})
	if err != nil {
		return err
	}
	n.recovery = &survive.Recovery{Config: survive.Config{Env: n.env, Cluster: n.cluster, Peers: n.peers, Replicas: n.replicas, LastQuorum: n.lastQuorum, Net: n.net,
		Supervisor: n.supervisor, Images: n.images, ClearLosses: n.incarnations.ClearLosses, ClusterLogEnd: n.clusterLogEnd}}
	net, err := n.connect()
	if err != nil {
		return err
	}
	n.net.Network, n.net.incarnations = net, n.incarnations
	return nil
}

func (n *Node) connect() (Network, error) {
	if n.opt.Network != nil {
		net, err := n.opt.Network(n.id, n, n.membership.Admit)
		if err == nil {
			err = net.SetIdentity(n.keys.Identity().Transport())
		}
		return net, err
	}
	return transport.Listen(transport.Options{Listen: n.opt.Listen, Listener: n.opt.Listener, Self: n.id,
		Identity: n.keys.Identity().Transport(), Handler: n, Log: n.log, Join: n.membership.Admit,
		QueueBytes: int(n.opt.QueueBytes), AnsweringBytes: int(n.opt.AnsweringBytes)})
}

// connectPeers connects to the peers and starts the background loops. It is called once everything is
// open, so that the peers' first messages, which announce the leaders, are not missed.
func (n *Node) connectPeers() {
	n.followPeers()
	n.env.Go(n.eviction.ReleaseVotes)
	n.env.Go(n.supervisor.Run)
	n.env.Go(n.addresses.Run)
	n.env.Go(n.keys.Run)
	n.env.Go(n.incarnations.Run)
	n.env.Go(n.files.Run)
}

// followPeers updates the connections and the link probes to match the cluster state.
func (n *Node) followPeers() { n.links.Follow(n.addresses.Dial(n.peers.Follow())) }

// network is the transport as the parts of the node use it. Its Raft messages pass the incarnation
// handshake and the hold on votes first.
type network struct {
	Network      // nil until the node listens
	incarnations *incarnation.Tracker
}

func (net *network) Send(to uint64, ms []transport.Message) (dropped bool) {
	return net.incarnations.Send(to, ms)
}

// dialOnce checks that a joining node is reachable by opening and closing a TCP connection.
func dialOnce(ctx context.Context, addr string) error {
	var dialer net.Dialer
	c, err := dialer.DialContext(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	return c.Close()
}
