package group

import (
	"errors"
	"fmt"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// Raft has no way to hear that its log cannot be read: it panics, or takes what it gets for the log. But
// one unreadable or damaged block of the log is no reason to end the agent, which serves other volumes. So
// storage panics itself, with a value of its own; whoever has the baton meets that (endUnread) and
// ends this group, before anything that Raft has made since the last round leaves it. Every other panic
// goes on.

// logReadPanic is the value that storage panics with.
type logReadPanic struct{ err error }

// ErrLostEnd: the leader counts on entries that this member had answered for, and its log ends before them. The log itself
// cannot tell a last frame that went bad from one that a crash tore.
var ErrLostEnd = errors.New("its end is lost, although the disk had said that it is durable")

// Entries is for Raft only, with the baton: an error of the disk, or damage, ends the group.
func (s *storage) Entries(lo, hi, maxSize uint64) ([]*raftpb.Entry, error) {
	read := s.Group.Entries
	if s.outlines {
		read = s.Group.Outlines
	}
	es, err := read(lo, hi, maxSize)
	if err == nil && !s.applies {
		err = s.redeem(es)
	}
	if err != nil && !errors.Is(err, raft.ErrCompacted) && !errors.Is(err, raft.ErrUnavailable) {
		panic(logReadPanic{err})
	}
	return es, err
}

// endUnread, deferred by who has the baton, ends the group when Raft could not read its log.
func (g *Group) endUnread() {
	switch p := recover().(type) {
	case nil:
	case logReadPanic:
		err := fmt.Errorf("read the log of %s: %w", g.Name, p.err)
		switch {
		case errors.Is(p.err, ErrOtherHistory):
			err = fmt.Errorf("the replica of %s: %w; keep its data (trinas rescue reads them on a stopped node) until it is clear which count. "+
				"If the others' do: trinas volume rebuild, on this node. If this node's do: stop the others, then trinas node survive here", g.Name, p.err)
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
			e.refuse() // also the one that was worked on: it has not come to its end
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

// shut ends what others wait for, and takes no more events. Baton holder only, once.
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
