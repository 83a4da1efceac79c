package group

import (
	"errors"
	"fmt"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// This file confines a log read error to the affected group.
//
// Raft cannot handle a read error from its log: it either panics or treats the result as the log's
// contents. But one unreadable or damaged log block must not terminate the agent, which also serves
// other volumes. So storage itself panics, with a logReadPanic. The owner of the Raft loop recovers
// it in recoverLogRead and stops the group before any output that Raft has produced since the last round
// is sent. All other panics propagate.
//
// That is the last resort. A committed entry that another member needs counts as compacted if it cannot
// be read, so that member gets a resync. The node then disposes of the segment (internal/filecheck).

// logReadPanic is the value that storage panics with.
type logReadPanic struct{ err error }

// ErrLostEnd means that this member's log ends before entries that it acknowledged and that the leader relies
// on. The log alone cannot detect this, because a corrupted last frame looks like one that was torn by a
// crash.
var ErrLostEnd = errors.New("its last entries are lost, although the disk had reported them as durable")

// Entries implements raft.Storage. Only Raft may call it, within the Raft loop, because a disk
// error or damaged data causes a panic that stops the group.
func (s *storage) Entries(lo, hi, maxSize uint64) ([]*raftpb.Entry, error) {
	read := s.Group.Entries
	if s.outlines {
		read = s.Group.Outlines
	}
	es, err := read(lo, hi, maxSize)
	switch {
	case s.applies:
	case err == nil:
		if err = s.redeem(es); err == errLeftBehind {
			return nil, nil // Raft asks again after the next heartbeat
		}
	case isReadFailure(err) && s.isCommitted(lo):
		return nil, raft.ErrCompacted
	}
	if isReadFailure(err) {
		panic(logReadPanic{err})
	}
	return es, err
}

// isReadFailure reports whether an error from the log means more than that it lacks the entries.
func isReadFailure(err error) bool {
	return err != nil && !errors.Is(err, raft.ErrCompacted) && !errors.Is(err, raft.ErrUnavailable)
}

// isCommitted reports whether the entry at index is known to be committed. Only then can a resync
// deliver it. Raft loop owner only.
func (g *Group) isCommitted(index uint64) bool {
	return index <= max(g.earlyApply.committed, g.applied.get())
}

// recoverLogRead recovers a logReadPanic and stops the group. The owner of the Raft loop defers it.
func (g *Group) recoverLogRead() {
	switch p := recover().(type) {
	case nil:
	case logReadPanic:
		err := fmt.Errorf("read the log of %s: %w", g.Name, p.err)
		switch {
		case errors.Is(p.err, ErrOtherHistory):
			err = fmt.Errorf("the replica of %s: %w; keep its data (trinas rescue reads them on a stopped node) until you know which data to keep. "+
				"To keep the other nodes': trinas volume rebuild, on this node. To keep this node's: stop the others, then trinas node survive here", g.Name, p.err)
		case g.Volume == nil:
		case errors.Is(err, ErrLostEnd):
			err = fmt.Errorf("%w; the others have it, and send it again; look at the disk", err)
		default:
			err = fmt.Errorf("%w; if this stays so with a good disk: trinas volume rebuild %s, on this node", err, g.Name)
		}
		g.Fail(err)
		g.shut()
		g.wakeWorkers()
		for _, e := range g.round {
			e.refuse() // includes the event in progress, which did not complete
		}
		g.round = nil
		g.mu.Lock()
		late := g.inbox
		g.inbox, g.running = nil, false
		g.mu.Unlock()
		for _, e := range late {
			e.refuse()
		}
	default:
		panic(p)
	}
}

// shut fails all pending proposals and reads, ends the view, and rejects further events. Raft loop
// owner only; call it once.
func (g *Group) shut() {
	g.mu.Lock()
	g.closed = true
	g.mu.Unlock()
	old := g.view.Swap(newView(0, 0))
	for _, p := range g.batch {
		p.fail(ErrNotPrimary)
	}
	g.batch = nil
	g.failAccepted()
	g.proposed.abandon()
	g.reads.abandon()
	clear(g.outbox)
	old.end()
	g.view.Load().end()
	g.end()
}
