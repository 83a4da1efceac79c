package wal

import (
	"hash/crc32"

	"go.etcd.io/raft/v3/raftpb"
)

// maxSumDistance is the number of entries that Sum searches for one with data.
const maxSumDistance = 64

// Sum returns the index and the data checksum of the newest durable entry at or below i that has
// data. It searches only a limited number of entries, and returns zeros if it finds none.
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

// Differs reports whether the log holds a durable entry at e's index that differs from e.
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
