package survive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/group"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/lastquorum"
	"trinas/replica/internal/quorum"
	"trinas/replica/volume"
)

// Survival describes the consequences of a forced recovery, in which this node continues without
// some other nodes (Node.Survive).
type Survival struct {
	Node    string   `json:"node"`    // this node
	Without []string `json:"without"` // the nodes that are permanently evicted
	Forced  bool     `json:"forced"`  // no majority of the nodes is left
	// Since is a lower bound on the time of this node's last contact with a majority of the nodes.
	// It is zero if that time is unknown.
	Since   time.Time `json:"since,omitzero"`
	Volumes []Outcome `json:"volumes"` // sorted by name
	Done    bool      `json:"done"`    // the recovery is complete
	force   *decision // the plan to carry out
}

// Outcome describes the effect of a forced recovery on one volume.
type Outcome struct {
	Volume string `json:"volume"`
	Fate   Fate   `json:"fate"`
	// Since, for Forced, is the time of the last change that this node holds. Later changes are
	// lost. It is zero if that time is unknown.
	Since time.Time `json:"since,omitzero"`
	// Nodes, for Elsewhere, lists the nodes that have a replica. For Gone, it lists the nodes that
	// had the only replicas.
	Nodes []string `json:"nodes,omitempty"`
	// Reason, for Incomplete, explains what the local replica lacks.
	Reason string `json:"reason,omitempty"`

	// Restart, for Forced, lists the images that are fenced. Their guests must be restarted.
	Restart []ActiveImage `json:"restart,omitempty"`
}

// Fate classifies an Outcome.
type Fate string

// The fates of volumes.
const (
	// Unhurt means that a majority of the replicas remains, so no data is lost.
	Unhurt Fate = "unhurt"
	// Forced means that the volume continues with this node's data.
	Forced Fate = "forced"
	// Incomplete means that this node's replica is incomplete. The volume stays blocked unless it
	// is named in the call to Survive.
	Incomplete Fate = "incomplete"
	// Elsewhere means that only other nodes have a replica. The volume must be forced on one of
	// them.
	Elsewhere Fate = "elsewhere"
	// Gone means that no remaining node has a replica.
	Gone Fate = "gone"
)

// Survive makes this node continue without the nodes named in without, which are permanently lost
// or hold data that is to be discarded. See replica.Node.Survive.
func (rc *Recovery) Survive(ctx context.Context, without, volumes []string, do bool) (Survival, error) {
	out, err := rc.plan(ctx, without, volumes)
	if err != nil || !do {
		return out, err
	}
	if err := rc.Supervisor.Exclusive(ctx, func() error { return rc.begin(out.force) }); err != nil {
		return out, fmt.Errorf("continue without %s: %w", strings.Join(without, ", "), err)
	}
	for try := 0; rc.decision.Load() != nil; try++ {
		if err := rc.Pause(ctx, try); err != nil {
			return out, fmt.Errorf("the decision to continue without %s is stored, and the recovery continues in the background; see trinas status: %w", strings.Join(without, ", "), err)
		}
	}
	out.Done = true
	return out, nil
}

func (rc *Recovery) plan(ctx context.Context, without, named []string) (Survival, error) {
	out := Survival{Node: rc.Name, Without: without, Since: lastquorum.Time(rc.LastQuorum.AtLeast(cluster.Group))}
	s := rc.Cluster.State()
	if err := rc.RequireData(); err != nil {
		return out, err
	}
	force := &decision{}
	for _, name := range without {
		m := s.NodeNamed(name)
		switch {
		case m == nil:
			return out, fmt.Errorf("no node is named %q (see trinas node list)", name)
		case m.ID == rc.Self:
			return out, fmt.Errorf("node %q is this node, which is to continue: name the lost nodes", name)
		case rc.Net.Connected(m.ID) || rc.Net.Reached(m.ID):
			return out, fmt.Errorf("node %q answers, so it is not lost: trinas node remove %s removes it safely; to discard its data, as "+
				"after a restore from an old backup, stop its agent first (there: systemctl stop trinas.socket trinas.service)", name, name)
		}
		force.Lost = append(force.Lost, m.ID)
	}
	if len(force.Lost) == 0 {
		return out, errors.New("name the nodes that are lost: --without NODE,NODE")
	}
	reports := rc.Peers.GatherPatiently(ctx)
	var all []uint64
	for _, m := range s.Joined() {
		if m.Lost == 0 {
			all = append(all, m.ID)
		}
		switch r, answers := reports[m.ID]; {
		case m.ID == rc.Self || m.Lost != 0 || slices.Contains(force.Lost, m.ID):
		case !answers:
			return out, fmt.Errorf("node %q does not answer either: start its agent, or stop it and name it too if it is lost", m.Name)
		case r.Diskless != "":
			return out, fmt.Errorf("node %q runs without its data disk: repair that, or stop its agent and name it too if the disk is lost", m.Name)
		}
	}
	for _, id := range force.Lost {
		if others := strings.Join(rc.Peers.ReachedBy(&s, id), ", "); others != "" {
			return out, fmt.Errorf("node %q is not lost: %s can reach it, and it may be acknowledging writes. Repair the link between %s and %[1]s; "+
				"to give up its data instead, stop its agent first (there: systemctl stop trinas.socket trinas.service)", rc.Cluster.NodeName(id), others, rc.Name)
		}
	}
	if out.Forced = !rc.majorityWithout(cluster.Group, all, force.Lost); out.Forced {
		force.Groups = append(force.Groups, cluster.Group)
		term, last := rc.ClusterLogEnd()
		for id, r := range reports {
			if r.ClusterTerm > term || r.ClusterTerm == term && r.ClusterLast > last {
				return out, fmt.Errorf("node %q knows more of the cluster than this one: run the same command there first", rc.Cluster.NodeName(id))
			}
		}
	}
	for i := range s.Volumes {
		v := &s.Volumes[i]
		o, err := rc.outcomeOf(s, v, force.Lost, slices.Contains(named, v.Name))
		if err != nil {
			return out, err
		}
		if o.Fate == Forced {
			force.Groups, force.Unfenced = append(force.Groups, uint64(v.ID)), append(force.Unfenced, uint64(v.ID))
		}
		out.Volumes = append(out.Volumes, o)
	}
	for _, name := range named {
		if s.Volume(name) == nil {
			return out, fmt.Errorf("volume %q: %w (see trinas volume list)", name, catalog.ErrNoVolume)
		}
	}
	if len(force.Groups) == 0 {
		return out, fmt.Errorf("a majority is left without %s, so nothing needs to be given up: trinas node remove removes a node safely",
			strings.Join(without, ", "))
	}
	slices.SortFunc(out.Volumes, func(a, b Outcome) int { return strings.Compare(a.Volume, b.Volume) })
	if last := rc.decision.Load(); last != nil { // an earlier recovery is still in progress
		force.Lost, force.Groups = union(last.Lost, force.Lost), union(last.Groups, force.Groups)
		force.Unfenced = union(last.Unfenced, force.Unfenced)
	}
	out.force = force
	return out, nil
}

func union(a, b []uint64) []uint64 {
	all := slices.Concat(a, b)
	slices.Sort(all)
	return slices.Compact(all)
}

// outcomeOf determines the outcome for a volume without the lost nodes. named is true if the admin
// asked to force the volume even with an incomplete replica.
func (rc *Recovery) outcomeOf(s cluster.State, v *cluster.Volume, lost []uint64, named bool) (Outcome, error) {
	o := Outcome{Volume: v.Name, Fate: Unhurt}
	left := slices.DeleteFunc(slices.Concat(v.Replicas, v.Leaving), func(id uint64) bool {
		m := s.Node(id)
		return slices.Contains(lost, id) || m == nil || m.Lost != 0 || m.Witness
	})
	switch {
	case rc.majorityWithout(uint64(v.ID), v.Replicas, lost):
		return o, nil
	case len(left) == 0:
		o.Fate, o.Nodes = Gone, rc.Cluster.NodeNames(s.DataNodes(v.Replicas))
		return o, nil
	case !slices.Contains(left, rc.Self):
		o.Fate, o.Nodes = Elsewhere, rc.Cluster.NodeNames(left)
		return o, nil
	}
	reason, usable := rc.incomplete(v)
	switch {
	case reason == "" || named && usable:
		o.Fate, o.Since, o.Restart = Forced, rc.completeUntil(v.ID), rc.imagesToRestart(s, v.ID, lost)
	case named:
		return o, fmt.Errorf("volume %q cannot continue with the replica of node %s: %s; trinas rescue reads what is there, on the stopped node", v.Name, rc.Name, reason)
	default:
		o.Fate, o.Reason = Incomplete, reason
	}
	return o, nil
}

// completeUntil returns the time up to which this node's replica has all acknowledged changes, or
// zero if that is unknown. It uses the time of the last applied change. Contact with a leader
// proves nothing, because a replica that has a leader may lag by any amount.
func (rc *Recovery) completeUntil(id volume.ID) time.Time {
	g := rc.Replicas.Get(uint64(id))
	if g == nil {
		return time.Time{}
	}
	if at := g.Volume.ChangedAt(); !at.After(rc.WallClock()) { // otherwise a clock was ahead
		return at
	}
	return time.Time{}
}

// incomplete returns the reason why this node's replica of a volume is not a complete copy as of
// some point in time, or "" if it is one. usable reports whether the volume can be forced from the
// replica anyway. Its files may then mix data from different times, and blocks with wrong checksums
// cannot be read.
func (rc *Recovery) incomplete(v *cluster.Volume) (reason string, usable bool) {
	if rc.Supervisor.IsRebuilding(v.ID) && !rc.Supervisor.Votes(v.ID) {
		return "it was being rebuilt from the others", false
	}
	failure := rc.Supervisor.FailureOf(v.ID)
	if failure != nil && !errors.Is(failure, group.ErrOtherHistory) {
		return "it is out of service: " + failure.Error(), false
	}
	g := rc.Replicas.Get(uint64(v.ID))
	if g == nil {
		if failure == nil {
			return "it is not there yet", false
		}
		return "", true // the replica has diverged from the others, but is complete
	}
	st, _ := g.Status()
	if len(st.Voters) == 0 {
		return "it has nothing yet", false
	}
	if half, err := g.Volume.Unfinished(); half || err != nil {
		return "it was resyncing, and its files mix old and new data", true
	}
	if !st.Votes(rc.Self) {
		return "it had no vote yet, and may lack what was written long ago", true
	}
	return "", true
}

// majorityWithout reports whether a group's members that are not lost form a majority. members is
// used if this node is not part of the group and so does not know its configuration.
func (rc *Recovery) majorityWithout(group uint64, members, lost []uint64) bool {
	if g := rc.Replicas.Get(group); g != nil {
		if st, _ := g.Status(); len(st.Voters) > 0 {
			// Without a live leader, count the witnesses as lost too. A witness that was able to
			// help would already have elected a leader.
			if leader := g.Leader(); leader == 0 || slices.Contains(lost, leader) {
				lost = append(slices.DeleteFunc(slices.Clone(st.Voters), func(id uint64) bool { return !rc.Peers.IsWitness(id) }), lost...)
			}
			return st.MajorityWithout(lost)
		}
	}
	left := slices.DeleteFunc(slices.Clone(members), func(id uint64) bool { return slices.Contains(lost, id) })
	return quorum.Of(members).HasMajority(left)
}
