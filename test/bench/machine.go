package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"trinas/test/internal/wait"
)

// machineUse is what the whole machine has used since it started. Unlike the counters of a process,
// it includes the client, and what the kernel does in the background.
type machineUse struct {
	cpu          time.Duration
	writtenBytes int64 // to the disk that holds the benchmark's data
	changedBytes int64 // written or discarded there
}

// readMachineUse reads the counters of the processors, and of the disk that holds dir.
func readMachineUse(dir string) (use machineUse, err error) {
	var st unix.Stat_t
	if err := unix.Stat(dir, &st); err != nil {
		return use, fmt.Errorf("disk of %s: %w", dir, err)
	}
	// Documentation/block/stat.rst: these fields count written and discarded sectors of 512 bytes.
	stat := fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(st.Dev), unix.Minor(st.Dev))
	written, err := sumFields(stat, 6)
	if err != nil {
		return use, fmt.Errorf("%w; use -dir to choose a directory on ext4 or XFS", err)
	}
	discarded, err := sumFields(stat, 13)
	if err != nil {
		return use, err
	}
	// proc_stat(5): user, nice, system, irq and softirq, in hundredths of a second.
	ticks, err := sumFields("/proc/stat", 1, 2, 3, 6, 7)
	return machineUse{cpu: time.Duration(ticks) * 10 * time.Millisecond, writtenBytes: written * 512, changedBytes: (written + discarded) * 512}, err
}

// sumFields adds up some of the numbers in a file. Fields are counted from 0.
func sumFields(path string, indexes ...int) (sum int64, err error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	fields := strings.Fields(string(b))
	for _, i := range indexes {
		if i >= len(fields) {
			return 0, fmt.Errorf("%s has only %d fields", path, len(fields))
		}
		n, err := strconv.ParseInt(fields[i], 10, 64)
		if err != nil {
			return 0, fmt.Errorf("%s: %w", path, err)
		}
		sum += n
	}
	return sum, nil
}

// A disk counts as idle when it has written or discarded less than idleBytes in each of idleSteps steps.
const (
	idleStep  = 100 * time.Millisecond
	idleSteps = 3
	idleBytes = 1 << 20
)

// finishBackgroundWrites writes all dirty data, and waits until the disk is idle. It returns how long
// the disk was still busy, and the counters at the end of that time.
func finishBackgroundWrites(ctx context.Context, dir string) (busy time.Duration, use machineUse, err error) {
	began := time.Now()
	unix.Sync()
	busy = time.Since(began)
	use, err = readMachineUse(dir)
	for idle, last := 0, use; idle < idleSteps && err == nil; {
		if err = wait.Sleep(ctx, idleStep); err != nil {
			break
		}
		var now machineUse
		now, err = readMachineUse(dir)
		if idle++; now.changedBytes-last.changedBytes >= idleBytes {
			idle, busy, use = 0, time.Since(began), now
		}
		if last = now; busy > readyTimeout {
			err = fmt.Errorf("the disk of %s is still busy after %s: stop what else writes to it", dir, readyTimeout)
		}
	}
	return busy, use, err
}
