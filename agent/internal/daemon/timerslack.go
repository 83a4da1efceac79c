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

// How late the kernel may end a thread's sleep, to end several at once (PR_SET_TIMERSLACK of
// prctl(2); 50 µs by default). Go's runtime has a thread that looks after the others each 20 µs while
// any works: with the default that is a wake-up each 70 µs in every agent, a quarter of the processor
// time of small operations one after the other. What it is for (a processor's place that a system call
// holds, goroutines that run for 10 ms) can wait. The others sleep for some µs before they take work
// from one another, and none of our timers has to be better than that. With the default 4 KiB writes take 10 to 60 % more processor time.
const (
	timerSlack   = 500 * time.Microsecond
	watcherSlack = 5 * time.Millisecond
)

// slackEvery is how often new threads are looked for: one has the slack of the thread that made it, and
// that is often the runtime's watcher.
const slackEvery = 10 * time.Second

// keepTimersCoarse returns every thread its slack until ctx ends.
func keepTimersCoarse(ctx context.Context, log *slog.Logger) {
	tick := time.NewTicker(slackEvery)
	defer tick.Stop()
	made := pprof.Lookup("threadcreate") // the runtime's threads never end
	for known := 0; ; {
		if n := made.Count(); n != known {
			known = n
			if err := coarsenTimers(); err != nil {
				log.Debug("timers stay as precise as they are; that costs processor time", "cause", err)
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

// coarsenTimers sets the slack of the threads that there are. Through /proc, since prctl(2) is for the caller's own.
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

// runtimeWatcher is the runtime's sysmon: the first thread that it makes, and so the one whose number follows the
// process's; numbers begin again below 2^22 (PID_MAX_LIMIT). Another one in its place would do no harm.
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
