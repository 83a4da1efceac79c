package replica

import (
	"context"
	"slices"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/eviction"
	"trinas/replica/internal/lastquorum"
	"trinas/replica/internal/placement"
	"trinas/replica/internal/status"
)

// Status gathers the cluster's state. It returns within 25 ms, even if other nodes do not
// answer. Such a node is shown with its last report, for up to peers.ReportTTL.
func (n *Node) Status(ctx context.Context) Status {
	return n.status(n.peers.GatherQuickly(ctx))
}

// Known is like Status, but uses only cached reports and asks no other node.
func (n *Node) Known() Status { return n.status(nil) }

// status combines this node's own knowledge with the other nodes' reports, both fresh and cached.
func (n *Node) status(fresh map[uint64]status.Report) Status {
	s := n.cluster.State()
	name := func(id uint64) string {
		if m := s.Node(id); m != nil {
			return m.Name
		}
		return ""
	}
	out := Status{
		Cluster: ClusterStatus{ID: n.identity.Cluster, Name: n.identity.ClusterName, Authority: n.keys.Authority()},
		Node:    NodeStatus{ID: n.id, Name: n.identity.Name, Connected: true, Witness: n.IsWitness()},
		Nodes:   make([]NodeStatus, 0, len(s.Nodes)),
	}
	if n.wal != nil {
		out.Log = LogStatus{Bytes: n.wal.Bytes(), LimitBytes: n.opt.LogBytes, Slow: n.speed.IsSlow()}
	}
	out.Cluster.Primary = name(n.leaderOf(cluster.Group))
	out.Cluster.Lost = eviction.LostNodes(&s)
	out.Cluster.Split = n.eviction.Split()
	own := n.ownReport()
	known, failed := n.mergeVolumeReports(own, fresh)
	clocks := n.peers.ClocksOff()
	view := status.View{State: &s, Reports: map[uint64]status.Report{n.id: own}, Connected: []uint64{n.id}, Failed: failed, Now: n.opt.WallClock(),
		Groups: map[uint64]status.GroupReport{}, Leaderless: n.opt.Clock() - max(n.links.Opened, time.Duration(n.clusterLed.Load()))}
	var led bool
	if view.Groups[cluster.Group], led = own.Groups[cluster.Group]; !led {
		view.Groups[cluster.Group] = n.service.Group(&s, cluster.Group)
	}
	for i := range s.Nodes {
		m := &s.Nodes[i]
		out.Nodes = append(out.Nodes, n.nodeStatus(&s, m, clocks[m.ID]))
		if r, ok := n.peers.Recent(m.ID); ok {
			view.Reports[m.ID] = r
		}
		if n.net.Connected(m.ID) {
			view.Connected = append(view.Connected, m.ID)
		}
	}
	for _, v := range s.Volumes {
		var vs VolumeStatus
		if i := slices.IndexFunc(known, func(k ledVolume) bool { return k.ID == v.ID }); i >= 0 {
			vs = known[i].VolumeStatus
		} else {
			vs = n.localVolumeStatus(&v)
		}
		vs.Clients, vs.Leaving, vs.TrashSec = rulesOf(v), n.cluster.NodeNames(v.Leaving), int64(n.TrashTime(v.ID).Seconds())
		vs.Settings = cluster.VisibleSettings(v.Settings)
		out.Volumes, view.Groups[uint64(v.ID)] = append(out.Volumes, vs), n.service.Group(&s, uint64(v.ID))
	}
	if dataNodes := slices.DeleteFunc(s.Joined(), func(m cluster.Member) bool { return m.Witness }); len(dataNodes) == 2 && s.Witness() != nil {
		out.Cluster.SplitWinner = name(n.links.SplitWinner(dataNodes[0].ID, dataNodes[1].ID))
	}
	status.Judge(&out, &view)
	placement.AdviseMoves(&out, n.opt.ReplaceAfter)
	return out
}

// nodeStatus describes a member as this node sees it.
func (n *Node) nodeStatus(s *cluster.State, m *cluster.Member, clockAhead time.Duration) NodeStatus {
	ns := NodeStatus{ID: m.ID, Name: m.Name, Address: n.addresses.Of(*m), Twice: n.duplicates.of(m.ID), Witness: m.Witness,
		Connected: n.peers.ConnectedWith(m.ID), Joining: m.Pending != 0, Leaving: m.Leaving, Lost: m.Lost != 0, ClockAhead: clockAhead}
	if !ns.Connected && !ns.Joining && !ns.Lost {
		if by := n.peers.ReachedBy(s, m.ID); len(by) > 0 {
			ns.ReachedBy = &by
		}
	}
	if m.ID == n.id {
		ns.Host = n.hostReport.Load().Host
	} else if r, _, ok := n.peers.Latest(m.ID); ok {
		ns.Host = r.Machine.Host
	}
	ns.AddressTrouble, ns.AddressRemedy = n.addresses.Trouble(*m)
	ns.Health, ns.HealthReason = n.healthOf(m)
	if links := n.links.Links(m.ID); len(links) > 0 {
		ns.Links = &links
	}
	return ns
}

// localVolumeStatus describes a volume whose primary has not reported, using the local replica's knowledge.
func (n *Node) localVolumeStatus(v *cluster.Volume) VolumeStatus {
	out := VolumeStatus{ID: v.ID, Name: v.Name, QuotaBytes: v.QuotaBytes, SizeUnknown: true}
	leader := uint64(0)
	if g := n.replicas.OfVolume(v.ID); g != nil {
		if view := g.View(); view.Leader != n.id && n.net.Connected(view.Leader) {
			leader = view.Leader
			out.Primary, out.Term = n.cluster.NodeName(leader), view.Term
		}
	}
	if leader == 0 {
		out.Heard = lastquorum.Time(n.lastQuorum.AtLeast(uint64(v.ID)))
		if id := n.service.SoleUpToDateNode(v); id != 0 {
			out.Newest = n.cluster.NodeName(id)
		}
	}
	for _, id := range v.Replicas {
		r := ReplicaStatus{Node: n.cluster.NodeName(id), Role: "secondary", State: Unknown}
		if id == leader {
			r.Role = "primary"
		}
		out.Replicas = append(out.Replicas, r)
	}
	return out
}
