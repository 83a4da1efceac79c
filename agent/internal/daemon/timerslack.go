package daemon

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/pprof"
	"strconv"
	"time"
)

// The timer slack is how late the kernel may end a thread's sleep (PR_SET_TIMERSLACK in prctl(2)). Go's
// runtime has a thread, sysmon, that sleeps for 20 µs at a time while any other one works. With the default
// slack of 50 µs, its wake-ups make 4 KiB writes take 10 to 60 % more CPU time. Neither it nor any of our
// timers has to be that precise.
//
// Setting another thread's slack needs CAP_SYS_NICE, with which the agent could also slow down corosync.
// So trinas.service sets timerSlack for all threads instead, and this file has no effect there.
const (
	timerSlack   = 500 * time.Microsecond
	watcherSlack = 5 * time.Millisecond
)

// slackEvery is how often to look for new threads. Each inherits its slack, often from sysmon.
const slackEvery = 10 * time.Second

// keepTimersCoarse sets the slack of all threads until ctx ends.
func keepTimersCoarse(ctx context.Context, log *slog.Logger) {
	tick := time.NewTicker(slackEvery)
	defer tick.Stop()
	made := pprof.Lookup("threadcreate") // the runtime's threads never end
	for known := 0; ; {
		if n := made.Count(); n != known {
			known = n
			if err := coarsenTimers(); err != nil {
				log.Debug("the threads keep the timer slack that the process was started with", "cause", err)
				return
			}
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// coarsenTimers uses /proc, because prctl(2) affects only the calling thread.
func coarsenTimers() error {
	threads, err := os.ReadDir("/proc/self/task")
	if err != nil {
		return fmt.Errorf("set the threads' timer slack: %w", err)
	}
	watcher := runtimeWatcher(threads)
	for _, t := range threads {
		slack := timerSlack
		if t.Name() == watcher {
			slack = watcherSlack
		}
		err := os.WriteFile(slackFile(t.Name()), []byte(strconv.FormatInt(slack.Nanoseconds(), 10)), 0)
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // it has ended
			return fmt.Errorf("set the threads' timer slack: %w", err)
		}
	}
	return nil
}

func slackFile(thread string) string { return filepath.Join("/proc", thread, "timerslack_ns") }

// runtimeWatcher returns the ID of sysmon. The runtime starts it first, so its ID follows that of the
// process. IDs wrap around below 2^22 (PID_MAX_LIMIT). A wrong guess is harmless.
func runtimeWatcher(threads []os.DirEntry) (name string) {
	least := uint32(1 << 22)
	for _, t := range threads {
		id, _ := strconv.Atoi(t.Name())
		if after := uint32(id-os.Getpid()) % (1 << 22); after > 0 && after < least {
			least, name = after, t.Name()
		}
	}
	return name
}
