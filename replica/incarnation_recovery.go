package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/call"
	"trinas/replica/internal/env"
)

// This file handles the discovery that this node has lost acknowledged state, and makes its members
// rejoin their groups (group/loststate.go). Recovery needs no admin as long as a majority formed of
// the other nodes is available.
//
//	call.Loss | kind 1 | ( group 8 | loss 8 ) ... |  ->  ( term 8 | needed 1 ) ...
//
// The response holds the result of group.Group.PeerLostState for each group in the request.

const (
	// regainLook is the interval between requests for terms in which this node's members may
	// rejoin.
	regainLook = 200 * time.Millisecond
	// regainWait bounds the wait for a peer's response, including any leadership transfers.
	regainWait = 3 * time.Second
)

// onRestoreDetected marks all groups as having lost state. It is called when the peer by has
// recorded an incarnation of this node, met, that is missing from this directory's history.
func (n *Node) onRestoreDetected(by uint64, met incarnation) error {
	// Every peer may report the same restore. But a loss that an earlier run has recorded does not
	// cover this one: the backup may have been taken during that recovery.
	if last := n.incarnations.lossOfThisRun.Load(); last != 0 && withIncarnations(&n.incarnations, func(l *incarnationFile) bool { return l.Lost[allGroups] == last }) {
		return nil
	}
	loss := randomNumber()
	for _, g := range n.replicas.List() {
		g.MarkStateLost(loss)
	}
	n.mu.Lock()
	n.rejoinedGroups = nil // these groups have recovered from an earlier loss only
	n.mu.Unlock()
	if err := n.incarnations.change(func(l *incarnationFile) { l.lose(met, loss) }); err != nil {
		return err
	}
	n.incarnations.lossOfThisRun.Store(loss)
	n.log.Warn("the data directory lacks data that this node has acknowledged: it has no vote until the others have brought it up to date",
		"event", "node-set-back", "path", n.opt.Disk.Path("."), "peer", n.cluster.NodeName(by))
	n.wakeRegain()
	return nil
}

// onLogTailLost records that a group's log has lost entries that this node had acknowledged. The group's
// member will then be opened as one that has lost state.
func (n *Node) onLogTailLost(group uint64) {
	loss := randomNumber()
	if err := n.incarnations.change(func(l *incarnationFile) { l.Lost[group] = loss }); err != nil {
		n.logFailed(err) // the member must not vote as if it had lost nothing
		return
	}
	n.wakeRegain()
}

func (n *Node) wakeRegain() {
	env.Signal(n.stateLost)
}

// lossOf returns the ID of the state loss of this node's member of a group, or 0 if there is none.
func (n *Node) lossOf(group uint64) uint64 {
	return withIncarnations(&n.incarnations, func(l *incarnationFile) uint64 { return l.lossOf(group) })
}

// regained is called when a member has rejoined its group after a state loss. noteRegained makes
// that durable.
func (n *Node) regained(group uint64) {
	n.mu.Lock()
	n.rejoinedGroups = append(n.rejoinedGroups, group)
	n.mu.Unlock()
}

// regainLoop drives the recovery of this node's members that have lost state. It is idle while
// there are none.
func (n *Node) regainLoop() {
	ctx := n.env.Context()
	for {
		for withIncarnations(&n.incarnations, func(l *incarnationFile) bool { return len(l.Lost) > 0 }) {
			n.askForTerms(ctx)
			if err := n.noteRegained(ctx); err != nil {
				n.log.Debug("cannot note yet what has come back", "err", err)
			}
			select {
			case <-time.After(regainLook):
			case <-n.env.Closing():
				return
			}
		}
		select {
		case <-n.stateLost:
		case <-n.env.Closing():
			return
		}
	}
}

// askForTerms asks the peers for the terms in which this node's members may rejoin their groups.
func (n *Node) askForTerms(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, regainWait)
	defer cancel()
	// The reports reveal cluster members that are missing from this node's restored state.
	n.peers.Gather(ctx)
	var groups []func(term uint64, needed bool) // SetRejoinTerm of each group in req
	req := []byte{call.Loss}
	askFor := func(id uint64, mayHear func(uint64, bool)) {
		if loss := n.lossOf(id); loss != 0 {
			groups = append(groups, mayHear)
			req = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(req, id), loss)
		}
	}
	for _, g := range n.replicas.List() {
		askFor(g.ID, g.SetRejoinTerm)
	}
	if n.IsWitness() {
		for _, id := range n.witnessGroups() {
			askFor(id, func(term uint64, needed bool) { n.witness.MayHear(id, term, needed) })
		}
	}
	var asking sync.WaitGroup
	for _, id := range n.peers.IDs() {
		if len(groups) == 0 || !n.net.Connected(id) {
			continue
		}
		asking.Go(func() {
			answer, err := n.net.Call(ctx, id, req)
			if err != nil || len(answer) != 9*len(groups) {
				return // regainLoop retries
			}
			for i, mayHear := range groups {
				mayHear(binary.LittleEndian.Uint64(answer[9*i:]), answer[9*i+8] != 0)
			}
		})
	}
	asking.Wait()
}

// answerRejoinTerms handles call.Loss. For each group in which the caller has lost state, it returns the
// term from which the caller's member may rejoin.
func (n *Node) answerRejoinTerms(ctx context.Context, from uint64, req, reply []byte) ([]byte, error) {
	const each = 16
	req = req[1:]
	if len(req)%each != 0 {
		return nil, errors.New("call has the wrong length")
	}
	answers := make([][9]byte, len(req)/each)
	var asking sync.WaitGroup
	for i := range answers {
		g := n.replicas.Get(binary.LittleEndian.Uint64(req[each*i:]))
		if g == nil {
			continue
		}
		term, needed, handOver := g.PeerLostState(from, binary.LittleEndian.Uint64(req[each*i+8:]))
		binary.LittleEndian.PutUint64(answers[i][:], term)
		if needed {
			answers[i][8] = 1
		}
		if handOver {
			asking.Go(func() { g.BeginTerm(ctx) })
		}
	}
	asking.Wait()
	for _, a := range answers {
		reply = append(reply, a[:]...)
	}
	return reply, nil
}

// noteRegained durably records the members that have rejoined their groups, and clears the loss
// once all of them have.
func (n *Node) noteRegained(ctx context.Context) error {
	n.mu.Lock()
	back := n.rejoinedGroups
	n.rejoinedGroups = nil
	n.mu.Unlock()
	if len(back) > 0 {
		err := n.incarnations.change(func(l *incarnationFile) {
			for _, id := range back {
				delete(l.Lost, id)
				if l.Lost[allGroups] != 0 {
					l.Regained = append(l.Regained, id)
				}
			}
		})
		if err != nil {
			n.mu.Lock()
			n.rejoinedGroups = append(n.rejoinedGroups, back...)
			n.mu.Unlock()
			return err
		}
	}
	loss := withIncarnations(&n.incarnations, func(l *incarnationFile) uint64 { return l.Lost[allGroups] })
	if loss == 0 || n.lossOf(cluster.Group) != 0 {
		return nil
	}
	// Catch up first, because the cluster state from before the loss may be stale. The wait is
	// bounded: if another restore is detected meanwhile, regainLoop must ask for terms again.
	ctx, cancel := context.WithTimeout(ctx, regainWait)
	defer cancel()
	if err := n.cluster.CatchUp(ctx); err != nil {
		return err
	}
	all := true
	for _, v := range n.cluster.State().Volumes {
		if !slices.Contains(v.Replicas, n.id) && !slices.Contains(v.Leaving, n.id) || n.lossOf(uint64(v.ID)) == 0 {
			continue
		}
		all = false
		if g := n.replicas.Get(uint64(v.ID)); g != nil && len(v.Replicas) == 1 && len(v.Leaving) == 0 {
			g.CountAlone()
		}
	}
	if !all {
		return nil
	}
	err := n.incarnations.change(func(l *incarnationFile) {
		if all = l.Lost[allGroups] == loss; all {
			l.Lost, l.Regained = nil, nil
		}
	})
	if err != nil || !all {
		return err
	}
	n.log.Info("this node has recovered all data that it had acknowledged, and votes again", "event", "node-regained")
	return nil
}
