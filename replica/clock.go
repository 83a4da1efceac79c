package replica

import (
	"time"

	"golang.org/x/sys/unix"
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
