package nfsgw

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/willscott/go-nfs"

	"trinas/nfsgw/internal/inflight"
	"trinas/replica/latency"
	"trinas/replica/volume"
)

// procedures is how many procedures NFSv3 has, NULL included (RFC 1813 §3.3).
const procedures = int(nfs.NFSProcedureCommit) + 1

// Stats is what a gateway has counted since it was started.
type Stats struct {
	Procedures   []ProcedureStats // but for NULL, which costs nothing
	ReadBytes    uint64           // that READs have returned
	WrittenBytes uint64           // that WRITEs have written
	Connections  int              // of clients, now
}

// ProcedureStats is one procedure's.
type ProcedureStats struct {
	Name    string // in capitals
	Latency latency.Counts
}

// FileStats is what was read and written of one file since the last TakeFiles.
type FileStats struct {
	Volume                  volume.ID
	File                    volume.FileID // 0: files beyond maxFiles, together
	Reads, Writes           latency.Counts
	ReadBytes, WrittenBytes uint64
}

// maxFiles bounds the files that are counted separately. Each takes 1.7 KiB.
const maxFiles = 2048

// counters are a gateway's.
type counters struct {
	procedures  [procedures]latency.Histogram
	read, wrote atomic.Uint64
	files       fileTable
}

// fileTable counts the I/O of the files in use, up to maxFiles. Further files share one set of
// counters. A file leaves the table once it was idle from one take to the next, so nothing is
// allocated while the same files are in use. Counting is deferred together with the freeing of the
// call (call.end), because one more stack frame on the path of a request was measurable.
type fileTable struct {
	by   sync.Map // fileKey to *fileCounters; a lookup takes no lock
	size atomic.Int32
	rest fileCounters
}

type fileKey struct {
	volume volume.ID
	file   volume.FileID
}

type fileCounters struct {
	reads, writes latency.Histogram
	read, wrote   atomic.Uint64
}

// of returns a file's counters. Only a file's first operation allocates.
func (t *fileTable) of(key fileKey) *fileCounters {
	if f, known := t.by.Load(key); known {
		return f.(*fileCounters)
	}
	if t.size.Load() >= maxFiles {
		return &t.rest
	}
	f, known := t.by.LoadOrStore(key, &fileCounters{})
	if !known {
		t.size.Add(1)
	}
	return f.(*fileCounters)
}

// take empties the counters. One that a request has got hold of just before it left the table counts for nobody.
func (t *fileTable) take() []FileStats {
	var out []FileStats
	take := func(key fileKey, f *fileCounters) (busy bool) {
		x := FileStats{Volume: key.volume, File: key.file, Reads: f.reads.Take(), Writes: f.writes.Take(),
			ReadBytes: f.read.Swap(0), WrittenBytes: f.wrote.Swap(0)}
		if x.Reads.Total()+x.Writes.Total() == 0 {
			return false
		}
		out = append(out, x)
		return true
	}
	t.by.Range(func(key, f any) bool {
		if !take(key.(fileKey), f.(*fileCounters)) {
			t.by.Delete(key)
			t.size.Add(-1)
		}
		return true
	})
	take(fileKey{}, &t.rest)
	slices.SortFunc(out, func(a, b FileStats) int {
		return cmp.Or(cmp.Compare(a.Volume, b.Volume), cmp.Compare(a.File, b.File))
	})
	return out
}

// count notes a call that has ended. What went wrong tells nothing of a file.
func (s *counters) count(c *call, took time.Duration) {
	proc := nfs.NFSProcedure(c.in.Proc)
	if int(proc) >= procedures {
		return
	}
	s.procedures[proc].Observe(took)
	if !c.ok {
		return
	}
	switch proc {
	case nfs.NFSProcedureRead:
		n := uint64(len(c.res.Data))
		s.read.Add(n)
		f := s.files.of(fileKey{c.vol, c.op.File})
		f.reads.Observe(took)
		f.read.Add(n)
	case nfs.NFSProcedureWrite:
		n := uint64(c.res.Count)
		s.wrote.Add(n)
		f := s.files.of(fileKey{c.vol, c.op.File})
		f.writes.Observe(took)
		f.wrote.Add(n)
	}
}

// Stats returns what the gateway has counted.
func (s *Server) Stats() Stats {
	out := Stats{ReadBytes: s.counters.read.Load(), WrittenBytes: s.counters.wrote.Load(), Connections: s.rpc.Connections()}
	for i := range s.counters.procedures {
		if proc := nfs.NFSProcedure(i); proc != nfs.NFSProcedureNull {
			out.Procedures = append(out.Procedures, ProcedureStats{Name: strings.ToUpper(proc.String()), Latency: s.counters.procedures[i].Counts()})
		}
	}
	return out
}

// CountFile counts what was read or written of a file other than by NFS.
func (s *Server) CountFile(vol volume.ID, file volume.FileID, write bool, bytes int, took time.Duration) {
	f := s.counters.files.of(fileKey{vol, file})
	if write {
		f.writes.Observe(took)
		f.wrote.Add(uint64(bytes))
	} else {
		f.reads.Observe(took)
		f.read.Add(uint64(bytes))
	}
}

// TakeFiles returns what was read and written, by files, since the last call. For one caller.
func (s *Server) TakeFiles() []FileStats { return s.counters.files.take() }

// FileWait describes the unanswered requests for one file. A request that names a file in a
// directory is recorded under the directory.
type FileWait = inflight.Wait

// Waits returns the files with NFS requests that have been unanswered for at least minAge.
func (s *Server) Waits(minAge time.Duration) []FileWait { return s.inflight.Waits(time.Now(), minAge) }
