package replica

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/internal/env"
	"trinas/replica/internal/statedir"
	"trinas/replica/internal/status"
)

// This file implements a diskless node: a data node that runs without its data directory. It has no
// log and no replica, and sends no Raft message. So for the groups it is a node that is down, and it
// returns like one. It keeps its ID, and with it its activations and its fences. It forwards every
// request to a primary, and fetches the cluster state as a witness does.

// ErrDiskless means that the operation needs the data directory, and this node runs without it.
var ErrDiskless = env.ErrDiskless

// disklessState is what only a diskless node has.
type disklessState struct {
	cause  atomic.Pointer[string]
	leader atomic.Uint64 // of the cluster group, according to the other nodes
}

// setCause leaves out the advice to replace the node. A diskless node needs only a rebuild, which does
// not stop its guests.
func (s *disklessState) setCause(cause error) {
	text := cause.Error()
	if advice, ok := errors.AsType[replaceAdvice](cause); ok {
		text = strings.Replace(text, advice.Error(), "", 1)
	}
	s.cause.Store(&text)
}

// OpenDiskless starts a node without its data directory, from the copy in Options.StateDisk. Only
// AwaitDataDisk touches Options.Disk. cause says what is wrong with that, and is reported to all nodes. It returns
// ErrNoIdentity if there is no copy.
func OpenDiskless(opt Options, cause error) (*Node, error) {
	if opt.StateDisk == nil {
		return nil, ErrNoIdentity
	}
	c, err := statedir.Read(opt.StateDisk)
	if err != nil {
		return nil, err
	}
	state := &disklessState{}
	state.setCause(cause)
	dataDir := opt.Disk
	if opt.Disk, err = c.InMemory(dataDir); err != nil {
		return nil, err
	}
	n, err := openNode(opt.withDefaults(), state, false)
	if err != nil {
		return nil, err
	}
	n.dataDirPath = dataDir
	n.noteDiskFailure(cause)
	return n, nil
}

// InspectStateDir is Inspect for the copy in a state directory.
func InspectStateDir(fsys disk.FS) (Membership, error) {
	c, err := statedir.Read(fsys)
	if err != nil {
		return Membership{}, err
	}
	if fsys, err = c.InMemory(fsys); err != nil {
		return Membership{}, err
	}
	return Inspect(fsys)
}

// WipeStateDir removes the copy from a state directory.
func WipeStateDir(fsys disk.FS) error { return statedir.Remove(fsys) }

// Diskless returns why this node runs without its data directory, or "" if it has it.
func (n *Node) Diskless() string {
	if n.diskless == nil {
		return ""
	}
	return *n.diskless.cause.Load()
}

// SetDisklessCause changes what Diskless returns. The node must be diskless.
func (n *Node) SetDisklessCause(cause error) { n.diskless.setCause(cause) }

// openDiskless starts the components of a diskless node in boot order. stop undoes it.
func (n *Node) openDiskless() error {
	if _, err := n.openCatalog(); err != nil {
		return err
	}
	if err := n.openNetwork(); err != nil {
		return err
	}
	n.connectPeers()
	n.requests.Start()
	n.env.Every(n.opt.Heartbeat, func(ctx context.Context) {
		n.peers.NoteConnected()
		n.peers.PingIdle(ctx)
		n.links.FindFaults()
		n.noteClusterPrimary(n.opt.Clock())
	})
	n.env.Every(env.MaintainEvery, n.followCluster)
	return nil
}

// followCluster refreshes what a diskless node knows of the cluster group: its leader and its state.
func (n *Node) followCluster(ctx context.Context) {
	leader := uint64(0)
	for _, id := range n.informants() {
		asking, cancel := context.WithTimeout(ctx, n.opt.Election)
		leader = group.LeaderKnownTo(asking, n.net, id, cluster.Group)
		if cancel(); leader != 0 {
			break
		}
	}
	if leader == n.id { // of the run before, which the others have not given up yet
		leader = 0
	}
	n.diskless.leader.Store(leader)
	if err := n.fetchState(ctx, false); err != nil {
		n.log.Debug("this node has not got the cluster's state; retrying", "err", err)
	}
}

// awaitCurrentState is catalog.Log.CatchUp on a diskless node. Guests' requests depend on it, so it
// waits for a majority instead of failing.
func (n *Node) awaitCurrentState(ctx context.Context) error {
	for try := 0; n.fetchState(ctx, true) != nil; try++ {
		if err := n.env.Pause(ctx, try); err != nil {
			return fmt.Errorf("no majority of the nodes answered: %w", err)
		}
	}
	return nil
}

// DiskNeed says how much the cluster needs the disk of a diskless node.
type DiskNeed = status.DiskNeed

// The values of DiskNeed.
const (
	DiskNotNeeded     = status.DiskNotNeeded
	MajorityNeedsDisk = status.MajorityNeedsDisk // a group has no working majority, or is electing a primary
	GuestsNeedDisk    = status.GuestsNeedDisk    // requests on some node wait for a volume of this node
)

// DiskNeed asks the other nodes how much they need the disk of this diskless node.
func (n *Node) DiskNeed(ctx context.Context) DiskNeed {
	var volumes []string
	for _, v := range n.cluster.AssignedTo(n.id) {
		volumes = append(volumes, v.Name)
	}
	need := status.NeedOfDisk(new(n.status(n.peers.Gather(ctx))), volumes)
	if !n.service.ReachOf(cluster.Group).Majority {
		return max(need, MajorityNeedsDisk)
	}
	return need
}

// keepStateDir keeps the copy in Options.StateDisk up to date. A witness has no guests, and needs none.
func (n *Node) keepStateDir() {
	switch {
	case n.opt.StateDisk == nil:
	case n.IsWitness():
		if err := statedir.Remove(n.opt.StateDisk); err != nil {
			n.log.Debug("the state directory still has an earlier node's identity", "err", err)
		}
	default:
		n.stateDir.Update(n.env.Context())
		n.env.Every(env.MaintainEvery, n.stateDir.Update)
	}
}
