package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/group"
	"trinas/replica/internal/env"
	"trinas/replica/internal/status"
	"trinas/replica/volume"
)

// serviceWait bounds how long Service waits for the other nodes.
const serviceWait = 50 * time.Millisecond

// knownSpace caches the last known space of each volume.
type knownSpace struct {
	mu sync.Mutex
	by map[volume.ID]volume.Space
}

// Service returns the service state of a volume. It returns within serviceWait, even if other nodes
// do not answer. It fails with ErrNoVolume, or with another error if this node cannot know yet
// whether the volume exists.
func (n *Node) Service(ctx context.Context, name string) (Service, error) {
	ctx, cancel := context.WithTimeout(ctx, serviceWait)
	defer cancel()
	v, err := n.cluster.FindVolume(ctx, name)
	if err != nil {
		return Service{}, err
	}
	s := Service{Cluster: n.identity.Cluster, ID: v.ID, Volume: name}
	n.service.Check(&s, v)
	s.Health, s.HealthReason = n.ownHealth()
	for _, w := range n.requests.Waits() {
		if w.Volume == name {
			s.Wait = &w
		}
	}
	if s.Serving {
		op := volume.Op{Kind: volume.FSStat, File: volume.RootID, Gen: 1}
		var res volume.Result
		if err := n.Do(ctx, v.ID, &op, &res); err == nil && res.Err == volume.OK {
			n.volumeSpace.mu.Lock()
			n.volumeSpace.by[v.ID] = res.Space
			n.volumeSpace.mu.Unlock()
		}
	}
	n.volumeSpace.mu.Lock()
	s.Space = n.volumeSpace.by[v.ID]
	n.volumeSpace.mu.Unlock()
	return s, nil
}

// AwaitService is like Service, but waits while the volume is being created or elects a primary. It
// returns once this node can serve the volume or is cut off from it, or when ctx ends.
func (n *Node) AwaitService(ctx context.Context, name string) (Service, error) {
	tick := time.NewTicker(n.opt.Heartbeat)
	defer tick.Stop()
	for {
		s, err := n.Service(context.WithoutCancel(ctx), name)
		if s.Serving || s.CutOff || errors.Is(err, ErrNoVolume) || errors.Is(err, group.ErrClosed) {
			return s, err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return s, err
		}
	}
}

// Unserved returns the reasons why this node does not serve yet: one for each volume that it does
// not serve, and one if the cluster state has no primary. An empty result means that it serves all
// volumes, whether its own replicas are up to date or catching up. It never blocks.
func (n *Node) Unserved() (reasons []string) {
	if n.IsWitness() {
		return nil
	}
	if n.leaderOf(cluster.Group) == 0 {
		reasons = append(reasons, "the cluster's state has no primary yet")
	}
	state := n.cluster.State()
	for i := range state.Volumes {
		var s Service
		if n.service.Check(&s, &state.Volumes[i]); !s.Serving {
			reasons = append(reasons, s.Reason)
		}
	}
	return reasons
}

// Unprotected returns a reason for each volume with a witness whose local replica is still catching
// up. This node could not continue to serve such a volume if the other data node stopped now.
// Unprotected asks the volumes' primaries.
func (n *Node) Unprotected(ctx context.Context) (reasons []string) {
	s, reports := n.cluster.State(), n.peers.GatherOnce(ctx)
	for _, v := range s.Volumes {
		if n.replicas.Get(uint64(v.ID)) != nil && slices.ContainsFunc(v.Replicas, s.IsWitness) && !status.IsUpToDate(n.status(reports()), v.ID, n.identity.Name) {
			reasons = append(reasons, fmt.Sprintf("the replica of volume %q is not UpToDate yet", v.Name))
		}
	}
	return reasons
}

// CutOffError returns the error for a Service that is CutOff. It matches ErrCutOff, and ErrDisksMissing if that is
// the cause.
func CutOffError(s Service) error {
	if s.DisksMissing {
		return fmt.Errorf("%w: %s", ErrDisksMissing, s.Reason)
	}
	return fmt.Errorf("%w: %s", ErrCutOff, s.Reason)
}

// ErrDisksMissing is the kind of ErrCutOff in which the nodes reach each other, but run without their data disks.
var ErrDisksMissing error = disksMissing{}

type disksMissing struct{}

func (disksMissing) Error() string { return "disks are missing" }
func (disksMissing) Unwrap() error { return ErrCutOff }

// UnlessCutOff calls do with a context that ends when this node is cut off from a volume. If do then
// fails, the error is ErrCutOff.
func (n *Node) UnlessCutOff(ctx context.Context, volumeName string, do func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel(nil)
	check := func(context.Context) {
		state := n.cluster.State()
		if v := state.Volume(volumeName); v != nil {
			var s Service
			if n.service.Check(&s, v); s.CutOff {
				cancel(CutOffError(s))
			}
		}
	}
	watching.Go(func() { check(ctx); env.Repeat(ctx, n.opt.Heartbeat, check) })
	err := do(ctx)
	if cause := context.Cause(ctx); errors.Is(cause, ErrCutOff) && err != nil {
		return cause
	}
	return err
}

// unfitFor returns the reason why this node is Unfit, provided that another data node of the volume
// is not. It returns "" if this node may take new guests.
func (n *Node) unfitFor(volumeName string) string {
	health, why := n.ownHealth()
	state := n.cluster.State()
	v := state.Volume(volumeName)
	if health != Unfit || v == nil {
		return ""
	}
	for _, id := range state.DataNodes(v.Replicas) {
		if m := state.Node(id); m != nil && id != n.id {
			if other, _ := n.healthOf(m); other != Unfit {
				return why
			}
		}
	}
	return ""
}
