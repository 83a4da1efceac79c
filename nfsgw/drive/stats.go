package drive

import (
	"sync/atomic"
	"time"

	"trinas/replica/latency"
)

// Stats is what a server has counted since it was started.
type Stats struct {
	Reads, Writes, Zeros    latency.Counts // Zeros: discards, too
	ReadBytes, WrittenBytes uint64
	Connections             int   // now
	WriteCaches             int   // now: one for each open disk that has asked for one
	WriteCacheBytes         int64 // their memory
}

// kind is a type of request that has its own counters.
type kind int

const (
	reads kind = iota
	writes
	zeroing
)

type counters struct {
	took  [3]latency.Histogram // by kind
	bytes [3]atomic.Uint64
}

// Stats returns what the server has counted.
func (s *Server) Stats() Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.removeUnownedCaches()
	c := &s.counters
	return Stats{Reads: c.took[reads].Counts(), Writes: c.took[writes].Counts(), Zeros: c.took[zeroing].Counts(),
		ReadBytes: c.bytes[reads].Load(), WrittenBytes: c.bytes[writes].Load(), Connections: len(s.conns),
		WriteCaches: len(s.caches), WriteCacheBytes: s.cacheBudget.UsedBytes()}
}

// count notes a request that was carried out.
func (d *disk) count(k kind, bytes int64, began time.Time) {
	took := time.Since(began)
	d.server.counters.took[k].Observe(took)
	d.server.counters.bytes[k].Add(uint64(bytes))
	if k != zeroing && d.server.opt.Count != nil {
		d.server.opt.Count(d.vol, d.file, k == writes, int(bytes), took)
	}
}
