package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"time"

	"trinas/replica/cluster"
)

// This file is how a node finds out that it has forgotten what it answered for, and has its members take part again (group/loststate.go). Nobody
// needs to do anything while a majority of the others is there.
//
//	loss | kind 1 | ( group 8 | loss 8 ) ... |  ->  ( term 8 | needed 1 ) ...   by group: what group.PeerLostState gives

const (
	regainLook = 200 * time.Millisecond // between two looks for terms in which this node's members can take part again
	regainWait = 3 * time.Second        // for a node's answer, hand-overs included
)

// onRestoreDetected is told by another node that it has met this one in a life that its directory knows nothing of.
func (n *Node) onRestoreDetected(by uint64, met incarnation) error {
	if look(&n.lives, func(l *incarnationFile) bool { return l.Lost[allGroups] != 0 }) {
		return nil // the others have not brought it up to date since
	}
	loss := randomNumber()
	for _, g := range n.groupList() {
		g.MarkStateLost(loss)
	}
	if err := n.lives.change(func(l *incarnationFile) { l.lose(met, loss) }); err != nil {
		return err
	}
	n.log.Warn("the data directory is older than what this node has answered for: it has no vote until the others have brought it up to date",
		"event", "node-set-back", "path", n.opt.Disk.Path("."), "peer", n.nameOf(by))
	n.wakeRegain()
	return nil
}

// lostEnd notes that a group's log has lost entries that this node had answered for: its member is to be opened as one that has forgotten.
func (n *Node) lostEnd(group uint64) {
	loss := randomNumber()
	if err := n.lives.change(func(l *incarnationFile) { l.Lost[group] = loss }); err != nil {
		n.logFailed(err) // it must not vote as if nothing had happened
		return
	}
	n.wakeRegain()
}

func (n *Node) wakeRegain() {
	signal(n.forgot)
}

// lossOf names what this node's member of a group has lost.
func (n *Node) lossOf(group uint64) uint64 {
	return look(&n.lives, func(l *incarnationFile) uint64 { return l.lossOf(group) })
}

// regained is told that a member takes part again.
func (n *Node) regained(group uint64) {
	n.mu.Lock()
	n.back = append(n.back, group)
	n.mu.Unlock()
}

// regainLoop looks after this node's members that have forgotten, while there are any.
func (n *Node) regainLoop() {
	ctx, cancel := n.whileOpen()
	defer cancel()
	for {
		for look(&n.lives, func(l *incarnationFile) bool { return len(l.Lost) > 0 }) {
			n.askForTerms(ctx)
			if err := n.noteRegained(ctx); err != nil {
				n.log.Debug("cannot note yet what has come back", "err", err)
			}
			select {
			case <-time.After(regainLook):
			case <-n.closing:
				return
			}
		}
		select {
		case <-n.forgot:
		case <-n.closing:
			return
		}
	}
}

// askForTerms asks the other nodes for terms in which this node's members may take part again.
func (n *Node) askForTerms(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, regainWait)
	defer cancel()
	n.gatherReports(ctx, leaderWait, leaderWait) // for members that this node knows nothing of any more
	var groups []func(term uint64, needed bool)  // each one's SetRejoinTerm
	req := []byte{callLoss}
	askFor := func(id uint64, mayHear func(uint64, bool)) {
		if loss := n.lossOf(id); loss != 0 {
			groups = append(groups, mayHear)
			req = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(req, id), loss)
		}
	}
	for _, g := range n.groupList() {
		askFor(g.ID, g.SetRejoinTerm)
	}
	if n.IsWitness() {
		for _, id := range n.seats() {
			askFor(id, func(term uint64, needed bool) { n.witness.MayHear(id, term, needed) })
		}
	}
	var asking sync.WaitGroup
	for id := range n.peers() {
		if len(groups) == 0 || !n.net.Connected(id) {
			continue
		}
		asking.Go(func() {
			answer, err := n.net.Call(ctx, id, req)
			if err != nil || len(answer) != 9*len(groups) {
				return // it is asked again
			}
			for i, mayHear := range groups {
				mayHear(binary.LittleEndian.Uint64(answer[9*i:]), answer[9*i+8] != 0)
			}
		})
	}
	asking.Wait()
}

// answerLoss tells another node from which terms on its members that have forgotten may take part.
func (n *Node) answerLoss(ctx context.Context, from uint64, req, reply []byte) ([]byte, error) {
	const each = 16
	req = req[1:]
	if len(req)%each != 0 {
		return nil, errors.New("call has the wrong length")
	}
	answers := make([][9]byte, len(req)/each)
	var asking sync.WaitGroup
	for i := range answers {
		g := n.group(binary.LittleEndian.Uint64(req[each*i:]))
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

// noteRegained keeps on the disk which members take part again, and ends the loss when all do.
func (n *Node) noteRegained(ctx context.Context) error {
	n.mu.Lock()
	back := n.back
	n.back = nil
	n.mu.Unlock()
	if len(back) > 0 {
		err := n.lives.change(func(l *incarnationFile) {
			for _, id := range back {
				delete(l.Lost, id)
				if l.Lost[allGroups] != 0 {
					l.Regained = append(l.Regained, id)
				}
			}
		})
		if err != nil {
			n.mu.Lock()
			n.back = append(n.back, back...)
			n.mu.Unlock()
			return err
		}
	}
	if n.lossOf(cluster.Group) != 0 || look(&n.lives, func(l *incarnationFile) bool { return l.Lost[allGroups] == 0 }) {
		return nil
	}
	if err := n.catchUp(ctx); err != nil { // what the cluster's state said before the loss does not count
		return err
	}
	all := true
	for _, v := range n.cluster.State().Volumes {
		if !slices.Contains(v.Replicas, n.id) && !slices.Contains(v.Leaving, n.id) || n.lossOf(uint64(v.ID)) == 0 {
			continue
		}
		all = false
		if g := n.group(uint64(v.ID)); g != nil && len(v.Replicas) == 1 && len(v.Leaving) == 0 {
			g.CountAlone()
		}
	}
	if !all {
		return nil
	}
	if err := n.lives.change(func(l *incarnationFile) { l.Lost, l.Regained = nil, nil }); err != nil {
		return err
	}
	n.log.Info("this node has all again that it had answered for, and votes", "event", "node-regained")
	return nil
}
