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

// This file implements forced reconfiguration. When the other members are permanently lost, a
// member continues without them on the basis of its own log. Before Raft starts, entries that
// remove the lost members from the configuration are appended to the log, and the whole log is
// marked as committed. This is a single log write, so it is atomic in a crash. It is also
// idempotent.

// forcedTerms is the amount by which forced entries advance the term. If the lost members are in
// fact alive and continue, none of their entries will have the same index and term as an entry
// created here.
const forcedTerms = 1 << 20

// forceConfig removes the members that out selects from the configuration, and makes this member a
// voter. It reports whether it changed anything. Only Open may call it.
func (g *Group) forceConfig(out func(id uint64) bool) (changed bool, err error) {
	index, term := g.sm.Applied()
	last, err := g.store.LastIndex()
	if err != nil {
		return false, err
	}
	conf, err := g.lastConf(index, last)
	if err != nil {
		return false, fmt.Errorf("read the members of %s: %w", g.Name, err)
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
		entries[i] = &raftpb.Entry{Type: kind.Enum(), Term: new(term), Index: new(last + 1 + uint64(i)), Data: data}
	}
	durable := make(chan error, 1)
	g.wal.Append(wal.Append{Group: g.store.Group, Entries: entries, Sync: true, Done: func(err error) { durable <- err },
		HardState: &raftpb.HardState{Term: new(term), Vote: new(g.self), Commit: new(last + uint64(len(entries)))}})
	return true, <-durable
}

// configuration is a group's Raft configuration, maintained outside a running Raft instance.
type configuration struct{ confchange.Changer }

// appliedConf returns the configuration of the state machine.
func (g *Group) appliedConf(last uint64) (*configuration, error) {
	cs := &raftpb.ConfState{}
	if err := proto.Unmarshal(g.sm.Conf(), cs); err != nil {
		return nil, err
	}
	c := &configuration{confchange.Changer{Tracker: tracker.MakeProgressTracker(1, 0), LastIndex: last}}
	if len(cs.GetVoters()) > 0 {
		return c, c.become(confchange.Restore(c.Changer, cs))
	}
	return c, nil
}

// applyConfWithoutRaft applies a configuration change that Raft has not handed out to the state
// machine. Raft learns of it later, from the entry or from a snapshot. Called by the applier.
func (g *Group) applyConfWithoutRaft(e *raftpb.Entry) error {
	change, err := decodeChange(e)
	if err != nil {
		return err
	}
	c, err := g.appliedConf(e.GetIndex())
	if err == nil {
		err = c.apply(change.AsV2())
	}
	if err != nil {
		return fmt.Errorf("apply the configuration change at %d of %s: %w", e.GetIndex(), g.Name, err)
	}
	conf, err := proto.Marshal(c.Tracker.ConfState())
	if err == nil {
		err = g.sm.ApplyConf(e.GetIndex(), e.GetTerm(), conf)
	}
	if err == nil {
		g.applied.set(e.GetIndex())
	}
	return err
}

// lastConf returns the configuration that results from applying all entries in the log.
func (g *Group) lastConf(applied, last uint64) (*configuration, error) {
	c, err := g.appliedConf(last)
	if err != nil {
		return nil, err
	}
	const step = 4096 // entries scanned at a time, without their data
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

// apply applies a configuration change in the same way as Raft.
func (c *configuration) apply(change *raftpb.ConfChangeV2) error {
	if change.LeaveJoint() {
		return c.become(c.LeaveJoint())
	}
	if auto, joint := change.EnterJoint(); joint {
		return c.become(c.EnterJoint(auto, change.Changes...))
	}
	return c.become(c.Simple(change.Changes...))
}

// without returns the configuration changes that make self a voter and remove the members that out
// selects. Each change affects one member, so none of them needs a majority of the former members.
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
		add(&raftpb.ConfChange{Type: raftpb.ConfChangeAddNode.Enum(), NodeId: new(self)})
	}
	for _, id := range lost {
		// Leaving a joint configuration may already have removed the member.
		if _, there := c.Tracker.Progress[id]; there {
			add(&raftpb.ConfChange{Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: new(id)})
		}
	}
	return changes, err
}
