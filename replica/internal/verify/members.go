package verify

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"trinas/replica/group"
	"trinas/replica/transport"
	"trinas/replica/volume"
)

// This file decides which replicas take part. A verification waits briefly for one that is unavailable,
// and then continues without it. It records the range that the replica has missed, and returns to that
// range when the replica is back.

const (
	// absentAfter is how long a verification waits for a replica. That covers a restart of its agent.
	absentAfter = 10 * time.Second
	// absentFor is how long a replica that seems to work is left out after it has failed again.
	absentFor = time.Minute
	// maxReturns bounds how often a verification returns to a gap, for a node that keeps failing.
	maxReturns = 3
)

// peer is what a pass knows about another replica. A connection is a value of Host.Connection, plus 1.
type peer struct {
	answeredOn   uint64    // the connection on which it has said that it is in service
	lacksScanOn  uint64    // the connection on which it has turned out to be of release 0.5.0 or older
	failingSince time.Time // zero: it has taken part in its last step
	failedAt     time.Time // when it last made a step fail
	failedOn     uint64    // its connection then
}

func (p *pass) peer(id uint64) *peer {
	if p.peers == nil {
		p.peers = map[uint64]*peer{}
	}
	if p.peers[id] == nil {
		p.peers[id] = &peer{}
	}
	return p.peers[id]
}

func (p *pass) connection(id uint64) uint64 { return p.vf.Host.Connection(id) + 1 }

// nodeFailure is an errReplicaUnavailable that one node has caused.
type nodeFailure struct {
	node uint64
	text string
}

func (f *nodeFailure) Error() string { return f.text }
func (f *nodeFailure) Unwrap() error { return errReplicaUnavailable }

// failureOf returns the nodeFailure of a node that has failed in a step.
func (p *pass) failureOf(node uint64, err error) error {
	return &nodeFailure{node, explainFailure(p.vf.Host.NodeName(node), err)}
}

// explainFailure says why a verification waits for a node. It leaves out the node's number and the
// transport's details, which mean nothing to an admin.
func explainFailure(name string, err error) string {
	if errors.Is(err, transport.ErrNotConnected) || errors.Is(err, transport.ErrBroken) {
		return fmt.Sprintf("node %s is unreachable", name)
	}
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) { // see cancelIfSilent
		return fmt.Sprintf("node %s does not answer", name)
	}
	if refusal, ok := errors.AsType[*transport.RemoteError](err); ok {
		return fmt.Sprintf("node %s reports: %s", name, refusal.Text)
	}
	return fmt.Sprintf("node %s: %v", name, err)
}

// noteFailure is told of the error of a step that began at that time.
func (p *pass) noteFailure(err error, began time.Time) {
	if f, ok := errors.AsType[*nodeFailure](err); ok {
		r := p.peer(f.node)
		r.fails(began)
		r.failedAt, r.failedOn = time.Now(), p.connection(f.node)
	}
}

func (r *peer) fails(at time.Time) {
	if r.failingSince.IsZero() {
		r.failingSince = at
	}
}

func (p *pass) noteSuccess(members []uint64) {
	for _, id := range members {
		p.peer(id).failingSince = time.Time{}
	}
}

// members returns the nodes that take part in the next step, and those that are left out.
func (p *pass) members(ctx context.Context) (present, absent []uint64, err error) {
	st, _ := p.g.Status()
	if len(st.DataNodes()) == 0 {
		return nil, nil, errNotLeader
	}
	if st.Moving { // the resync reads and checks all data, and should have the disks to itself
		return nil, nil, pauseReason("a replica moves")
	}
	for _, id := range st.DataNodes() {
		r := p.peer(id)
		overdue := id != p.vf.Self && !r.failingSince.IsZero() && time.Since(r.failingSince) >= absentAfter
		failedLately := r.failedOn == p.connection(id) && time.Since(r.failedAt) < absentFor
		if overdue && (failedLately || !p.isCurrent(ctx, &st, id)) {
			absent = append(absent, id)
			continue
		}
		present = append(present, id)
		if why := p.whyUnavailable(ctx, id); why != "" {
			r.fails(time.Now())
			err = pauseReason(why)
		}
	}
	return present, absent, err
}

// pauseReason is an errReplicaUnavailable whose text needs no introduction.
type pauseReason string

func (r pauseReason) Error() string { return string(r) }
func (r pauseReason) Unwrap() error { return errReplicaUnavailable }

// isCurrent reports whether a node can take part at once.
func (p *pass) isCurrent(ctx context.Context, st *group.Status, id uint64) bool {
	return id == p.vf.Self || canCompare(st.Members[id]) && p.whyUnavailable(ctx, id) == ""
}

func canCompare(p group.Progress) bool { return p.UpToDate && !p.Silent && !p.Stalled }

// whyUnavailable returns the reason why a node cannot take part, or "" if it can.
func (p *pass) whyUnavailable(ctx context.Context, id uint64) string {
	if id == p.vf.Self {
		return ""
	}
	name, r := p.vf.Host.NodeName(id), p.peer(id)
	if !p.vf.Net.Connected(id) {
		return explainFailure(name, transport.ErrNotConnected)
	}
	connection := p.connection(id)
	if r.answeredOn == connection && r.failingSince.IsZero() {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, p.vf.CallTimeout)
	defer cancel()
	if _, err := p.vf.Net.Call(ctx, id, newCall(p.g.ID, callHello)); err != nil {
		return explainFailure(name, err)
	}
	r.answeredOn = connection
	return ""
}

// cancelIfSilent calls cancel if a node freezes during a call that may take minutes. stop ends the watch.
func (p *pass) cancelIfSilent(node uint64, cancel func()) (stop func()) {
	stopped := make(chan struct{})
	var watching sync.WaitGroup
	watching.Go(func() {
		for {
			select {
			case <-time.After(absentAfter):
			case <-stopped:
				return
			}
			if st, _ := p.g.Status(); st.Members[node].Silent || st.Members[node].Stalled {
				cancel()
			}
		}
	})
	return func() { close(stopped); watching.Wait() }
}

// gap is the smallest range that has all steps which some replicas have missed. Its data may be empty.
type gap struct {
	Nodes []uint64 `json:"nodes"`
	Range span     `json:"range"`
	Done  uint64   `json:"done"`  // the progress's Done where the range begins
	Bytes uint64   `json:"bytes"` // in the range
}

// position returns how far the data is verified.
func (p *progress) position() place {
	if p.Files || p.Table {
		return place{max(p.Range.From.File, volume.RootID), p.Range.From.Offset}
	}
	return place{p.File, p.Offset}
}

// widenGap records that some nodes have missed the step that began at from, with done bytes verified.
func (p *progress) widenGap(absent []uint64, from place, done uint64) {
	if len(absent) == 0 {
		return
	}
	g := gap{Range: span{From: from}, Done: done}
	if p.Gap != nil {
		g = *p.Gap
	}
	g.Nodes = slices.Compact(slices.Sorted(slices.Values(slices.Concat(g.Nodes, absent))))
	g.Range.To, g.Bytes = p.position(), p.Done-min(g.Done, p.Done)
	p.Gap = &g
}

// returnToGap makes the verification continue at its gap, if there is one and all of its nodes are back.
// The files and the table are then checked again too.
func (p *pass) returnToGap(ctx context.Context) bool {
	if p.Gap == nil || p.Returns >= maxReturns {
		return false
	}
	st, _ := p.g.Status()
	if slices.ContainsFunc(st.DataNodes(), func(id uint64) bool { return slices.Contains(p.Gap.Nodes, id) && !p.isCurrent(ctx, &st, id) }) {
		return false
	}
	p.Returns++
	p.rewind(p.Gap.Range, p.Gap.Bytes)
	p.noted, p.peers = time.Time{}, nil
	return true
}
