package replica

import (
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
	"trinas/replica/internal/verify"
	"trinas/replica/volume"
)

// report is what a node tells another of its part (callStatus). Older nodes tell no Machine.
type report struct {
	Leads   []VolumeStatus                   `json:"leads"`
	Resyncs map[volume.ID]group.ResyncStatus `json:"resyncs"` // of its own replicas
	Failed  map[volume.ID]string             `json:"failed"`  // its own replicas that are out of service, and why
	Lack    string                           `json:"lack"`    // what it has not enough room of, and how much is missing
	Machine Machine                          `json:"machine"` // its Health is the node's

	Redirects  bool             `json:"redirects"`            // it knows cluster.RedirectVolume; older nodes do not tell
	Addresses  bool             `json:"addresses"`            // it knows cluster.AddressNode; older nodes do not tell
	Overlooked bool             `json:"overlooked,omitempty"` // a node that it finds does not find it (peer_oneway.go)
	Ops        int              `json:"ops"`                  // volume.NewestOp; older nodes do not tell
	Grants     bool             `json:"grants"`               // it knows group/readlease.go; older nodes do not tell
	Witnesses  bool             `json:"witnesses"`            // it knows what they are; older nodes do not tell
	Receipts   bool             `json:"receipts"`             // the same
	Members    []cluster.Member `json:"members"`              // as it knows them; older nodes do not tell
	RoomBytes  uint64           `json:"room_bytes"`           // what its data directory can take beyond the reserve; at least 1: 0 is an older node's

	Marks  map[uint64]group.WitnessPosition `json:"marks,omitempty"`  // of a witness, by group
	Misses []uint64                         `json:"misses,omitempty"` // the nodes that it is not connected with; older nodes do not tell
	Silent []uint64                         `json:"silent,omitempty"` // the nodes that have not answered it for sessionTime; older nodes do not tell

	// How far this node's log of the cluster group is; older nodes do not tell.
	ClusterTerm uint64 `json:"cluster_term"`
	ClusterLast uint64 `json:"cluster_last"`
	Majority    int64  `json:"majority"` // when it was last in touch with a majority of the nodes (health_quorum.go); older nodes do not tell

	// Older nodes tell none of these.
	Keys            map[uint64]string `json:"keys"`             // what it knows the nodes by, itself too
	Authority       string            `json:"authority"`        // whose certificate it shows: transport.Fingerprint
	CertificateEnds time.Time         `json:"certificate_ends"` // of that certificate
	WallClock       int64             `json:"wall_clock"`       // nanoseconds since 1970

	// Versions up to daec1dc tell none of these.
	Waits    []Wait    `json:"waits,omitempty"`
	Problems []Problem `json:"problems,omitempty"`
	Impaired []uint64  `json:"impaired,omitempty"` // the nodes to which its link is of no use for data
	Forgot   bool      `json:"forgot,omitempty"`   // it was restored, and has no vote in some group

	ahead      time.Duration // its wall clock less this node's
	connection uint64        // by which it was asked (sessions.connection)
}

// Gather asks the other nodes for what they tell of themselves, so that Status and Told have it
// when somebody asks. It waits for all that are connected, until ctx ends.
func (n *Node) Gather(ctx context.Context) { n.gatherReports(ctx, gatherWait, gatherWait) }

// gatherWait bounds Gather.
const gatherWait = 2 * time.Second

// gatherReports asks the nodes that are connected for their reports, and returns those that came within wait, or
// within silent from those that did not answer the last time.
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
			continue // its link may be slow, and whoever polls would fill that with reports that come too late; Gather waits for them
		}
		asking.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, patience)
			defer cancel()
			r := report{connection: n.sessions.connection(id)}
			sent := n.opt.WallClock()
			raw, err := n.callNoting(ctx, id, []byte{callStatus})
			if err != nil {
				n.noteSilent(id)
				return // it shows as not connected, or as it was heard last
			}
			if json.Unmarshal(raw, &r) != nil {
				return
			}
			if n.isWitness(id) {
				r.ofWitness(id)
			}
			r.compareClock(sent, n.opt.WallClock())
			n.note(id, r)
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

// ownReport describes the volumes whose primary this node is, its replicas' resyncs, and its machine.
func (n *Node) ownReport() report {
	s := n.cluster.State()
	out := report{Overlooked: n.oneWayLinks.told.Load(), Members: s.Nodes, Leads: []VolumeStatus{}, Resyncs: map[volume.ID]group.ResyncStatus{},
		Failed: map[volume.ID]string{}}
	out.announceFeatures()
	n.reportKeys(&out)
	room, _ := n.roomOn(n.id)
	out.RoomBytes, out.Lack = max(room, 1), n.lowSpaceText()
	out.Majority, out.Misses, out.Silent = n.seemedAt(cluster.Group), n.misses(&s), n.longSilent()
	out.Waits, out.Problems, out.Impaired, out.Forgot = n.delays.now(), n.ownProblems(), n.impaired(), n.hasForgotten()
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
		if g.Volume == nil || g.Leader() != n.id {
			continue
		}
		st, _ := g.Status()
		if !st.Leads {
			continue
		}
		stat := g.Volume.Stat()
		vs := VolumeStatus{ID: volume.ID(g.ID), Name: g.Volume.Info().Name, Primary: n.identity.Name, primary: n.id,
			Term: st.Term, Files: uint64(stat.Files), UsedBytes: stat.UsedBytes, FreeBytes: g.FreeBytesLeft()}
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
				r.LagEntries = last - pr.Synced
			}
			if r.State != UpToDate {
				r.LagBytes = g.LagBytes(pr.Synced)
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

// stateOf puts a group's view of a secondary into words.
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
