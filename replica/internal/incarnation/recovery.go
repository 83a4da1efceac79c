package incarnation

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
func (t *Tracker) onRestoreDetected(by uint64, met incarnation) error {
	// Every peer may report the same restore. But a loss that an earlier run has recorded does not
	// cover this one: the backup may have been taken during that recovery.
	if last := t.store.lossOfThisRun.Load(); last != 0 && read(&t.store, func(l *incarnationFile) bool { return l.Lost[allGroups] == last }) {
		return nil
	}
	loss := env.RandomID()
	for _, g := range t.Replicas.List() {
		g.MarkStateLost(loss)
	}
	t.mu.Lock()
	t.rejoinedGroups = nil // these groups have recovered from an earlier loss only
	t.mu.Unlock()
	if err := t.store.change(func(l *incarnationFile) { l.lose(met, loss) }); err != nil {
		return err
	}
	t.store.lossOfThisRun.Store(loss)
	t.Log.Warn("the data directory lacks data that this node has acknowledged: it has no vote until the others have brought it up to date",
		"event", "node-set-back", "path", t.Disk.Path("."), "peer", t.Cluster.NodeName(by))
	t.wakeRegain()
	return nil
}

// LogTailLost records that a group's log has lost entries that this node had acknowledged. The group's
// member will then be opened as one that has lost state.
func (t *Tracker) LogTailLost(group uint64) {
	loss := env.RandomID()
	if err := t.store.change(func(l *incarnationFile) { l.Lost[group] = loss }); err != nil {
		t.Fail(err) // the member must not vote as if it had lost nothing
		return
	}
	t.wakeRegain()
}

func (t *Tracker) wakeRegain() {
	env.Signal(t.stateLost)
}

// LossOf returns the ID of the state loss of this node's member of a group, or 0 if there is none.
func (t *Tracker) LossOf(group uint64) uint64 {
	return read(&t.store, func(l *incarnationFile) uint64 { return l.lossOf(group) })
}

// Regained is called when a member has rejoined its group after a state loss. noteRegained makes
// that durable.
func (t *Tracker) Regained(group uint64) {
	t.mu.Lock()
	t.rejoinedGroups = append(t.rejoinedGroups, group)
	t.mu.Unlock()
}

// Run drives the recovery of this node's members that have lost state. It is idle while
// there are none.
func (t *Tracker) Run() {
	ctx := t.Context()
	for {
		for read(&t.store, func(l *incarnationFile) bool { return len(l.Lost) > 0 }) {
			t.askForTerms(ctx)
			if err := t.noteRegained(ctx); err != nil {
				t.Log.Debug("cannot record which groups have recovered; retrying", "err", err)
			}
			select {
			case <-time.After(regainLook):
			case <-t.Closing():
				return
			}
		}
		select {
		case <-t.stateLost:
		case <-t.Closing():
			return
		}
	}
}

// askForTerms asks the peers for the terms in which this node's members may rejoin their groups.
func (t *Tracker) askForTerms(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, regainWait)
	defer cancel()
	// The reports reveal cluster members that are missing from this node's restored state.
	t.Peers.Gather(ctx)
	var groups []func(term uint64, needed bool) // SetRejoinTerm of each group in req
	req := []byte{call.Loss}
	askFor := func(id uint64, mayHear func(uint64, bool)) {
		if loss := t.LossOf(id); loss != 0 {
			groups = append(groups, mayHear)
			req = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(req, id), loss)
		}
	}
	for _, g := range t.Replicas.List() {
		askFor(g.ID, g.SetRejoinTerm)
	}
	if t.Witness {
		for _, id := range t.WitnessGroups() {
			askFor(id, func(term uint64, needed bool) { t.WitnessMayRejoin(id, term, needed) })
		}
	}
	var asking sync.WaitGroup
	for _, id := range t.Peers.IDs() {
		if len(groups) == 0 || !t.Net.Connected(id) {
			continue
		}
		asking.Go(func() {
			answer, err := t.Net.Call(ctx, id, req)
			if err != nil || len(answer) != 9*len(groups) {
				return // Run retries
			}
			for i, mayHear := range groups {
				mayHear(binary.LittleEndian.Uint64(answer[9*i:]), answer[9*i+8] != 0)
			}
		})
	}
	asking.Wait()
}

// AnswerLoss handles call.Loss. For each group in which the caller has lost state, it returns the
// term from which the caller's member may rejoin.
func (t *Tracker) AnswerLoss(ctx context.Context, from uint64, req, reply []byte) ([]byte, error) {
	const each = 16
	req = req[1:]
	if len(req)%each != 0 {
		return nil, errors.New("call has the wrong length")
	}
	answers := make([][9]byte, len(req)/each)
	var asking sync.WaitGroup
	for i := range answers {
		g := t.Replicas.Get(binary.LittleEndian.Uint64(req[each*i:]))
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
func (t *Tracker) noteRegained(ctx context.Context) error {
	t.mu.Lock()
	back := t.rejoinedGroups
	t.rejoinedGroups = nil
	t.mu.Unlock()
	if len(back) > 0 {
		err := t.store.change(func(l *incarnationFile) {
			for _, id := range back {
				delete(l.Lost, id)
				if l.Lost[allGroups] != 0 {
					l.Regained = append(l.Regained, id)
				}
			}
		})
		if err != nil {
			t.mu.Lock()
			t.rejoinedGroups = append(t.rejoinedGroups, back...)
			t.mu.Unlock()
			return err
		}
	}
	loss := read(&t.store, func(l *incarnationFile) uint64 { return l.Lost[allGroups] })
	if loss == 0 || t.LossOf(cluster.Group) != 0 {
		return nil
	}
	// Catch up first, because the cluster state from before the loss may be stale. The wait is
	// bounded: if another restore is detected meanwhile, Run must ask for terms again.
	ctx, cancel := context.WithTimeout(ctx, regainWait)
	defer cancel()
	if err := t.Cluster.CatchUp(ctx); err != nil {
		return err
	}
	all := true
	for _, v := range t.Cluster.State().Volumes {
		if !slices.Contains(v.Replicas, t.Self) && !slices.Contains(v.Leaving, t.Self) || t.LossOf(uint64(v.ID)) == 0 {
			continue
		}
		all = false
		if g := t.Replicas.Get(uint64(v.ID)); g != nil && len(v.Replicas) == 1 && len(v.Leaving) == 0 {
			g.CountAlone()
		}
	}
	if !all {
		return nil
	}
	err := t.store.change(func(l *incarnationFile) {
		if all = l.Lost[allGroups] == loss; all {
			l.Lost, l.Regained = nil, nil
		}
	})
	if err != nil || !all {
		return err
	}
	t.Log.Info("this node has recovered all data that it had acknowledged, and votes again", "event", "node-regained")
	return nil
}

// HasLoss reports whether any of this node's members has lost state, and has not rejoined yet.
func (t *Tracker) HasLoss() bool {
	return read(&t.store, func(l *incarnationFile) bool { return len(l.Lost) > 0 })
}

// ClearLosses clears any recorded state loss for groups that are recovered by force, so that their local members count
// towards a quorum. They may have lost acknowledged state, but no member with better state is left.
func (t *Tracker) ClearLosses(groups []uint64) error {
	if read(&t.store, func(l *incarnationFile) bool { return len(l.Lost) == 0 }) {
		return nil
	}
	return t.store.change(func(l *incarnationFile) {
		for _, id := range groups {
			delete(l.Lost, id)
			if l.Lost[allGroups] != 0 && !slices.Contains(l.Regained, id) {
				l.Regained = append(l.Regained, id)
			}
		}
	})
}
