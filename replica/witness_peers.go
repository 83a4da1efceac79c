package replica

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"trinas/replica/cluster"
	"trinas/replica/transport"
)

// This file is what nodes with data do about a witness. It may stand where others can get at it, so it is told and believed no more than it
// takes to vote: it gets no bytes or names of files and no authority's key, and decides nothing.
//
//	state   | kind 1 | JSON, stateAsked |   ->  JSON, stateTold; empty: there is no newer one
//	certify | kind 1 | its certificate |    ->  one for the same key, by the present authority

// statePlace names a state of the cluster by the last entry that it holds.
type statePlace struct {
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
}

// after goes by the term first: a node that has gone on alone may have a shorter log than the lost ones had.
func (p statePlace) after(other statePlace) bool {
	return p.Term > other.Term || p.Term == other.Term && p.Index > other.Index
}

func (n *Node) statePlace() (p statePlace) {
	p.Index, p.Term = n.cluster.Applied()
	return p
}

type stateAsked struct {
	Has     statePlace `json:"has"`
	Current bool       `json:"current,omitempty"` // with all that was decided before the call
}

type stateTold struct {
	At    statePlace      `json:"at"`
	State json.RawMessage `json:"state"`
}

// isWitness reports whether another node is one, or was while it was a member. It costs no lock.
func (n *Node) isWitness(id uint64) bool {
	known := n.witnesses.Load()
	return known != nil && slices.Contains(*known, id)
}

// noteWitnesses is told of members before they are connected. For followPeers only.
func (n *Node) noteWitnesses(members []cluster.Member) {
	var known []uint64
	if before := n.witnesses.Load(); before != nil {
		known = slices.Clone(*before)
	}
	for _, m := range members {
		if m.Witness && !slices.Contains(known, m.ID) {
			known = append(known, m.ID)
		}
	}
	n.witnesses.Store(&known)
}

// witnessMay reports whether a call of that kind is answered to a witness.
func witnessMay(kind byte) bool {
	switch kind {
	case callStatus, callProbe, callRecall, callLife, callLoss, callAddress, callState, callCertify:
		return true
	}
	return false
}

// forWitness takes out of a report what names guests and files.
func (r *report) forWitness() {
	r.Machine.Load = nil
	for i := range r.Leads {
		r.Leads[i].Verify = nil
	}
}

// ofWitness takes out of a witness's report what it has not to say: by members and their keys it could let anybody in.
func (r *report) ofWitness(id uint64) {
	r.Leads, r.Waits, r.Members, r.Keys = nil, nil, nil, map[uint64]string{id: r.Keys[id]}
}

func (n *Node) answerState(ctx context.Context, req, reply []byte) ([]byte, error) {
	var asked stateAsked
	if err := json.Unmarshal(req[1:], &asked); err != nil {
		return nil, fmt.Errorf("decode the question for the cluster's state: %w", err)
	}
	if asked.Current {
		if err := n.catchUp(ctx); err != nil {
			return nil, err
		}
	}
	if !n.statePlace().after(asked.Has) {
		return reply, nil
	}
	data, index, term, err := n.cluster.ForWitness()
	if err == nil {
		data, err = json.Marshal(stateTold{At: statePlace{term, index}, State: data})
	}
	return append(reply, data...), err
}

func (n *Node) answerCertify(from uint64, req, reply []byte) ([]byte, error) {
	s, old := n.cluster.State(), req[1:]
	if key := n.keysKnown(n.own.Load(), &s)[from]; key == "" || key != transport.KeyFingerprint(old) {
		return nil, errors.New("that is not the key by which this node knows who asks")
	}
	cert, err := transport.SignAgain([]byte(s.CA), []byte(s.CAKey), old, from, n.identity.transport().Cluster, n.opt.WallClock())
	return append(reply, cert...), err
}

// checkWitness refuses one that wants to join by a token where it would do harm, or be of no use.
func (n *Node) checkWitness(ctx context.Context, hash string) error {
	s := n.cluster.State()
	var replaces uint64
	if t := s.Token(hash); t != nil {
		replaces = t.Replaces
	}
	if w := s.Witness(); w != nil && w.ID != replaces {
		return fmt.Errorf("the cluster has a witness, %s, and a second one adds nothing: to take its place, join by the line that trinas node replace %s prints", w.Name, w.Name)
	}
	for i := range s.Volumes {
		if v := &s.Volumes[i]; slices.Contains(v.Replicas, replaces) && !s.IsWitness(replaces) && !s.TakesWitness(without(v.Replicas, replaces)) {
			return fmt.Errorf("a witness cannot take the place of node %s in volume %q, since it stands beside exactly two nodes with data: join without --witness",
				n.nameOf(replaces), v.Name)
		}
	}
	if s.HadWitness() {
		return nil
	}
	reports := n.gatherReports(ctx, leaderWait, leaderWait)
	for _, m := range s.Seated() {
		switch r, answers := reports[m.ID]; {
		case answers && !featureWitnesses.shownBy(m.ID, r):
			return featureWitnesses.missingOn(m.Name)
		case !answers && m.ID != n.id && m.ID != replaces && m.Lost == 0:
			return fmt.Errorf("node %s does not answer, and may be of a version that knows no witness: start it, or have the witness take its place "+
				"(trinas node replace %s)", m.Name, m.Name)
		}
	}
	return nil
}

// newest is the other node that alone has a volume's newest writes, by its witness's word; 0: none is known to.
func (n *Node) newest(v *cluster.Volume) uint64 {
	g := n.group(uint64(v.ID))
	for _, id := range v.Replicas {
		r, _ := n.recent(id)
		if id == n.id && n.IsWitness() {
			r.Marks = n.witness.Marks()
		}
		if mark := r.Marks[uint64(v.ID)]; mark.Primary != n.id && (g == nil && mark.Open || g != nil && !g.AdmittedBy(mark)) {
			return mark.Primary
		}
	}
	return 0
}

// newestText says why a volume waits for a node.
func (n *Node) newestText(volume string, id uint64) string {
	s, node := n.cluster.State(), n.nameOf(id)
	next := "start " + node
	if len(n.reachedBy(&s, id)) > 0 {
		next = fmt.Sprintf("%s is running, so repair the link between it and %s", node, n.identity.Name)
	}
	return fmt.Sprintf("node %s alone has the newest writes of volume %q, and the witness elects no other: %s", node, volume, next)
}

// without is some nodes less one.
func without(ids []uint64, id uint64) []uint64 {
	return slices.DeleteFunc(slices.Clone(ids), func(other uint64) bool { return other == id })
}
