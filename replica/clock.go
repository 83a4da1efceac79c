package replica

import (
	"time"

	"golang.org/x/sys/unix"

	"trinas/replica/internal/expiry"
	"trinas/replica/volume"
)

// bootClock reads CLOCK_BOOTTIME. Unlike Go's monotonic clock, it keeps running while the machine
// is suspended, so leases expire during a suspend.
func bootClock() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		panic("clock_gettime(CLOCK_BOOTTIME): " + err.Error()) // supported since Linux 2.6.39
	}
	return time.Duration(ts.Nano())
}

// WallClock returns the time of day, by which this node stamps files and snapshots.
func (n *Node) WallClock() time.Time { return n.opt.WallClock().Round(0) }

// ClockIsSteady reports whether WallClock has not jumped within the last 15 minutes, and is within a
// minute of the other nodes' clocks.
func (n *Node) ClockIsSteady() bool { return n.peers.ClockIsSteady() }

// SnapshotAge returns for how long this node has had a snapshot while its volume was in service. No
// change of the wall clock affects that. The trash, undo points and manual points count from their
// creation, and other snapshots from the first call. known is false if this node has no replica of the volume.
func (n *Node) SnapshotAge(id volume.ID, name string) (age time.Duration, known bool) {
	return n.expiry.Age(id, name)
}

// UndoSuffix ends the name of an undo point.
const UndoSuffix = expiry.UndoSuffix

// ManualSuffix ends the name of a point that an admin has asked for.
const ManualSuffix = expiry.ManualSuffix
