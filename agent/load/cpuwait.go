package load

import (
	"fmt"
	"os"
	"time"
)

// OwnCPUTimes returns how long the threads of this process have run, and how long they have waited for a CPU
// (Linux, Documentation/scheduler/sched-stats.rst). A thread that has ended no longer counts. Both are 0 if the
// kernel keeps no such statistics.
func OwnCPUTimes() (ran, waited time.Duration) {
	const dir = "/proc/self/task/"
	threads, _ := os.ReadDir(dir)
	for _, thread := range threads {
		var r, w time.Duration
		line, _ := os.ReadFile(dir + thread.Name() + "/schedstat")
		if _, err := fmt.Sscan(string(line), &r, &w); err == nil {
			ran, waited = ran+r, waited+w
		}
	}
	return ran, waited
}
