package status

import (
	"cmp"
	"slices"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/quorum"
	"trinas/replica/volume"
)

// View is what one node knows of the cluster at one moment, apart from the Status that it has filled in.
type View struct {
	State *cluster.State
	// Reports holds this node's report, and the recent ones of the others.
	Reports map[uint64]Report
	// Connected lists this node, and the nodes that it can send to.
	Connected []uint64
	// Failed returns the reason for each replica that is out of service, by the name of its node.
	Failed map[string]map[volume.ID]string
	// Groups holds the configuration of the cluster group and of each volume.
	Groups map[uint64]GroupReport
	// Leaderless is how long this node has known no primary of the cluster group.
	Leaderless time.Duration
	// Now is the time of day, at which mutes expire.
	Now time.Time
}

// Judge completes a status. The caller has filled in the nodes, and each volume as its primary
// reports it. Judge adds what the other reports say, the margins, the problems and the verdict.
func Judge(st *Status, v *View) {
	st.cluster, st.clusterMembers = v.Groups[cluster.Group], ExpectedVoters(v.State, cluster.Group)
	var problems []Problem
	var gaps []quorum.BrokenLink // between other nodes
	for i := range st.Nodes {
		n := &st.Nodes[i]
		r := v.Reports[n.ID]
		n.Damage, n.ReadErrors = r.Damage, r.ReadErrors
		if slices.Contains(v.Connected, n.ID) {
			st.Waits, problems = append(st.Waits, r.Waits...), append(problems, r.Problems...)
			n.restored, n.full, n.clusterFailed = r.Forgot, r.Lack != "", r.clusterFailed()
			if n.Diskless = r.Diskless; len(r.Pools) > 0 {
				n.Pools = &r.Pools
			}
			for _, id := range r.LostData {
				st.lostData = append(st.lostData, replicaAt{id, n.ID})
			}
		}
		// Two nodes cannot replicate over a link that carries only small messages.
		for _, id := range r.Impaired {
			st.brokenLinks = append(st.brokenLinks, quorum.BrokenLink{n.ID, id})
		}
		if n.ID == st.Node.ID {
			st.Node = *n
			continue
		}
		for _, id := range quorum.Without(r.Misses, st.Node.ID) {
			gaps = append(gaps, quorum.BrokenLink{n.ID, id})
		}
	}
	st.brokenLinks = append(st.brokenLinks, gaps...)
	for i := range st.Volumes {
		v.completeVolume(&st.Volumes[i])
	}
	slices.SortFunc(st.Volumes, func(a, b VolumeStatus) int { return cmp.Compare(a.ID, b.ID) })
	st.findMargins()
	st.judge(problems, gaps, v)
}

// takeNewestSize gives a volume whose primary has not reported the size of its most advanced replica.
func (v *View) takeNewestSize(vs *VolumeStatus) {
	var newest ReplicaSize
	for _, r := range v.Reports {
		if size := r.Sizes[vs.ID]; size.Applied > newest.Applied {
			newest = size
		}
	}
	vs.Files, vs.UsedBytes, vs.SizeUnknown = newest.Files, newest.UsedBytes, newest.Applied == 0
}

// completeVolume adds what a volume's primary does not know about the replicas.
func (v *View) completeVolume(vs *VolumeStatus) {
	vs.voters = v.Groups[uint64(vs.ID)].Voters
	if vs.SizeUnknown {
		v.takeNewestSize(vs)
	}
	for i := range vs.Replicas {
		r := &vs.Replicas[i]
		m := v.State.NodeNamed(r.Node)
		if m != nil && m.Witness {
			r.Role, r.LagEntries, r.LagBytes, r.LagSec, r.LagAtLeast = RoleWitness, 0, 0, 0, false
		}
		var report Report
		if m != nil && slices.Contains(v.Connected, m.ID) {
			report = v.Reports[m.ID]
		}
		r.Pool = report.InPools[vs.ID]
		if move, moves := report.PoolMoves[vs.ID]; moves {
			r.PoolMove = &move
		}
		if reason, failed := v.Failed[r.Node][vs.ID]; failed {
			r.Role, r.State, r.Reason = "diskless", Failed, reason
		} else if lack := report.lackIn(r.Pool); lack != "" {
			// The lack of space explains why the replica lags, and it cannot catch up.
			if r.Reason = lack; r.State == SyncTarget {
				r.State = Outdated
			}
		}
	}
	for _, m := range v.State.Nodes { // a replica that is being rebuilt is temporarily not a member
		reason, failed := v.Failed[m.Name][vs.ID]
		if failed && !slices.ContainsFunc(vs.Replicas, func(r ReplicaStatus) bool { return r.Node == m.Name }) {
			vs.Replicas = append(vs.Replicas, ReplicaStatus{Node: m.Name, Role: "diskless", State: Failed, Reason: reason})
		}
	}
	info := v.State.VolumeByID(vs.ID)
	if vs.Missing = 0; info.UnderReplicated() && len(info.Leaving) == 0 && len(vs.Replicas) <= len(info.Replicas) {
		vs.Missing = 1
	}
}
