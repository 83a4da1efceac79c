package config

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// The default of memory.limit: a quarter of the machine's memory, within these.
const (
	leastMemory = 64 * MiB
	mostMemory  = 300 * MiB
)

// memoryFor is the default of memory.limit on a machine with so much memory.
func memoryFor(machine Size) Size { return max(leastMemory, min(machine/4, mostMemory)) }

// TableBytes returns memory.tables, or by default half of the machine's memory. It returns 0 if
// that is unknown. It does not consider the limit of a control group; Limits.TableBytes does.
func (m Memory) TableBytes() int64 {
	if m.Tables > 0 {
		return int64(m.Tables)
	}
	machine, err := machineMemory()
	if err != nil {
		return 0
	}
	return int64(machine / 2)
}

// machineMemory is how much memory this machine has, without swap.
func machineMemory() (Size, error) {
	var info unix.Sysinfo_t
	if err := unix.Sysinfo(&info); err != nil {
		return 0, fmt.Errorf("memory.limit: 0, and how much memory this machine has cannot be read: %w: set it", err)
	}
	return Size(info.Totalram) * Size(info.Unit), nil
}

// Share is the part of memory.limit that one use of memory may have: an nth of it, most at most.
// Only to be called after Validate.
func (m Memory) Share(n int64, most Size) int64 { return int64(min(m.Limit/Size(n), most)) }

// smallMemory is the memory.limit below which the agent's buffers of a fixed size leave too little
// for the full shares.
const smallMemory = 96 * MiB

// EntryShare is the Share of the log's cache, and that of the log entries in flight. Both are full on a
// secondary that lags.
func (m Memory) EntryShare(most Size) int64 {
	if m.Limit < smallMemory {
		return m.Share(16, most)
	}
	return m.Share(8, most)
}
