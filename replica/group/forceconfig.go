package group

import (
	"fmt"
	"maps"
	"slices"

	"go.etcd.io/raft/v3/confchange"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"

	"trinas/replica/wal"
)

// A member whose others are lost for good goes on without them by what its own log says: before Raft is started it gets entries
// behind the last one that take the lost members out of the configuration, and all that it holds counts as committed. That is one write of the
// log, so a crash leaves either all of it or nothing; done again, it changes nothing.

// forcedTerms is how far the term of such entries is ahead: should the lost members live and go on, no entry of theirs has the
// same index and term as one made here.
const forcedTerms = 1 << 20

// forceConfig takes members out of the configuration, and makes this one a voter. It reports whether there was something to do.
// Open only.
func (g *Group) forceConfig(out func(id uint64) bool) (changed bool, err error) {
	index, term := g.sm.Applied()
	last, err := g.store.LastIndex()
	if err != nil {
		return false, err
	}
	conf, err := g.lastConf(index, last)
	if err != nil {
		return false, fmt.Errorf("read who takes part in %s: %w", g.Name, err)
	}
	changes, err := conf.without(out, g.self)
	if err != nil || len(changes) == 0 {
		return false, err
	}
	term = max(term, g.store.HardState().GetTerm()) + forcedTerms
	entries := make([]*raftpb.Entry, len(changes))
	for i, c := range changes {
		kind, data, err := raftpb.MarshalConfChange(c)
		if err != nil {
			return false, err
		}
		entries[i] = &raftpb.Entry{Type: kind.Enum(), Term: proto.Uint64(term), Index: proto.Uint64(last + 1 + uint64(i)), Data: data}
	}
	durable := make(chan error, 1)
	g.wal.Append(wal.Append{Group: g.store.Group, Entries: entries, Sync: true, Done: func(err error) { durable <- err },
		HardState: &raftpb.HardState{Term: proto.Uint64(term), Vote: proto.Uint64(g.self), Commit: proto.Uint64(last + uint64(len(entries)))}})
	return true, <-durable
}

// configuration is a group's, outside of Raft.
type configuration struct{ confchange.Changer }

// lastConf is the configuration once all that the log holds is applied.
func (g *Group) lastConf(applied, last uint64) (*configuration, error) {
	cs := &raftpb.ConfState{}
	if err := proto.Unmarshal(g.sm.Conf(), cs); err != nil {
		return nil, err
	}
	c := &configuration{confchange.Changer{Tracker: tracker.MakeProgressTracker(1, 0), LastIndex: last}}
	if len(cs.GetVoters()) > 0 {
		if err := c.become(confchange.Restore(c.Changer, cs)); err != nil {
			return nil, err
		}
	}
	const step = 4096 // entries looked at at once: only their types
	for from := applied + 1; from <= last; from += step {
		outlines, err := g.store.Outlines(from, min(from+step, last+1), 1<<62)
		if err != nil {
			return nil, err
		}
		for _, o := range outlines {
			if o.GetType() == raftpb.EntryNormal {
				continue
			}
			es, err := g.store.Group.Entries(o.GetIndex(), o.GetIndex()+1, 0)
			if err != nil {
				return nil, err
			}
			change, err := decodeChange(es[0])
			if err == nil {
				err = c.apply(change.AsV2())
			}
			if err != nil {
				return nil, err
			}
		}
	}
	return c, nil
}

func (c *configuration) become(conf tracker.Config, progress tracker.ProgressMap, err error) error {
	if err == nil {
		c.Tracker.Config, c.Tracker.Progress = conf, progress
	}
	return err
}

// apply does what Raft does with a change.
func (c *configuration) apply(change *raftpb.ConfChangeV2) error {
	if change.LeaveJoint() {
		return c.become(c.LeaveJoint())
	}
	if auto, joint := change.EnterJoint(); joint {
		return c.become(c.EnterJoint(auto, change.Changes...))
	}
	return c.become(c.Simple(change.Changes...))
}

// without gives the changes after which self is a voter and those who are out take no part. One member each: no majority of the
// former members is needed for any.
func (c *configuration) without(out func(id uint64) bool, self uint64) (changes []raftpb.ConfChangeI, err error) {
	lost := slices.DeleteFunc(slices.Sorted(maps.Keys(c.Tracker.Progress)), func(id uint64) bool { return !out(id) })
	if len(lost) == 0 {
		return nil, nil
	}
	add := func(change raftpb.ConfChangeI) {
		if err == nil {
			changes, err = append(changes, change), c.apply(change.AsV2())
		}
	}
	if len(c.Tracker.Voters[1]) > 0 {
		add(&raftpb.ConfChangeV2{})
	}
	if _, votes := c.Tracker.Voters[0][self]; !votes {
		add(&raftpb.ConfChange{Type: raftpb.ConfChangeAddNode.Enum(), NodeId: proto.Uint64(self)})
	}
	for _, id := range lost {
		if _, there := c.Tracker.Progress[id]; there { // some go with the end of a joint configuration
			add(&raftpb.ConfChange{Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: proto.Uint64(id)})
		}
	}
	return changes, err
}
