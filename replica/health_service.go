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

	"trinas/replica/volume"
)

// Service is what those who use a volume through this node need to know before they do.
type Service struct {
	Cluster string    `json:"cluster"` // the cluster's id
	ID      volume.ID `json:"id"`
	Volume  string    `json:"volume"`
	Primary string    `json:"primary"` // "" while there is none that this node knows of

	// Serving: operations through this node are carried out. When it is false Reason says why not, and
	// CutOff whether waiting is idle: this node has reached no majority of the volume's
	// replicas for cutOffTime, while others may well be serving.
	Serving bool   `json:"serving"`
	CutOff  bool   `json:"cut_off"`
	Reason  string `json:"reason,omitempty"`

	// Health is this node's, in a word, and HealthReason why it is not Healthy.
	Health       Health `json:"health"`
	HealthReason string `json:"health_reason,omitempty"`

	Wait *Wait `json:"wait,omitempty"` // this node's requests for the volume are not served, although Serving may be true

	// What the volume has and can still take, as last known; all zero when this node has not heard yet.
	Space volume.Space `json:"space"`
}

// cutOffTime is how long a node may reach no majority before it tells that it is cut off. Elections,
// a peer's restart and the start of a whole cluster take less.
const cutOffTime = 10 * time.Second

// serviceWait bounds how long Service waits for the other nodes.
const serviceWait = 50 * time.Millisecond

// knownSpace is the space of each volume as last heard.
type knownSpace struct {
	mu sync.Mutex
	by map[volume.ID]volume.Space
}

// Service answers within serviceWait, whatever the others do. Errors: ErrNoVolume, or that this
// node cannot know yet whether there is such a volume.
func (n *Node) Service(ctx context.Context, name string) (Service, error) {
	ctx, cancel := context.WithTimeout(ctx, serviceWait)
	defer cancel()
	v, err := n.findVolume(ctx, name)
	if err != nil {
		return Service{}, err
	}
	s := Service{Cluster: n.identity.Cluster, ID: v.ID, Volume: name}
	n.checkService(&s, v)
	s.Health, s.HealthReason = n.ownHealth()
	for _, w := range n.delays.now() {
		if w.Volume == name {
			s.Wait = &w
		}
	}
	if s.Serving {
		op := volume.Op{Kind: volume.FSStat, File: volume.RootID, Gen: 1}
		var res volume.Result
		if err := n.Do(ctx, v.ID, &op, &res); err == nil && res.Err == volume.OK {
			n.space.mu.Lock()
			n.space.by[v.ID] = res.Space
			n.space.mu.Unlock()
		}
	}
	n.space.mu.Lock()
	s.Space = n.space.by[v.ID]
	n.space.mu.Unlock()
	return s, nil
}

// AwaitService is Service once this node can serve the volume, or is cut off from it, or ctx has
// ended: it waits while the volume elects or forms.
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

// Unserved gives why this node does not serve yet, a reason for each volume that it does not serve and one for the
// cluster's state; none: it serves all, be its own replicas up to date or catching up. It never waits.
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

// Unprotected gives the volumes with a witness that this node could not go on with if the other one with data stopped now, since it is
// still catching up. It asks their primaries.
func (n *Node) Unprotected(ctx context.Context) (reasons []string) {
	s, reports := n.cluster.State(), n.reports(ctx)
	for _, v := range s.Volumes {
		if n.group(uint64(v.ID)) != nil && slices.ContainsFunc(v.Replicas, s.IsWitness) && !n.isUpToDate(v.ID, n.identity.Name, reports()) {
			reasons = append(reasons, fmt.Sprintf("the replica of volume %q is not UpToDate yet", v.Name))
		}
	}
	return reasons
}

// checkService fills in whether this node can serve a volume.
func (n *Node) checkService(s *Service, v *cluster.Volume) {
	majority := len(v.Replicas)/2 + 1
	reached, since := n.reach(v, majority)
	g := n.group(uint64(v.ID))
	if g != nil && g.Volume != nil {
		if leader := g.Leader(); leader != 0 && (leader == n.id || n.net.Connected(leader)) {
			s.Primary = n.nameOf(leader)
		}
	}
	switch {
	case n.IsWitness():
		s.CutOff, s.Reason = true, ErrWitness.Error()
	case len(reached) < majority:
		s.CutOff = since >= cutOffTime
		s.Reason = fmt.Sprintf("this node reaches %s of the %d nodes that keep volume %q (%s), and %d are needed",
			orNobody(n.names(reached)), len(v.Replicas), v.Name, strings.Join(n.names(ids16(v.Replicas)), ", "), majority)
	case s.Primary != "" || g == nil || g.Volume == nil: // without a replica here others know who leads
		s.Serving = true
	default:
		s.Reason = fmt.Sprintf("volume %q has no primary yet", v.Name)
		if id := n.newest(v); id != 0 && !n.net.Connected(id) {
			s.CutOff, s.Reason = n.sessions.age(id, n.opt.Clock()) >= cutOffTime, n.newestText(v.Name, id)
		}
	}
}

// reach gives the nodes with a replica of v that take part and that this node is in touch with,
// itself among them, and for how long they have been fewer than majority.
func (n *Node) reach(v *cluster.Volume, majority int) (nodes []uint16, since time.Duration) {
	now := n.opt.Clock()
	var ages []time.Duration
	for _, id := range v.Replicas {
		age := time.Duration(0)
		if id == n.id {
			if g := n.group(uint64(v.ID)); g == nil || g.Volume == nil {
				continue // out of service
			}
		} else if !n.net.Connected(id) {
			if age = n.sessions.age(id, now); age == 0 {
				age = 1 // not now
			}
		}
		if age == 0 {
			nodes = append(nodes, uint16(id))
		}
		ages = append(ages, age)
	}
	slices.Sort(ages)
	if len(ages) < majority {
		return nodes, cutOffTime
	}
	return nodes, ages[majority-1]
}

func ids16(ids []uint64) []uint16 {
	out := make([]uint16, len(ids))
	for i, id := range ids {
		out[i] = uint16(id)
	}
	return out
}

func orNobody(names []string) string {
	if len(names) == 0 {
		return "none"
	}
	return strings.Join(names, ", ")
}
