package wal

import "go.etcd.io/raft/v3/raftpb"

// This file keeps the exported names of earlier releases.

// Deprecated: Use WriteInline.
func (l *Log) Lend() { l.WriteInline() }

// Deprecated: Use IndirectEntry.
type Brief = IndirectEntry

// Deprecated: Use IndirectEntries.
func (g *Group) Briefs(after uint64) (indirectEntries []*raftpb.Entry, err error) {
	return g.IndirectEntries(after)
}

// Deprecated: Use AwaitQueue.
func (l *Log) AwaitRoom() { l.AwaitQueue() }

// Deprecated: Use LacksSpace.
func (l *Log) LacksRoom() bool { return l.LacksSpace() }

// Deprecated: No append waits in another queue any more, so Expect counts nothing.
func (l *Log) Expect([]*raftpb.Entry) (arrived func()) { return func() {} }
