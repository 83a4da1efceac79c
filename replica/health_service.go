package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/group"
	"trinas/replica/internal/quorum"
	"trinas/replica/internal/status"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// cutOffTime is how long a node may be without a majority before it reports that it is cut off. An
// election, a peer's restart and the start of a whole cluster take less time.
const cutOffTime = 10 * time.Second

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
	n.checkService(&s, v)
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
		if n.checkService(&s, &state.Volumes[i]); !s.Serving {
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

// serves returns Service.Serving. It never blocks.
func (n *Node) serves(v *cluster.Volume) bool {
	var s Service
	n.checkService(&s, v)
	return s.Serving
}

// checkService fills in whether this node can serve a volume.
func (n *Node) checkService(s *Service, v *cluster.Volume) {
	r := n.reachOf(uint64(v.ID))
	g := n.replicas.Get(uint64(v.ID))
	if g != nil && g.Volume != nil {
		if leader := g.Leader(); leader != 0 && (leader == n.id || n.net.Connected(leader)) {
			s.Primary = n.cluster.NodeName(leader)
		}
	}
	switch {
	case n.IsWitness():
		s.CutOff, s.Reason = true, ErrWitness.Error()
	case r.lacksDisks:
		s.CutOff, s.DisksMissing = r.cutOff, true
		s.Reason = fmt.Sprintf("volume %q has no majority without the data disks of %s", v.Name, text.List(n.cluster.NodeNames(r.diskless), "and"))
	case !r.majority:
		s.CutOff = r.cutOff
		s.Reason = fmt.Sprintf("this node reaches %s of the %d nodes that keep volume %q (%s), and %d are needed",
			orNobody(n.cluster.NodeNames(r.reached)), len(r.voters), v.Name, strings.Join(n.cluster.NodeNames(r.voters), ", "), quorum.Majority(len(r.voters)))
	// Without a local replica, the other nodes know the leader.
	case s.Primary != "" || g == nil || g.Volume == nil:
		s.Serving = true
	default:
		s.Reason = fmt.Sprintf("volume %q has no primary yet", v.Name)
		if id := n.soleUpToDateNode(v); id != 0 && !n.net.Connected(id) {
			s.CutOff, s.Reason = n.peers.Absence(id) >= cutOffTime, n.newestText(v.Name, id)
		}
	}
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

func orNobody(names []string) string {
	if len(names) == 0 {
		return "none"
	}
	return strings.Join(names, ", ")
}

// UnlessCutOff calls do with a context that ends when this node is cut off from a volume. If do then
// fails, the error is ErrCutOff.
func (n *Node) UnlessCutOff(ctx context.Context, volumeName string, do func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel(nil)
	watching.Go(func() { n.watchCutOff(ctx, volumeName, cancel) })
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

// watchCutOff calls cancel when this node is cut off from the volume. It also returns when ctx
// ends.
func (n *Node) watchCutOff(ctx context.Context, volumeName string, cancel context.CancelCauseFunc) {
	tick := time.NewTicker(n.opt.Heartbeat)
	defer tick.Stop()
	for {
		state := n.cluster.State()
		if v := state.Volume(volumeName); v != nil {
			var s Service
			if n.checkService(&s, v); s.CutOff {
				cancel(CutOffError(s))
				return
			}
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}
