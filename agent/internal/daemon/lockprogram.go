package daemon

import (
	"fmt"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// lockProgram keeps each page of the program in memory once it has been used. The kernel treats code as page
// cache, and evicts it long before it kills a process. The agent would then wait for the system disk at every
// step, and would mistake its own delays for a data disk that hangs.
//
// mlockall(2) is not used, because it counts all address space that Go has reserved against RLIMIT_MEMLOCK.
func lockProgram() error {
	self, err := procfs.Self()
	if err != nil {
		return fmt.Errorf("find the program in memory: %w", err)
	}
	mappings, err := self.ProcMaps()
	if err != nil {
		return fmt.Errorf("find the program in memory: %w", err)
	}
	for _, m := range mappings {
		// At the start, only the program and its libraries are mapped from files.
		if m.Inode == 0 || !m.Perms.Read {
			continue
		}
		if _, _, errno := unix.Syscall(unix.SYS_MLOCK2, m.StartAddr, m.EndAddr-m.StartAddr, unix.MLOCK_ONFAULT); errno != 0 {
			return fmt.Errorf("lock the program in memory: mlock2: %w", errno)
		}
	}
	return nil
}
