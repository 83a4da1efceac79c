package replica

import (
	"sync/atomic"
	"time"

	"trinas/replica/internal/images"
	"trinas/replica/latency"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// Stats holds a node's counters since its start and the current state of its replicas. It is meant
// for monitoring (Prometheus, trinas load).
type Stats struct {
	LogWrites       latency.Counts // duration of each log write, including its sync
	LogBytesWritten uint64
	FreeBytes       uint64 // free space of the data directory
	CertificateEnds time.Time
	Volumes         []VolumeStats // volumes whose local replica is in service, by ID
	Failed          []string      // volumes whose local replica is out of service

	// GuestBytes is the data that clients have written to this node's replicas, by pool. It leaves out
	// discards, resyncs, merges and the replay of the log. It is empty on a node that stores no data.
	GuestBytes map[string]uint64
}

// VolumeStats holds the statistics of one replica. Its counters start at 0 when the replica is
// opened.
type VolumeStats struct {
	Name       string
	Primary    bool // this node is the primary
	HasPrimary bool // this node knows of a primary
	Files      int
	UsedBytes  uint64
	DirtyBytes int64 // file data not yet submitted to the disk

	// Commits is the latency of operations on the primary, from their arrival until a majority had
	// synced them and they were applied.
	Commits        latency.Counts
	Reads          uint64 // reads served as primary
	NearReads      uint64 // reads served as secondary, from the local disk
	LeaseMisses    uint64 // reads not covered by the lease, which had to ask the secondaries
	Primaries      uint64 // changes of the primary
	Resyncs        uint64 // resyncs that have ended
	ResyncBytes    uint64 // bytes fetched by resyncs
	DepositedBytes uint64 // bytes of indirect writes: large writes that went to the disk once
	MergedBytes    uint64 // bytes that merges of snapshots have moved, as primary

	TableBytes      int64         // estimated memory of the volume's table
	CheckpointBytes uint64        // written by checkpoints
	CheckpointStall time.Duration // the longest time for which a checkpoint has held up writes
}

// counters holds the statistics that belong to the node and not to a volume.
type counters struct {
	writes   latency.Histogram
	logBytes atomic.Uint64
}

func (c *counters) synced(took time.Duration, bytes int) {
	c.writes.Observe(took)
	c.logBytes.Add(uint64(bytes))
}

// FileNames returns display names for files of a volume: the volume's name, and the path from its
// root for each file that the local replica knows. paths is nil if this node has no replica.
func (n *Node) FileNames(vol volume.ID, files ...volume.FileID) (volumeName string, paths map[volume.FileID]string) {
	if g := n.replicas.OfVolume(vol); g != nil {
		paths = g.Volume.Paths(files...)
	}
	return n.cluster.VolumeName(vol), paths
}

// Stats returns the node's statistics. It never waits for the disk or the network.
func (n *Node) Stats() Stats {
	out := Stats{LogWrites: n.counters.writes.Counts(), LogBytesWritten: n.counters.logBytes.Load(),
		FreeBytes: n.dataDirSpace().FreeBytes(), CertificateEnds: n.keys.CertificateEnds()}
	if n.diskless != nil {
		out.FreeBytes = 0
	}
	if n.env.RequireData() == nil {
		out.GuestBytes = map[string]uint64{}
		for _, p := range n.pools.List() {
			out.GuestBytes[p.Name] = p.GuestBytes.Load()
		}
	}
	for _, g := range n.replicas.List() {
		if g.Volume == nil {
			continue
		}
		stat, leader, count := g.Volume.Stat(), g.Leader(), g.Counts()
		written, stall := g.Volume.CheckpointStats()
		out.Volumes = append(out.Volumes, VolumeStats{
			Name: g.Name, Primary: leader == n.id, HasPrimary: leader != 0,
			Files: stat.Files, UsedBytes: stat.UsedBytes, DirtyBytes: stat.DirtyBytes,
			Commits: count.Commits, Reads: count.Reads, NearReads: count.NearReads, LeaseMisses: count.LeaseMisses,
			Primaries: count.Primaries, Resyncs: count.Resyncs, ResyncBytes: count.ResyncBytes, DepositedBytes: count.DepositedBytes,
			MergedBytes: count.MergedBytes, TableBytes: g.Volume.TableMemory(), CheckpointBytes: written, CheckpointStall: stall,
		})
	}
	for _, f := range n.failures() {
		out.Failed = append(out.Failed, n.cluster.VolumeName(f.ID))
	}
	return out
}

// TableMemory estimates the memory that the tables of this node's replicas take, in bytes.
func (n *Node) TableMemory() (bytes int64) { return n.space.TableMemory() }

// UnknownName returns the display name of a file whose path is unknown.
func UnknownName(file volume.FileID) string { return images.UnknownName(file) }

// Depth returns the number of layers that a file lies in, according to the local replica, or 0.
func (n *Node) Depth(id volume.ID, file volume.FileID) int {
	if g := n.replicas.OfVolume(id); g != nil {
		return g.Volume.Depth(file)
	}
	return 0
}

// Position is the Raft term and the applied index of a replica.
type Position struct{ Term, Applied uint64 }

// Position returns the position of this node's replica of a volume. ok is false if the node has no
// replica of it in service. It is meant for tests: neither value decreases while the node runs, and
// the term does not decrease across a restart either.
func (n *Node) Position(vol volume.ID) (p Position, ok bool) {
	g := n.replicas.OfVolume(vol)
	if g == nil {
		return p, false
	}
	return Position{Term: g.Term(), Applied: g.Applied()}, true
}

// Digest returns a checksum of the contents of this node's replica of a volume, including file
// data. has is false if the node has no replica of it in service. It is meant for tests: the
// replica applies no entries during the call.
func (n *Node) Digest(vol volume.ID) (sum [32]byte, has bool, err error) {
	g := n.replicas.OfVolume(vol)
	if g == nil {
		return sum, false, nil
	}
	sum, err = g.Volume.Digest(true)
	return sum, true, err
}

// QueuedRequests describes the requests for one file that wait on the volume's primary, before they
// enter the log.
type QueuedRequests struct {
	Volume string    `json:"volume"`
	Path   text.Name `json:"path"` // "": the node's own work, such as a merge
	// Reason is "log" (it has as much in flight as it may), "share" (so has the file), "merge",
	// "repair", "space", "discards" (the file system has yet to free earlier ones), "disk" (the
	// replicas' disks have a backlog of writes), "replica" (one has to catch up with the large writes) or
	// "snapshot" (Node.SnapshotAcross).
	Reason    string  `json:"reason"`
	Requests  int     `json:"requests"`
	OldestSec float64 `json:"oldest_sec"`
}

// Queued returns the requests that wait on this node, for the files whose oldest one has waited for
// least or longer.
func (n *Node) Queued(least time.Duration) (queued []QueuedRequests) {
	for _, g := range n.replicas.List() {
		if g.Volume == nil {
			continue
		}
		for _, q := range g.Queued() {
			if q.Oldest >= least {
				queued = append(queued, QueuedRequests{g.Name, text.Name(g.Volume.Paths(q.File)[q.File]), q.Reason, q.Requests, q.Oldest.Round(time.Millisecond).Seconds()})
			}
		}
	}
	return queued
}
