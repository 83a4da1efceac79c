package daemon

import (
	"os"
	"strconv"
	"strings"
	"testing"
	"time"
)

// Goal: every thread has its slack, the runtime's watcher as well, which nobody else can reach.
// Method: what the kernel says of each.
func TestCoarsenTimers(t *testing.T) {
	if err := coarsenTimers(); err != nil {
		t.Fatal(err)
	}
	threads, err := os.ReadDir("/proc/self/task")
	if err != nil || len(threads) < 2 {
		t.Fatalf("%d threads: %v", len(threads), err)
	}
	slacks := map[time.Duration]int{}
	for _, thread := range threads {
		b, err := os.ReadFile(slackFile(thread.Name()))
		if err != nil {
			continue // it has ended
		}
		ns, err := strconv.ParseInt(strings.TrimSpace(string(b)), 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		slacks[time.Duration(ns)]++
	}
	if slacks[watcherSlack] != 1 || slacks[timerSlack] != len(threads)-1 {
		t.Errorf("threads by slack: %v", slacks)
	}
}
