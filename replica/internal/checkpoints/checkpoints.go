// Package checkpoints decides when each group takes a checkpoint, and how much of the log is retained.
//
// It must never drop entries of a group that is out of service. Floor 3.
package checkpoints

import (
	"context"
	"slices"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/diskspace"
	"trinas/replica/internal/env"
	"trinas/replica/internal/local"
	"trinas/replica/internal/pool"
	"trinas/replica/volume"
	"trinas/replica/wal"
)

// Config holds what the schedule needs from the node.
type Config struct {
	*env.Env
	Replicas *local.Table
	Pools    *pool.Set
	WAL      *wal.Log
	Space    *diskspace.Monitor
	Opened   *volume.OpenObjectLimit

	Interval      time.Duration // between two checkpoints of a volume
	LogBytes      int64         // the most log that is retained
	LogIndexBytes int64         // the most memory for its index
	SegmentBytes  int64
	ReserveBytes  uint64
}

// scheduler belongs to the goroutine of one pool, so that each disk takes one checkpoint at a time.
type scheduler struct {
	Config
	pool      *pool.Pool
	last      map[uint64]time.Time     // of each group's last checkpoint
	restUntil map[uint64]time.Duration // the earliest time for its next one on a full disk
}

// Start takes checkpoints and compacts the log until the node closes. Each pool has a goroutine
// for that, because a checkpoint may take many seconds.
func Start(c Config) {
	c.Pools.Go(func(ctx context.Context, p *pool.Pool) {
		s := &scheduler{Config: c, pool: p, last: map[uint64]time.Time{}, restUntil: map[uint64]time.Duration{}}
		env.Repeat(ctx, env.MaintainEvery, func(ctx context.Context) {
			s.checkpoint(ctx)
			s.compactLog(ctx)
		})
	})
}

// checkpoint writes a checkpoint for every group whose checkpoint is due. The cluster state is
// small and seldom changes, so it is written without delay. Inspect therefore finds the current
// members.
func (s *scheduler) checkpoint(ctx context.Context) {
	for g := range s.Replicas.In(s.pool) {
		if at, ok := s.last[g.ID]; !ok {
			s.last[g.ID] = time.Now()
		} else if g.ID == cluster.Group || time.Since(at) >= s.Interval || g.ReplayedMuch() {
			s.last[g.ID] = time.Now()
			g.Checkpoint(ctx)
		} else if s.withholdsSpace(g) && !s.rests(g) {
			s.checkpointForSpace(ctx, g)
		} else {
			g.Flush(ctx)
		}
		if g.Volume != nil && s.Opened.Crowded() {
			g.Volume.CloseClean()
		}
	}
}

// withholdsSpace reports whether a volume's next checkpoint frees more than the pool has left. Writes would
// otherwise wait for it, because that space counts as free, and so nothing is deleted.
func (s *scheduler) withholdsSpace(g *local.Replica) bool {
	return g.Volume != nil && g.Volume.RetainedBytes() > s.Space.Of(s.pool).AboveReserve()
}

// idleLogBytes is how much log is retained while no replica is known to need it. A new primary can
// then still serve a replica that was slightly behind.
const idleLogBytes = 1 << 30

// compactLog keeps the log within its limits. It drops only the oldest entries, so that the log
// always reaches back equally far:
//
//	all members of a group are up to date   idleLogBytes, but at most half of the limit
//	a member is behind or disconnected      half of the limit
//	a member is resyncing from this node    the whole limit
//
// A group whose checkpoint is too old writes a new one first. On a full disk the log retains as
// little as possible, so that it continues within the space that it already has.
func (s *scheduler) compactLog(ctx context.Context) {
	size, limit := s.WAL.Bytes(), s.LogBytes
	if index := s.WAL.IndexBytes(); index > 0 { // small entries reach the index's limit first
		limit = min(limit, int64(float64(size)*float64(s.LogIndexBytes)/float64(index)))
	}
	full := s.Space.LogIsFull()
	tight := full || s.Space.LogIsTight() && size > 2*s.SegmentBytes
	if !tight && size <= min(idleLogBytes, limit/2) {
		return
	}
	// Groups that are out of service are not listed. Package local parks their entries.
	for g := range s.Replicas.In(s.pool) {
		blocksSpace := tight && slices.Contains(s.WAL.Oldest(), g.ID)
		if !compact(g, limit, full, blocksSpace) && !s.rests(g) {
			s.checkpointForSpace(ctx, g)
		}
	}
}

// groupLog is one group's part of the log. group.Group explains the methods.
type groupLog interface {
	LastOutside(bytes int64) uint64
	IsResyncSource() bool
	MayBeNeeded(index uint64) bool
	Compact() bool
	CompactTo(index uint64) bool
}

// compact applies the rules of compactLog to one group. blocksSpace means that the log is short of
// space, and that the group has entries in its oldest segment. It returns false if the group needs a
// checkpoint first.
func compact(g groupLog, limit int64, full, blocksSpace bool) bool {
	index := g.LastOutside(min(idleLogBytes, limit/2))
	switch {
	case index == 0 && !blocksSpace:
	case !full && g.IsResyncSource():
		index = g.LastOutside(limit)
	case blocksSpace:
		return g.Compact()
	case g.MayBeNeeded(index):
		index = g.LastOutside(limit / 2)
	}
	return index == 0 || g.CompactTo(index)
}

// checkpointForSpace takes a checkpoint so that the log can be compacted, or the source of a merge freed.
func (s *scheduler) checkpointForSpace(ctx context.Context, g *local.Replica) {
	began := s.Clock()
	s.last[g.ID] = time.Now()
	g.Checkpoint(ctx)
	now := s.Clock()
	s.restUntil[g.ID] = now + max(fullCheckpoints, fullCheckpointShare*(now-began))
}

// rests reports whether the disk is full, and the group's last checkpointForSpace too recent for another.
func (s *scheduler) rests(g *local.Replica) bool {
	return s.Space.Of(s.pool).FreeBytes() < s.ReserveBytes && s.Clock() < s.restUntil[g.ID]
}

// On a full disk, checkpointForSpace pauses after a checkpoint, which may have failed for lack of space.
// The pause is fullCheckpointShare times the duration of the checkpoint, and at least
// fullCheckpoints. That minimum is only a second, because writes may be waiting for the next
// checkpoint.
const (
	fullCheckpoints     = time.Second
	fullCheckpointShare = 4
)
