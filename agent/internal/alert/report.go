package alert

import (
	"context"
	"fmt"
	"time"

	"trinas/agent/internal/problem"
	"trinas/replica"
)

// Report says whether a node can send messages.
type Report struct {
	Node string `json:"node"`
	// Target says where messages go, such as "mail to root". It is "" if alerts are turned off.
	Target string `json:"target,omitempty"`
	// Error is the cause and the next step if the node cannot send.
	Error string `json:"error,omitempty"`
}

// Check reports whether this node can send, without sending anything. A failed delivery counts
// until a later message or a test succeeds.
func (m *Monitor) Check(ctx context.Context) Report {
	target, err := m.Channel.Check(ctx)
	m.mu.Lock()
	defer m.mu.Unlock()
	r := Report{Node: m.own.Name, Target: target}
	if err != nil {
		r.Error = err.Error()
	} else if m.failure != nil && target != "" {
		r.Error = "the last delivery failed: " + m.failure.Error()
	}
	return r
}

// Test sends a test message with the present verdict, the same way as a real one. It does not count
// as a message about that verdict.
func (m *Monitor) Test(ctx context.Context) Report {
	st := m.Node.Known()
	seen := newView(st, false)
	message := Message{
		Test: true, Cluster: st.Cluster.Name, Node: seen.Name, Time: time.Now(),
		Verdict: seen.Verdict, Problems: seen.Problems, More: seen.More, Muted: seen.Muted,
	}
	target, err := m.Channel.Check(ctx)
	if err == nil {
		target, err = m.Channel.Send(ctx, message)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.failure = err; err != nil {
		return Report{Node: seen.Name, Target: target, Error: err.Error()}
	}
	m.alertFailed, m.undelivered = false, nil
	if m.retry != 0 { // the admin has fixed the cause
		m.retry, m.readyAt = 0, time.Now()
	}
	return Report{Node: seen.Name, Target: target}
}

// Problems reports an alert that no node could deliver, until a message or a test succeeds. It never waits.
func (m *Monitor) Problems() []replica.Problem {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.undelivered == nil {
		return nil
	}
	lost := "an alert, and no other node has delivered it"
	if isPartial(m.undelivered) {
		lost = "an alert to all targets"
	}
	return []replica.Problem{problem.AlertsFail.Problem(replica.ProblemObject{Nodes: m.own.Name}, fmt.Sprintf("on %s: %v", m.own.Name, m.undelivered),
		"node %s could not deliver %s", m.own.Name, lost)}
}
