package daemon

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"trinas/test/need"
)

// Goal: every thread gets its slack, including sysmon. Method: ask the kernel.
func TestCoarsenTimers(t *testing.T) {
	threads, err := os.ReadDir("/proc/self/task") // a later thread inherits the slack of any of these
	if err != nil || len(threads) < 2 {
		t.Fatalf("%d threads: %v", len(threads), err)
	}
	if err := coarsenTimers(); errors.Is(err, fs.ErrPermission) {
		need.Unavailable(t, "needs CAP_SYS_NICE")
	} else if err != nil {
		t.Fatal(err)
	}
	slacks := map[time.Duration]int{}
	for _, thread := range threads {
		b, err := os.ReadFile(slackFile(thread.Name()))
		if err != nil {
			t.Fatal(err)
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

// Goal: the unit sets the slack, because its agent lacks the capability for that.
func TestUnit_TimerSlack(t *testing.T) {
	unit, err := os.ReadFile("../../../systemd/trinas.service")
	if want := fmt.Sprintf("\nTimerSlackNSec=%dus\n", timerSlack.Microseconds()); err != nil || !strings.Contains(string(unit), want) {
		t.Errorf("the unit lacks %q: %v", want, err)
	}
}
