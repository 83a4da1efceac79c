// Package sizing derives the values of the configuration keys that are "auto" from the machine: its
// memory, its file systems and its network card.
//
// It must never change anything, and never fail: a property that cannot be read gives the value
// for a small machine.
//
// Floor 2.
package sizing

import (
	"trinas/agent/config"
	"trinas/replica/disk"
)

// Machine holds the properties that limits are derived from. Zero means unknown, or no limit.
type Machine struct {
	Memory      config.Size // without swap
	GroupMemory config.Size // the lowest limit of the agent's control group and its ancestors
	Data, Log   disk.Space  // the file systems of the data directory and of the log
	LinkSpeed   config.Size // bytes per second of the slowest card that leads to another data node
}

// RebootLog is the log.limit at which a node catches up from the log after five minutes of 5,000
// writes of 4 KiB per second. They take 6.2 GiB, and half of the limit is kept for an absent node.
const RebootLog = 14 * config.GiB

// The rule for log.limit.
const (
	logShare     = 25 // of the file system; 500 GB then give more than RebootLog
	smallLog     = 2 * config.GiB
	largestLog   = 64 * config.GiB
	logPerMemory = 8 // keeps the index below a twentieth of the memory

	// logSlack is the space that a log device needs beyond the limit, for spare segments and the
	// reserve.
	logSlack = 512 * config.MiB

	indexEntryBytes = 24 // the memory for one entry in the log's index
)

// The rules for resync.rate and verify.rate, in bytes per second.
const (
	linkShare     = 3 // guests' writes need the rest of the link
	slowestResync = 256 * config.MiB
	fastestResync = config.GiB // the source's disk also serves guests
	slowestVerify = 32 * config.MiB
)

// Limits returns the values in effect for a validated configuration.
func (m Machine) Limits(c config.Config) config.Limits {
	log := autoOr(c.Log.Limit, m.LogLimit(c.Log.Segment))
	tables := c.Memory.Tables
	if tables <= 0 {
		tables = m.usableMemory() / 2
	}
	return config.Limits{
		LogBytes: log,
		// An entry for a 4 KiB write is larger than a block, so the index is not the tighter bound.
		LogIndexBytes:        max(log/disk.BlockBytes*indexEntryBytes, c.Memory.Share(8, 64*config.MiB)),
		TableBytes:           int64(tables),
		ResyncBytesPerSecond: autoOr(c.Resync.Rate, m.resyncRate()),
	}
}

// BaseVerifyRate returns verify.rate, or for "auto" the rate that applies while there is little
// data. Only the node knows its data, so it raises that rate itself.
func BaseVerifyRate(v config.Verify) int64 { return autoOr(v.Rate, slowestVerify) }

func autoOr(configured, derived config.Size) int64 {
	if configured == config.Auto {
		return int64(derived)
	}
	return int64(configured)
}

// LogLimit returns the value of log.limit = "auto" for the given log.segment.
//
// A separate file system for the log is not simply filled, because it may be a ZFS dataset or a
// btrfs subvolume that shares its space with the data.
func (m Machine) LogLimit(segment config.Size) config.Size {
	limit := min(config.Size(max(m.Data.TotalBytes, m.Log.TotalBytes))/logShare, largestLog)
	if memory := m.usableMemory(); memory > 0 {
		limit = min(limit, logPerMemory*memory)
	}
	limit = max(limit, smallLog)
	switch total := config.Size(m.Log.TotalBytes); {
	case total == 0:
	case m.Log.Device == m.Data.Device:
		limit = min(limit, total/2)
	default:
		limit = min(limit, total-logSlack, max(total/4*3, smallLog))
	}
	unit := config.MiB
	if limit > smallLog {
		unit = config.GiB
	}
	return max(limit/unit*unit, 256*config.MiB, 4*segment) // the least that Validate accepts
}

func (m Machine) resyncRate() config.Size {
	return max(slowestResync, min(m.LinkSpeed/linkShare/config.MiB*config.MiB, fastestResync))
}

// usableMemory returns the memory that the agent can get, or 0 if that is unknown.
func (m Machine) usableMemory() config.Size { return lower(m.Memory, m.GroupMemory) }

// lower returns the lower of two values, where 0 stands for no value.
func lower(a, b config.Size) config.Size {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}

// LogReservation returns the space to reserve for the log on ZFS. A derived limit would follow the pool's free
// space, and the log shrinks when that is low, so a fixed amount is enough for it.
func LogReservation(c config.Log) uint64 {
	if c.Limit == config.Auto {
		return 2 << 30
	}
	return uint64(c.Limit)
}
