package replica

import (
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"trinas/replica/latency"
	"trinas/replica/volume"
)

// Stats is what a node has counted of its own work since it was started, and what its replicas are
// now. For those who watch (Prometheus, trinas load).
type Stats struct {
	LogWrites       latency.Counts // each write of the log with its sync
	LogBytesWritten uint64
	FreeBytes       uint64 // that the data directory can still take
	CertificateEnds time.Time
	Volumes         []VolumeStats // with a replica on this node that is in service, by id
	Failed          []string      // volumes whose replica here is out of service
}

// VolumeStats is one replica. What is counted starts at 0 when the replica is opened.
type VolumeStats struct {
	Name       string
	Primary    bool // this node is
	HasPrimary bool // that this node knows of
	Files      int
	UsedBytes  uint64
	DirtyBytes int64 // of files, that the disk was not yet told to write

	Commits        latency.Counts // as primary: from an operation's arrival until a majority had synced it and it was applied
	Reads          uint64         // as primary
	NearReads      uint64         // as secondary, from the own disk
	LeaseMisses    uint64         // reads that the lease did not cover, and that had to ask the secondaries
	Primaries      uint64         // changes of the primary
	Resyncs        uint64         // that have ended
	ResyncBytes    uint64         // fetched by them
	DepositedBytes uint64         // of large writes that went to the disk once
}

// counters are the node's own.
type counters struct {
	writes   latency.Histogram
	logBytes atomic.Uint64
}

func (c *counters) synced(took time.Duration, bytes int) {
	c.writes.Observe(took)
	c.logBytes.Add(uint64(bytes))
}

// FileNames names files of a volume for people: the volume, and the paths from its root of those files that this
// node's replica knows; nil: it has none.
func (n *Node) FileNames(vol volume.ID, files ...volume.FileID) (volumeName string, paths map[volume.FileID]string) {
	if g := n.group(uint64(vol)); g != nil && g.Volume != nil {
		paths = g.Volume.Paths(files...)
	}
	return n.volumeName(vol), paths
}

// UnknownName is what a file is called whose path is not known.
func UnknownName(file volume.FileID) string { return fmt.Sprintf("file %d", file) }

// Figures gives what was counted. It never waits for disk or network.
func (n *Node) Figures() Stats {
	out := Stats{LogWrites: n.counters.writes.Counts(), LogBytesWritten: n.counters.logBytes.Load(),
		FreeBytes: n.freeBytes(), CertificateEnds: certificateEnds(n.own.Load().Cert)}
	for _, g := range n.groupList() {
		if g.Volume == nil {
			continue
		}
		stat, leader, count := g.Volume.Stat(), g.Leader(), g.Counts()
		out.Volumes = append(out.Volumes, VolumeStats{
			Name: g.Name, Primary: leader == n.id, HasPrimary: leader != 0,
			Files: stat.Files, UsedBytes: stat.UsedBytes, DirtyBytes: stat.DirtyBytes,
			Commits: count.Commits, Reads: count.Reads, NearReads: count.NearReads, LeaseMisses: count.LeaseMisses,
			Primaries: count.Primaries, Resyncs: count.Resyncs, ResyncBytes: count.ResyncBytes, DepositedBytes: count.DepositedBytes,
		})
	}
	n.mu.RLock()
	broken := slices.Sorted(maps.Keys(n.broken))
	n.mu.RUnlock()
	for _, id := range broken {
		out.Failed = append(out.Failed, n.volumeName(id))
	}
	return out
}
