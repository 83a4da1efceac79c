package replica

import (
	"context"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/group"
	"trinas/replica/internal/addresses"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/diskhealth"
	"trinas/replica/internal/diskspace"
	"trinas/replica/internal/eviction"
	"trinas/replica/internal/expiry"
	"trinas/replica/internal/filecheck"
	"trinas/replica/internal/images"
	"trinas/replica/internal/incarnation"
	"trinas/replica/internal/keys"
	"trinas/replica/internal/lastquorum"
	"trinas/replica/internal/link"
	"trinas/replica/internal/local"
	"trinas/replica/internal/membership"
	"trinas/replica/internal/mutes"
	"trinas/replica/internal/peers"
	"trinas/replica/internal/placement"
	"trinas/replica/internal/pool"
	"trinas/replica/internal/readback"
	"trinas/replica/internal/request"
	"trinas/replica/internal/service"
	"trinas/replica/internal/statedir"
	"trinas/replica/internal/survive"
	"trinas/replica/internal/verify"
	"trinas/replica/transport"
	"trinas/replica/volume"
)

// This file creates the parts of a node, and gives each what it needs from the others. Where two parts
// need each other, the earlier one gets a function that finds the later one when it is called.

// openNetwork creates the parts, begins a new incarnation and starts listening. No peer is accepted
// before connectPeers.
func (n *Node) openNetwork() error {
	n.net, n.cluster.Joined = &network{}, n.identity.Peers
	n.createReplicaParts()
	n.createPeerParts()
	n.createVolumeParts()
	n.cluster.Changed = func() {
		n.supervisor.Wake()
		n.keys.Wake()
	}
	if err := n.beginIncarnation(); err != nil {
		return err
	}
	net, err := n.connect()
	if err != nil {
		return err
	}
	n.net.Network = net
	return nil
}

// createReplicaParts creates the parts that look after this node's disks and replicas.
func (n *Node) createReplicaParts() {
	n.pools = pool.New(pool.Config{Env: n.env, OpenDir: n.opt.OpenPool, CloseIdle: n.closeIdle, StuckAfter: n.opt.PoolStuckAfter,
		DataDiskErrors: &n.opt.DataDisk.readErrors,
		PeerTime: func(ctx context.Context, pool string) (time.Duration, bool) {
			took, ok := n.peers.PoolRequestTime(ctx, pool)
			if n.links.CPU.IsSaturated(n.opt.Clock()) { // the disk's probes wait for a CPU too
				took += 2 * diskhealth.SlowRequest
			}
			return took, ok
		},
		Identity: func() *datadir.Identity { return n.keys.Identity() },
		Save:     func(ctx context.Context, named []datadir.Pool) error { return n.keys.SetPools(ctx, named) },
	})
	n.space = diskspace.New(diskspace.Config{Env: n.env, Replicas: n.replicas, Pools: n.pools, WAL: n.wal,
		ReserveBytes: n.opt.ReserveBytes, SegmentBytes: n.opt.SegmentBytes, TableBytes: n.opt.TableBytes})
	n.supervisor = local.New(local.Config{Env: n.env, Cluster: n.cluster, Replicas: n.replicas, Pools: n.pools, WAL: n.wal, LogBytes: n.opt.LogBytes,
		OpenGroup:      n.openGroup,
		VolumeOptions:  n.volumeOptions,
		FollowPeers:    n.followPeers,
		ReleaseBallast: func(p *pool.Pool) { n.space.Of(p).ReleaseBallast() },
		HasLostState:   func(group uint64) bool { return n.incarnations.LossOf(group) != 0 },
		AllKnowXXH3:    func(id volume.ID) bool { return n.peers.AllSupport(id, peers.XXH3) },
		Downgrading:    func() bool { return !n.peers.Supports(peers.XXH3) },
		Pace:           func(pool string) readback.Pace { return n.verifier.Pace(pool, 0) },
		CheckStop:      n.checkReplicaStop,
		LogTailLost:    func(group uint64) { n.incarnations.LogTailLost(group) },
		Evicted:        func() bool { return n.eviction.Evicted() },
		BlockedVolumes: n.blockedVolumes,
		IsConnected:    func(node uint64) bool { return n.net.Connected(node) },
		Recovering:     func() bool { return n.recovery.InProgress() },
		CheckPoolMove: func(g *local.Replica, to *pool.Pool, needBytes uint64) error {
			return n.placement.CheckPoolMove(g, n.space.StatusOf(to), needBytes)
		},
		CheckRebuild: func(ctx context.Context, v *cluster.Volume, failed, discard bool) error {
			return n.placement.CheckRebuild(ctx, v, failed, discard)
		},
	})
	n.verifier = &verify.Verifier{Self: n.id, Host: verifyHost{n}, Net: n.net,
		Interval: n.opt.VerifyInterval, BytesPerSecond: n.opt.VerifyBytesPerSecond, Repair: n.opt.VerifyRepair,
		FollowsData: n.opt.VerifyRateFollowsData, CallTimeout: catalog.Timeout, ErrNoReplica: ErrNoReplica}
	n.files = filecheck.New(filecheck.Config{Env: n.env, Cluster: n.cluster, Replicas: n.replicas, WAL: n.wal, Small: n.smallFiles,
		Interval: n.opt.VerifyInterval, Repair: n.opt.VerifyRepair, Pace: n.verifier.Pace, ReadFailed: n.readErrorsOf, DataDir: n.pools.Default(),
		HasOtherReplica: func(id volume.ID) bool { return n.peers.HasOtherReplica(id) }})
}

// createPeerParts creates the parts that deal with the other nodes.
func (n *Node) createPeerParts() {
	n.peers = peers.New(peers.Config{Env: n.env, Cluster: n.cluster, Net: n.net, Joined: n.identity.Peers, Gathered: func() { n.keys.Wake() }})
	n.addresses = addresses.Open(addresses.Config{Env: n.env, Cluster: n.cluster, Peers: n.peers, Net: n.net,
		Reach:         n.opt.Reach,
		Locate:        n.opt.Locate,
		ClusterLeader: func() uint64 { return n.leaderOf(cluster.Group) },
		Moved:         n.supervisor.Wake,
	})
	n.links = peers.NewLinks(n.peers, n.net, n.opt.Heartbeat, n.opt.Election)
	n.oneWayLinks = oneWayLinks{peers: n.peers, replicas: n.replicas, net: n.net}
	n.keys = keys.New(keys.Config{Env: n.env, Cluster: n.cluster, Peers: n.peers,
		Use:          func(id transport.Identity) error { return n.net.SetIdentity(id) },
		Certify:      n.certified,
		LeadsCluster: func() bool { return n.replicas.Leads(cluster.Group) },
	}, n.identity)
	n.stateDir = &statedir.Keeper{Disk: n.opt.StateDisk, Cluster: n.cluster.Machine, Identity: n.keys.Identity}
	n.lastQuorum = lastquorum.Open(n.env, n.cluster, n.opt.Election)
	n.eviction = eviction.New(eviction.Config{Env: n.env, Cluster: n.cluster, Peers: n.peers, Replicas: n.replicas, Net: n.net,
		LastQuorum: n.lastQuorum, Next: n.net.sendNow})
	n.membership = &membership.Registry{Config: membership.Config{Env: n.env, Cluster: n.cluster, Peers: n.peers, Replicas: n.replicas, Net: n.net,
		Version:  n.opt.Version,
		Identity: n.keys.Identity,
		Reach:    n.opt.Reach,
		Settings: func() (JoinSettings, error) { return n.opt.Settings(n) },
	}}
}

// createVolumeParts creates the parts that act on volumes, wherever their replicas are.
func (n *Node) createVolumeParts() {
	n.service = &service.Checker{Env: n.env, Cluster: n.cluster, Peers: n.peers, Replicas: n.replicas, Net: n.net,
		WitnessMarks: func() map[uint64]group.WitnessPosition { return n.witness.Marks() }}
	n.requests = &request.Tracker{Env: n.env, Cluster: n.cluster, Status: n.Status, Serves: n.service.Serves}
	n.images = images.New(images.Config{Env: n.env, Cluster: n.cluster, Peers: n.peers, Replicas: n.replicas, Net: n.net,
		Do: n.Do, UnfitFor: n.unfitFor, UnlessCutOff: n.UnlessCutOff})
	n.expiry = expiry.New(expiry.Config{Env: n.env, Cluster: n.cluster, Replicas: n.replicas, Images: n.images,
		Space: n.space, Peers: n.peers, Net: n.net, ChangeSetting: n.ChangeSetting})
	n.placement = placement.New(placement.Config{Env: n.env, Cluster: n.cluster, Peers: n.peers, Replicas: n.replicas, Net: n.net,
		Supervisor: n.supervisor, ReplaceAfter: n.opt.ReplaceAfter, ReserveBytes: n.opt.ReserveBytes,
		Status: n.status, Health: n.healthOf, LoadScore: n.loadScore, Pools: n.Pools})
	n.recovery = &survive.Recovery{Config: survive.Config{Env: n.env, Cluster: n.cluster, Peers: n.peers, Replicas: n.replicas, Net: n.net,
		LastQuorum: n.lastQuorum, Supervisor: n.supervisor, Images: n.images, ClusterLogEnd: n.clusterLogEnd,
		ClearLosses: func(groups []uint64) error { return n.incarnations.ClearLosses(groups) }}}
	n.mutes = &mutes.Book{Env: n.env, Cluster: n.cluster, ChangeSetting: n.ChangeSetting,
		Health: func(ctx context.Context) ClusterHealth { return n.Status(ctx).Health },
		HasOlderNode: func(ctx context.Context) bool {
			return len(n.peers.ConnectedWithout(peers.ProblemObjects, n.peers.Gather(ctx))) > 0
		}}
}

func (n *Node) beginIncarnation() (err error) {
	n.incarnations, err = incarnation.Open(incarnation.Config{Env: n.env, Cluster: n.cluster, Peers: n.peers, Replicas: n.replicas, Net: n.net,
		Next:             n.eviction.Send,
		Fail:             n.logFailed,
		WitnessGroups:    n.witnessGroups,
		WitnessMayRejoin: func(group, term uint64, needed bool) { n.witness.MayHear(group, term, needed) },
	})
	n.net.incarnations = n.incarnations
	return err
}

// connectPeers connects to the peers and starts the background loops. It is called once everything is
// open, so that the peers' first messages, which announce the leaders, are not missed.
func (n *Node) connectPeers() {
	n.followPeers()
	if n.opt.CPUTimes != nil {
		n.env.Every(link.CPUSampleEvery, func(context.Context) {
			ran, waited := n.opt.CPUTimes()
			n.links.CPU.Sample(ran, waited, n.opt.Clock())
			n.speed.AllowForCPUs(n.links.CPU.IsSaturated(n.opt.Clock()))
		})
	}
	n.env.Go(n.eviction.ReleaseVotes)
	n.env.Go(n.supervisor.Run)
	n.env.Go(n.addresses.Run)
	n.env.Go(n.keys.Run)
	n.env.Go(n.incarnations.Run)
	n.env.Go(n.incarnations.SaveTailOutcomes)
	n.env.Go(n.files.Run)
}

// followPeers updates the connections and the link probes to match the cluster state.
func (n *Node) followPeers() { n.links.Follow(n.addresses.Dial(n.peers.Follow())) }
