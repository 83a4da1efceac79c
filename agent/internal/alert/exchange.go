package alert

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"trinas/replica"
)

const (
	exchangeTimeout = 1500 * time.Millisecond
	// stateTTL is how long a node counts as present after its last state has arrived.
	stateTTL = 4 * tick
	// maxProblems bounds the problems in a view, and so in a message.
	maxProblems = 10
)

// view is what one node says about itself and the cluster.
type view struct {
	ID       uint64            `json:"id"`
	Name     string            `json:"name"`
	Ready    bool              `json:"ready,omitempty"`   // it is willing to send
	Sending  bool              `json:"sending,omitempty"` // it has claimed a message
	Verdict  replica.Verdict   `json:"verdict"`
	Problems []replica.Problem `json:"problems,omitempty"` // the worst ones
	More     int               `json:"more,omitempty"`     // how many problems are left out
	Muted    int               `json:"muted,omitempty"`    // how many are muted
	// Releases up to 0.5.0 omit both.
	Started int64 `json:"started,omitempty"` // when its monitor started, in nanoseconds since 1970
	Drill   bool  `json:"drill,omitempty"`   // it takes part in a drill
}

func newView(st replica.Status, sending bool) view {
	listed := min(len(st.Health.Problems), maxProblems)
	return view{
		ID: st.Node.ID, Name: st.Node.Name, Sending: sending, Verdict: st.Health.Verdict,
		Problems: st.Health.Problems[:listed], More: len(st.Health.Problems) - listed, Muted: len(st.Health.Muted),
	}
}

// state is what a node sends to another one.
type state struct {
	// Views has the sender's own view, and then those of the data nodes that it hears directly. So
	// two nodes whose link is cut still agree on one sender, through a third node.
	Views []view `json:"views"`
	Last  record `json:"last"`
}

// heardState holds the views in a data node's latest state.
type heardState struct {
	views []view
	at    time.Time
}

// exchange sends this node's state to the other nodes, and takes in their replies. A witness may
// not ask, so it only replies.
func (m *Monitor) exchange(ctx context.Context) {
	m.mu.Lock()
	members, self, witness, ours := m.members, m.own.ID, m.isWitness(), m.state()
	m.mu.Unlock()
	if witness {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, exchangeTimeout)
	defer cancel()
	var asking sync.WaitGroup
	for _, n := range members {
		if n.ID == self {
			continue
		}
		asking.Go(func() {
			// A node that is down or too old does not reply, and its state expires.
			if theirs, err := exchangeTopic.Call(ctx, m.Node.Ask, n.Name, ours); err == nil {
				_ = m.receive(n.Name, theirs)
			}
		})
	}
	asking.Wait()
}

// answerExchange takes in the state of the named node, and returns this node's state.
func (m *Monitor) answerExchange(_ context.Context, from string, theirs state) (state, error) {
	if err := m.receive(from, theirs); err != nil {
		return state{}, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if time.Since(m.observed) > stateTTL {
		// The other nodes must not wait for this one to send.
		return state{}, errors.New("the verdict of this node is out of date, because its agent hangs")
	}
	return m.state(), nil
}

// receive takes in the state of the named node, if that is a member.
func (m *Monitor) receive(from string, s state) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	i := slices.IndexFunc(m.members, func(n replica.NodeStatus) bool { return n.Name == from })
	if i < 0 || len(s.Views) == 0 || s.Views[0].ID != m.members[i].ID {
		return fmt.Errorf("node %s is not known as a member yet", from)
	}
	m.takeIn(m.members[i], s)
	return nil
}

// takeIn notes the state of another node. m.mu must be held.
func (m *Monitor) takeIn(from replica.NodeStatus, s state) {
	if from.Witness {
		if merged, changed := m.last.mergeWitness(from.ID, s.Last); changed {
			m.last, m.unsaved = merged, true
		}
		return
	}
	m.peers[from.ID] = heardState{s.Views, time.Now()}
	if merged, changed := m.last.merge(s.Last); changed {
		m.setRecord(merged)
		// A partition may have just ended, and the verdict from its time must not be sent now.
		m.holdUntil = time.Now().Add(m.Delay)
	}
}

// state returns what this node sends to the others. m.mu must be held. The result stays valid without
// it, because no slice or map of a view or a record is modified in place.
func (m *Monitor) state() state {
	s := state{Views: []view{m.own}, Last: m.last}
	for _, p := range m.presentPeers() {
		s.Views = append(s.Views, p.views[0])
	}
	return s
}

// presentPeers returns the states that have not expired, by node ID. m.mu must be held.
func (m *Monitor) presentPeers() (present []heardState) {
	maps.DeleteFunc(m.peers, func(_ uint64, p heardState) bool { return time.Since(p.at) > stateTTL })
	for _, id := range slices.Sorted(maps.Keys(m.peers)) {
		present = append(present, m.peers[id])
	}
	return present
}

// views returns one view of each present node, this node's first. It prefers the views that have
// arrived directly. m.mu must be held.
func (m *Monitor) views() []view {
	views := m.state().Views
	for _, p := range m.presentPeers() {
		for _, relayed := range p.views[1:] {
			if !slices.ContainsFunc(views, func(v view) bool { return v.ID == relayed.ID }) {
				views = append(views, relayed)
			}
		}
	}
	return views
}

// worst returns the first of the views with the worst verdict.
func worst(views []view) view {
	return slices.MaxFunc(views, func(a, b view) int { return a.Verdict.Code() - b.Verdict.Code() })
}

// isSender reports whether it is this node's turn: it has the lowest ID of the ready nodes, and no
// other node is sending. A witness sends only while it hears no data node. m.mu must be held.
func (m *Monitor) isSender() bool {
	return m.own.Ready && !slices.ContainsFunc(m.views()[1:], func(other view) bool {
		return other.Sending || other.Ready && other.ID < m.own.ID || m.isWitness()
	})
}

// isWitness reports whether this node is a witness. m.mu must be held.
func (m *Monitor) isWitness() bool {
	return slices.ContainsFunc(m.members, func(n replica.NodeStatus) bool { return n.ID == m.own.ID && n.Witness })
}
