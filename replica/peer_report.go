package replica

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/internal/local"
	"trinas/replica/internal/peers"
	"trinas/replica/internal/status"
	"trinas/replica/internal/verify"
	"trinas/replica/volume"
)

// Gather fetches the other nodes' reports, so that Status and HostReports have them when they are
// called. It waits for all connected nodes, until ctx ends or for at most 2 s.
func (n *Node) Gather(ctx context.Context) { n.peers.GatherPatiently(ctx) }

func (n *Node) answerStatus(from uint64, reply []byte) ([]byte, error) {
	r := n.ownReport()
	n.peers.ApplyLimit(&r, from)
	if n.peers.IsWitness(from) {
		r.ForWitness()
	}
	raw, err := json.Marshal(r)
	if err != nil {
		return nil, fmt.Errorf("encode the status: %w", err)
	}
	return append(reply, raw...), nil
}

// ownReport describes the volumes that this node leads, its replicas' resyncs, and its host.
func (n *Node) ownReport() status.Report {
	s := n.cluster.State()
	out := status.Report{Overlooked: n.oneWayLinks.told.Load(), Members: s.Nodes, Leads: []VolumeStatus{}, Resyncs: map[volume.ID]group.ResyncStatus{},
		Failed: map[volume.ID]string{}, Groups: map[uint64]status.GroupReport{}, Sizes: map[volume.ID]status.ReplicaSize{}}
	peers.AnnounceFeatures(&out)
	out.LogAll = n.opt.LogAll
	n.keys.Report(&out)
	out.FreeBytes, out.Lack = max(n.dataDirSpace().AboveReserve(), 1), n.dataDirSpace().Shortage()
	out.Pools, out.InPools, out.PoolMoves = n.Pools(), n.supervisor.PoolsOfReplicas(), n.supervisor.PoolMoves()
	out.PeakTimes = map[string]time.Duration{}
	for _, p := range n.pools.List() {
		out.PeakTimes[p.Name] = p.Health.PeakTime()
	}
	out.Majority, out.Misses, out.Silent = n.lastQuorum.Noted(cluster.Group), n.peers.Misses(&s), n.peers.LongSilent()
	out.Waits, out.Problems, out.Impaired, out.Forgot = n.requests.Waits(), n.ownProblems(), n.links.Impaired(), n.incarnations.HasLoss()
	out.Damage, out.LostData, out.ReadErrors = n.files.Summary(), n.files.VolumesWithLoss(), n.pools.Default().ReadErrors.Count(n.opt.Clock())
	switch {
	case n.IsWitness():
		out.Marks = n.witness.Marks()
	case n.diskless != nil:
		out.Diskless, out.Failed[cluster.Group], out.FreeBytes = n.Diskless(), n.Diskless(), 1
	default:
		out.ClusterTerm, out.ClusterLast = n.clusterLogEnd()
	}
	for _, f := range n.failures() {
		out.Failed[f.ID] = f.Err.Error()
		if p, _ := status.FindPool(out.Pools, f.Pool); disk.IsNoSpace(f.Err) && p.Lack != "" {
			out.Failed[f.ID] = p.Lack + "; it then recovers automatically: " + out.Failed[f.ID]
		}
	}
	out.Machine = *n.hostReport.Load()
	out.Machine.Health, out.Machine.Reason = n.ownHealth()
	for _, g := range n.replicas.List() {
		var stat volume.Stats
		if g.Volume != nil {
			stat = g.Volume.Stat()
		}
		if r := g.Resyncs(); r != nil {
			out.Resyncs[volume.ID(g.ID)] = *r
		} else if g.Volume != nil && g.Voters().Contains(n.id) && n.incarnations.LossOf(g.ID) == 0 {
			out.Sizes[volume.ID(g.ID)] = status.ReplicaSize{Applied: g.Applied(), Files: uint64(stat.Files), UsedBytes: stat.UsedBytes}
		}
		if g.Leader() != n.id {
			continue
		}
		st, _ := g.Status()
		if !st.Leads {
			continue
		}
		if out.Groups[g.ID] = reportGroup(n.id, g, &st); g.Volume == nil {
			continue
		}
		(*status.Problems)(&out.Problems).AddSlowReplicas(g.Name, &st, n.cluster.NodeName)
		vs := VolumeStatus{ID: volume.ID(g.ID), Name: g.Volume.Info().Name, Primary: n.identity.Name,
			Term: st.Term, Files: uint64(stat.Files), UsedBytes: stat.UsedBytes, FreeBytes: g.FreeBytesLeft(), Merges: g.Merges(),
			BadBlocks: status.BadBlocksOf(g.Volume)}
		if vs.QuotaBytes = n.cluster.Quota(vs.ID); vs.QuotaBytes > 0 {
			vs.DiskFreeBytes = g.DiskBytesLeft()
		}
		vs.PrimaryReason, vs.PrimaryReasonText = st.Handover.Reason.String(), st.Handover.Explain(n.cluster.NodeName(st.Handover.From))
		vs.Full = vs.FreeBytes < volume.MaxIOBytes
		if info := s.VolumeByID(vs.ID); info != nil {
			vs.Verify = n.verifier.Status(&g.Verify, info.Created)
		}
		last := st.Members[n.id].Synced
		for _, id := range slices.Sorted(maps.Keys(st.Members)) {
			pr := st.Members[id]
			r := ReplicaStatus{Role: "secondary", Synced: pr.Synced, State: status.StateOf(pr)}
			if m := s.Node(id); m != nil {
				r.Node = m.Name
			}
			if id == n.id {
				r.Role, r.State, r.Applied = "primary", UpToDate, g.Applied()
			} else if !n.net.Connected(id) {
				r.State = Outdated
			}
			if pr.Synced < last {
				r.LagEntries, r.LagBytes = last-pr.Synced, pr.Lag.Bytes
				r.LagSec, r.LagAtLeast = pr.Lag.Age.Round(time.Second).Seconds(), pr.Lag.AtLeast
				if pr.Synced > 0 { // 0: not known to this primary
					r.LagBytes = cmp.Or(g.LagBytes(pr.Synced), r.LagBytes)
				}
			}
			if vs.Verify != nil {
				r.Damaged = verify.DamagedOn(vs.Verify, r.Node)
			}
			vs.Replicas = append(vs.Replicas, r)
		}
		out.Leads = append(out.Leads, vs)
	}
	return out
}

// reportGroup describes a group that this node leads.
func reportGroup(self uint64, g *local.Replica, st *group.Status) status.GroupReport {
	r := status.GroupReport{Term: st.Term, Voters: g.Voters()}
	for _, id := range slices.Sorted(maps.Keys(st.Members)) {
		if g.ID == cluster.Group && id != self && status.StateOf(st.Members[id]) != UpToDate {
			r.Lagging = append(r.Lagging, id)
		}
	}
	return r
}
