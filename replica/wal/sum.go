package wal

import (
	"hash/crc32"

	"go.etcd.io/raft/v3/raftpb"
)

// maxSumDistance bounds how far Sum looks for an entry with data.
const maxSumDistance = 64

// Sum returns the newest durable entry with data at or below i, and the checksum of its data; 0 when there is none near it.
func (g *Group) Sum(i uint64) (index uint64, crc uint32) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for range maxSumDistance {
		if i <= g.base || i < g.first || i > g.last() {
			return 0, 0
		}
		if r := g.refs[i-g.first]; r.size() > 0 {
			return i, r.crc
		}
		i--
	}
	return 0, 0
}

// Differs reports whether the log durably holds another entry than e at its index.
func (g *Group) Differs(e *raftpb.Entry) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	i := e.GetIndex()
	if i <= g.base || i < g.first || i > g.last() {
		return false
	}
	r := g.refs[i-g.first]
	return r.term != e.GetTerm() || r.size() != len(e.GetData()) || r.crc != crc32.Checksum(e.GetData(), castagnoli)
}
