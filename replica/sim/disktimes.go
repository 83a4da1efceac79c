package sim

import (
	"slices"
	"strings"
	"time"

	"trinas/replica/disk"
)

// The times of a hard disk.
const (
	seekTime   = 8 * time.Millisecond
	spinUpTime = 10 * time.Second
	// A disk for a NAS reports a bad sector after nasRecovery, and one for a desktop after desktopRecovery.
	nasRecovery     = 7 * time.Second
	desktopRecovery = 30 * time.Second
)

// diskTimes makes a disk serve one request at a time, so that a slow one holds up all others. Every read reaches
// the disk, and a write only when it is synced. The zero value takes no time. trouble.mu guards it.
type diskTimes struct {
	perRequest time.Duration
	asleep     bool          // the next request takes spinUpTime
	recovery   time.Duration // of a read that meets a bad sector of sectorsOf
	sectorsOf  *disk.Mem

	idleAt time.Time
}

// submit returns when an operation ends.
func (d *diskTimes) submit(op, name string, off, n int64) time.Time {
	if op != "read" && op != "writesync" && op != "syncdir" && (op != "sync" || n > 0) {
		return time.Time{}
	}
	took := d.perRequest
	if d.asleep {
		took, d.asleep = spinUpTime, false
	}
	if op == "read" && d.recovery > 0 && slices.ContainsFunc(d.sectorsOf.Unreadable(), func(s disk.Sector) bool {
		return strings.HasSuffix(s.Path, name) && off < s.Offset+disk.BlockBytes && s.Offset < off+n
	}) {
		took = d.recovery
	}
	if now := time.Now(); d.idleAt.Before(now) {
		d.idleAt = now
	}
	d.idleAt = d.idleAt.Add(took)
	return d.idleAt
}

// reportErrorsAfter makes a disk take that long for each read of a bad sector.
func (t *trouble) reportErrorsAfter(d *disk.Mem, recovery time.Duration) {
	t.set(func(t *trouble) { t.times.recovery, t.times.sectorsOf = recovery, d })
}
