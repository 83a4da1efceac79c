// Package service decides whether this node can serve a volume, and explains why not.
//
// It must never block, or ask another node: it uses the connections and the reports at hand. Floor 3.
package service

import (
	"fmt"
	"strings"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/group"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/env"
	"trinas/replica/internal/local"
	"trinas/replica/internal/peers"
	"trinas/replica/internal/quorum"
	"trinas/replica/internal/status"
	"trinas/replica/text"
)

// Checker answers for one node.
type Checker struct {
	*env.Env
	Cluster  *catalog.Catalog
	Peers    *peers.Table
	Replicas *local.Table
	Net      interface{ Connected(to uint64) bool }
	// WitnessMarks is called only on a witness.
	WitnessMarks func() map[uint64]group.WitnessPosition
}

// cutOffTime is how long a node may be without a majority before it reports that it is cut off. An
// election, a peer's restart and the start of a whole cluster take less time.
const cutOffTime = 10 * time.Second

// Serves returns Service.Serving. It never blocks.
func (c *Checker) Serves(v *cluster.Volume) bool {
	var s status.Service
	c.Check(&s, v)
	return s.Serving
}

// Check fills in whether this node can serve a volume.
func (c *Checker) Check(s *status.Service, v *cluster.Volume) {
	r := c.ReachOf(uint64(v.ID))
	g := c.Replicas.Get(uint64(v.ID))
	if g != nil && g.Volume != nil {
		if leader := g.Leader(); leader != 0 && (leader == c.Self || c.Net.Connected(leader)) {
			s.Primary = c.Cluster.NodeName(leader)
		}
	}
	switch {
	case c.Witness:
		s.CutOff, s.Reason = true, env.ErrWitness.Error()
	case r.lacksDisks:
		s.CutOff, s.DisksMissing = r.CutOff, true
		s.Reason = fmt.Sprintf("volume %q has no majority without the data disks of %s", v.Name, text.List(c.Cluster.NodeNames(r.diskless), "and"))
	case !r.Majority:
		s.CutOff = r.CutOff
		s.Reason = fmt.Sprintf("this node reaches %s of the %d nodes that keep volume %q (%s), and %d are needed",
			orNobody(c.Cluster.NodeNames(r.Reached)), len(r.Voters), v.Name, strings.Join(c.Cluster.NodeNames(r.Voters), ", "), quorum.Majority(len(r.Voters)))
	// Without a local replica, the other nodes know the leader.
	case s.Primary != "" || g == nil || g.Volume == nil:
		s.Serving = true
	default:
		s.Reason = fmt.Sprintf("volume %q has no primary yet", v.Name)
		if id := c.SoleUpToDateNode(v); id != 0 && !c.Net.Connected(id) {
			s.CutOff, s.Reason = c.Peers.Absence(id) >= cutOffTime, c.newestText(v.Name, id)
		}
	}
}

func orNobody(names []string) string {
	if len(names) == 0 {
		return "none"
	}
	return strings.Join(names, ", ")
}

// SoleUpToDateNode returns the other node that, according to the witness position, is the only one with a
// volume's newest writes. It returns 0 if no such node is known.
func (c *Checker) SoleUpToDateNode(v *cluster.Volume) uint64 {
	g := c.Replicas.Get(uint64(v.ID))
	for _, id := range v.Replicas {
		r, _ := c.Peers.Recent(id)
		if id == c.Self && c.Witness {
			r.Marks = c.WitnessMarks()
		}
		if mark := r.Marks[uint64(v.ID)]; mark.Primary != c.Self && (g == nil && mark.Open || g != nil && !g.AdmittedBy(mark)) {
			return mark.Primary
		}
	}
	return 0
}

// newestText returns a message that explains why a volume is waiting for the node id.
func (c *Checker) newestText(volume string, id uint64) string {
	s, node := c.Cluster.State(), c.Cluster.NodeName(id)
	next := "start " + node
	if len(c.Peers.ReachedBy(&s, id)) > 0 {
		next = fmt.Sprintf("%s is running, so repair the link between it and %s", node, c.Name)
	}
	return fmt.Sprintf("node %s alone has the newest writes of volume %q, and the witness elects no other: %s", node, volume, next)
}
