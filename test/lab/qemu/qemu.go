// Package qemu has the command line that all emulated machines of the tests share. None of them needs KVM.
package qemu

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
)

// Program is the emulator.
const Program = "qemu-system-x86_64"

// Bare returns the arguments of a machine without a display, and without devices that nobody has asked for.
func Bare() []string {
	return []string{"-accel", "tcg", "-nodefaults", "-no-user-config", "-display", "none", "-no-reboot"}
}

// Linux is a machine that boots a kernel, with its console on the first serial line.
type Linux struct {
	Kernel string
	Initrd string // may be ""
	Words  string // for the kernel's command line

	Slowdown int    // how many times slower than the real one its clock runs; 0: 1
	Icount   string // if not "", the options with which its clock counts instructions instead
}

// Args returns Bare's arguments, and those that boot the kernel.
func (l Linux) Args() ([]string, error) {
	// The kernel prints only a panic, because anything else would come between a program's lines.
	args, words := append(Bare(), "-kernel", l.Kernel), "console=ttyS0 loglevel=1 panic=-1 mitigations=off"
	if l.Initrd != "" {
		args = append(args, "-initrd", l.Initrd)
	}
	if l.Icount != "" {
		return append(args, "-icount", l.Icount, "-append", words+" "+l.Words), nil
	}
	khz, err := clockKHz()
	return append(args, "-append", fmt.Sprintf("%s tsc_early_khz=%d %s", words, khz*max(l.Slowdown, 1), l.Words)), err
}

// clockKHz returns the rate of the processor's time stamp counter, which QEMU passes on. A kernel that is not told
// measures it against an emulated timer. On a busy host that sometimes fails, and the boot hangs.
func clockKHz() (int, error) {
	b, err := os.ReadFile("/proc/cpuinfo")
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(b)) {
		if key, value, _ := strings.Cut(line, ":"); strings.TrimSpace(key) == "bogomips" { // twice the rate in MHz
			mips, err := strconv.ParseFloat(strings.TrimSpace(value), 64)
			return int(mips * 500), err
		}
	}
	return 0, errors.New("no bogomips in /proc/cpuinfo")
}
