// Package reclaim has the two kernel settings that make a Proxmox host drop page cache before it swaps guests out. A
// data node's agent starts trinas-memory.service, which applies them.
//
// It must never change a setting that the admin has made.
//
// Floor 1.
package reclaim

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Unit applies the settings. Masking it declines them.
const Unit = "trinas-memory.service"

// Setting is one value for the whole host.
type Setting struct {
	Text      string // for the admin
	IsApplied bool

	file, value string
}

const (
	lruFile        = "sys/kernel/mm/lru_gen/enabled"
	swappinessFile = "proc/sys/vm/swappiness"
)

var (
	// setsLRU matches a line of tmpfiles.d(5) or of sysfsutils.
	setsLRU = regexp.MustCompile(`(?m)^[^#\n]*kernel/mm/lru_gen/enabled`)
	// setsSwappiness matches a line of sysctl.d(5), or a parameter of the kernel.
	setsSwappiness = regexp.MustCompile(`(?m)^(\x{feff}?\s*-?|[^#;\n]*sysctl\.)vm[./]swappiness\s*=`)
)

// host is the root directory of a machine.
type host string

func (h host) has(path string) bool {
	_, err := os.Lstat(filepath.Join(string(h), path))
	return err == nil
}

// number returns false if the kernel lacks a setting.
func (h host) number(file string) (uint64, bool) {
	raw, _ := os.ReadFile(filepath.Join(string(h), file))
	n, err := strconv.ParseUint(strings.TrimSpace(string(raw)), 0, 32)
	return n, err == nil
}

// configures reports whether a line is in one of systemd's directories with that name, or in one of the other files.
func (h host) configures(line *regexp.Regexp, dir string, others ...string) bool {
	for _, top := range []string{"etc", "run", "usr/local/lib", "usr/lib"} {
		others = append(others, top+"/"+dir+"/*.conf")
	}
	return slices.ContainsFunc(others, func(pattern string) bool {
		files, _ := filepath.Glob(filepath.Join(string(h), pattern)) // the patterns are valid
		return slices.ContainsFunc(files, func(file string) bool {
			text, _ := os.ReadFile(file) // a broken link sets nothing
			return line.Match(text)
		})
	})
}

// Settings returns those that a data node gets on the machine at root.
func Settings(root string) (all []Setting) {
	h := host(root)
	if target, _ := os.Readlink(filepath.Join(root, "etc/systemd/system", Unit)); target == os.DevNull ||
		!h.has("usr/bin/pvesh") || h.has("run/systemd/container") {
		return nil
	}
	// That LRU reclaims from one control group at a time. A VM's group has little page cache, so the VM is swapped out. The
	// lowest bit is the main switch.
	if bits, ok := h.number(lruFile); ok && !h.configures(setsLRU, "tmpfiles.d", "etc/sysfs.conf", "etc/sysfs.d/*.conf") {
		all = append(all, Setting{"the multi-generational LRU off", bits&1 == 0, lruFile, "n"})
	}
	// With the default of 60, the classic LRU swaps once evicted data is read again. With 0, containers could not use their swap.
	if n, _ := h.number(swappinessFile); (n == 60 || n == 1) && !h.configures(setsSwappiness, "sysctl.d", "etc/sysctl.conf", "proc/cmdline") {
		all = append(all, Setting{"vm.swappiness = 1", n == 1, swappinessFile, "1"})
	}
	return all
}

// Pending returns the settings that are not in effect.
func Pending(root string) []Setting {
	return slices.DeleteFunc(Settings(root), func(s Setting) bool { return s.IsApplied })
}

// Texts describes settings.
func Texts(settings []Setting) (texts []string) {
	for _, s := range settings {
		texts = append(texts, s.Text)
	}
	return texts
}

// Apply puts the pending settings into effect, and returns them. No guest may run: while the kernel changes its LRU, it may
// find nothing to reclaim, and kill a process.
func Apply(root string) (applied []Setting, failed error) {
	for _, s := range Pending(root) {
		if err := os.WriteFile(filepath.Join(root, s.file), []byte(s.value), 0); err != nil {
			failed = errors.Join(failed, fmt.Errorf("%w: to do without this setting, run systemctl mask %s", err, Unit))
		} else {
			applied = append(applied, s)
		}
	}
	return applied, failed
}
