package replica

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/internal/call"
	"trinas/replica/internal/verify"
	"trinas/replica/volume"
)

// report is the status that a node sends to another node (call.Status). Older nodes omit Machine.
type report struct {
	// Leads describes the volumes that the sender leads.
	Leads []VolumeStatus `json:"leads"`
	// Resyncs describes the resyncs of the sender's own replicas.
	Resyncs map[volume.ID]group.ResyncStatus `json:"resyncs"`
	// Failed holds the reason for each of the sender's replicas that is out of service.
	Failed map[volume.ID]string `json:"failed"`
	// Lack says where the sender is low on free space, and by how much.
	Lack string `json:"lack"`
	// Machine describes the sender's host. Its Health is that of the node.
	Machine Machine `json:"machine"`

	// Feature flags (features.go) and other facts about the sender. Older nodes omit them.
	Redirects  bool             `json:"redirects"`            // supports cluster.RedirectVolume
	Addresses  bool             `json:"addresses"`            // supports cluster.AddressNode
	Overlooked bool             `json:"overlooked,omitempty"` // has a one-way link (peer_oneway.go)
	Ops        int              `json:"ops"`                  // its volume.NewestOp
	Grants     bool             `json:"grants"`               // supports group/readlease.go
	Witnesses  bool             `json:"witnesses"`            // supports witnesses
	Receipts   bool             `json:"receipts"`             // supports indirect entries
	Members    []cluster.Member `json:"members"`              // the members that it knows of
	// RoomBytes is the free space of the sender's data directory beyond the reserve. It is at least
	// 1, because 0 identifies an older node.
	RoomBytes uint64 `json:"room_bytes"`

	// Marks holds a witness's position in each group.
	Marks map[uint64]group.WitnessPosition `json:"marks,omitempty"`
	// Misses lists the nodes that the sender is not connected with. Older nodes omit it.
	Misses []uint64 `json:"misses,omitempty"`
	// Silent lists the nodes that have not answered the sender for sessionTime. Older nodes omit
	// it.
	Silent []uint64 `json:"silent,omitempty"`

	// The term and index of the last entry in the sender's cluster log. Older nodes omit them.
	ClusterTerm uint64 `json:"cluster_term"`
	ClusterLast uint64 `json:"cluster_last"`
	// Majority is when the sender was last in contact with a majority of the nodes
	// (health_quorum.go). Older nodes omit it.
	Majority int64 `json:"majority"`

	// Older nodes omit all of these.
	Keys            map[uint64]string `json:"keys"`             // key fingerprints, its own too
	Authority       string            `json:"authority"`        // its CA's transport.Fingerprint
	CertificateEnds time.Time         `json:"certificate_ends"` // expiry of its certificate
	WallClock       int64             `json:"wall_clock"`       // nanoseconds since 1970

	// Versions up to daec1dc omit all of these.
	Quotas   bool      `json:"quotas,omitempty"` // supports cluster.SetQuota
	Waits    []Wait    `json:"waits,omitempty"`
	Problems []Problem `json:"problems,omitempty"`
	Impaired []uint64  `json:"impaired,omitempty"` // peers whose link is unusable for data
	Forgot   bool      `json:"forgot,omitempty"`   // restored from a backup; no vote in some group

	// Damage is the sender's NodeStatus.Damage. LostData lists the volumes whose replica there has
	// lost objects. Versions up to 7c4ed1d omit both.
	Damage   string      `json:"damage,omitempty"`
	LostData []volume.ID `json:"lost_data,omitempty"`

	// Groups describes the groups that the sender leads, by ID. Versions up to 7c4ed1d omit it.
	Groups map[uint64]groupReport `json:"groups,omitempty"`

	ahead      time.Duration // the sender's wall clock minus this node's
	connection uint64        // the connection that carried the request (sessions.connection)
}

// clusterFailed reports whether the sender's disk keeps it from voting in the cluster group.
func (r *report) clusterFailed() bool {
	_, failed := r.Failed[cluster.Group]
	return failed || slices.ContainsFunc(r.Problems, func(p Problem) bool { return p.Check == checkWitnessFailed })
}

// Gather fetches the other nodes' reports, so that Status and HostReports have them when they are
// called. It waits for all connected nodes, until ctx ends or for at most gatherWait.
func (n *Node) Gather(ctx context.Context) { n.gatherReports(ctx, gatherWait, gatherWait) }

// gatherWait bounds Gather.
const gatherWait = 2 * time.Second

// gatherReports asks the connected nodes for their reports, and returns those that arrive within
// wait. For a node that did not answer the previous request, the limit is silent instead.
func (n *Node) gatherReports(ctx context.Context, wait, silent time.Duration) map[uint64]report {
	var mu sync.Mutex
	fresh := map[uint64]report{}
	var asking sync.WaitGroup
	for id := range n.peers() {
		if !n.net.Connected(id) {
			continue
		}
		patience := wait
		if n.isSilent(id) {
			patience = silent
		}
		if patience < wait && (n.IsWitness() || n.isWitness(id)) {
			// The link to a witness may be slow, and a polling caller would fill it with reports
			// that arrive too late. Gather does wait for these reports.
			continue
		}
		asking.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, patience)
			defer cancel()
			r := report{connection: n.sessions.connection(id)}
			sent := n.opt.WallClock()
			raw, err := n.callNoting(ctx, id, []byte{call.Status})
			if err != nil {
				n.noteSilent(id)
				return // the node shows as not connected, or with its last report
			}
			if json.Unmarshal(raw, &r) != nil {
				return
			}
			if n.isWitness(id) {
				r.dropUntrustedFields(id)
			}
			r.compareClock(sent, n.opt.WallClock())
			n.storeReport(id, r)
			mu.Lock()
			fresh[id] = r
			mu.Unlock()
		})
	}
	asking.Wait()
	n.watchClocks()
	n.lookAfterKeys()
	return fresh
}

func (n *Node) answerStatus(from uint64, reply []byte) ([]byte, error) {
	r := n.ownReport()
	if n.isWitness(from) {
		r.forWitness()
	}
	raw, err := json.Marshal(r)
	if err != nil {
		return nil, fmt.Errorf("encode the status: %w", err)
	}
	return append(reply, raw...), nil
}

// ownReport describes the volumes that this node leads, its replicas' resyncs, and its host.
func (n *Node) ownReport() report {
	s := n.cluster.State()
	out := report{Overlooked: n.oneWayLinks.told.Load(), Members: s.Nodes, Leads: []VolumeStatus{}, Resyncs: map[volume.ID]group.ResyncStatus{},
		Failed: map[volume.ID]string{}, Groups: map[uint64]groupReport{}}
	out.announceFeatures()
	n.reportKeys(&out)
	room, _ := n.freeSpaceOn(n.id)
	out.RoomBytes, out.Lack = max(room, 1), n.lowSpaceText()
	out.Majority, out.Misses, out.Silent = n.rawQuorumContactAt(cluster.Group), n.misses(&s), n.longSilent()
	out.Waits, out.Problems, out.Impaired, out.Forgot = n.delays.now(), n.ownProblems(), n.impaired(), n.hasLostState()
	out.Damage, out.LostData = n.damageText(), n.volumesWithLoss()
	if n.IsWitness() {
		out.Marks = n.witness.Marks()
	} else {
		log := n.wal.Group(cluster.Group)
		out.ClusterLast, _ = log.LastIndex()
		out.ClusterTerm, _ = log.Term(out.ClusterLast)
	}
	n.mu.RLock()
	for id, b := range n.broken {
		out.Failed[id] = b.err.Error()
		if disk.IsNoSpace(b.err) && out.Lack != "" {
			out.Failed[id] = out.Lack + "; it then recovers automatically: " + out.Failed[id]
		}
	}
	n.mu.RUnlock()
	n.peerReports.mu.Lock()
	out.Machine = n.peerReports.own
	n.peerReports.mu.Unlock()
	out.Machine.Health, out.Machine.Reason = n.ownHealth()
	for _, g := range n.groupList() {
		if r := g.Resyncs(); r != nil {
			out.Resyncs[volume.ID(g.ID)] = *r
		}
		if g.Leader() != n.id {
			continue
		}
		st, _ := g.Status()
		if !st.Leads {
			continue
		}
		if out.Groups[g.ID] = n.reportGroup(g, &st); g.Volume == nil {
			continue
		}
		stat := g.Volume.Stat()
		vs := VolumeStatus{ID: volume.ID(g.ID), Name: g.Volume.Info().Name, Primary: n.identity.Name, primary: n.id,
			Term: st.Term, Files: uint64(stat.Files), UsedBytes: stat.UsedBytes, FreeBytes: g.FreeBytesLeft(), Merges: g.Merges()}
		if vs.QuotaBytes = n.cluster.Quota(vs.ID); vs.QuotaBytes > 0 {
			vs.DiskFreeBytes = g.DiskBytesLeft()
		}
		vs.Full = vs.FreeBytes < volume.MaxIOBytes
		if info := s.VolumeByID(vs.ID); info != nil {
			vs.Verify = g.verify.VerifyStatus(n.opt.VerifyInterval, info.Created)
		}
		last := st.Members[n.id].Synced
		for _, id := range slices.Sorted(maps.Keys(st.Members)) {
			pr := st.Members[id]
			r := ReplicaStatus{Role: "secondary", Synced: pr.Synced, State: stateOf(pr)}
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

// stateOf converts a follower's progress to the state that users see.
func stateOf(p group.Progress) ReplicaState {
	switch {
	case p.Silent:
		return Outdated
	case p.UpToDate:
		return UpToDate
	default:
		return SyncTarget
	}
}
