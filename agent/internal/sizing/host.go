package sizing

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"trinas/agent/config"
	"trinas/replica/disk"
	"trinas/replica/transport"
)

// Host reads the properties of a machine.
type Host struct {
	Root string // the directory that has proc and sys: "/", except in tests
}

// Measure describes the machine for an agent. logDir is relative to dataDir, address is the node's
// "IP:port" or "", pid is the agent's process or 0, and peers are the addresses of the other data
// nodes, if they are known. It blocks if a file system hangs.
func (h Host) Measure(dataDir, logDir, address string, pid int, peers ...string) Machine {
	return Machine{
		Memory: h.Memory(), GroupMemory: h.GroupMemory(pid),
		Data: spaceOf(dataDir), Log: spaceOf(filepath.Join(dataDir, logDir)),
		LinkSpeed: h.speedTo(address, peers),
	}
}

// text returns the content of a file, or "" if it cannot be read.
func (h Host) text(path ...string) string {
	raw, _ := os.ReadFile(filepath.Join(h.Root, filepath.Join(path...)))
	return strings.TrimSpace(string(raw))
}

// positive returns the number in text, or 0 if it has no positive number.
func positive(text string) config.Size {
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return 0
	}
	return config.Size(max(n, 0))
}

// Memory returns the machine's memory without swap, or 0 if that is unknown.
func (h Host) Memory() config.Size {
	for line := range strings.Lines(h.text("proc/meminfo")) {
		if f := strings.Fields(line); len(f) > 1 && f[0] == "MemTotal:" {
			return positive(f[1]) * config.KiB
		}
	}
	return 0
}

// noGroupLimit is below the huge number that stands for no limit in version 1 of control groups.
const noGroupLimit = 1 << 60

// GroupMemory returns the lowest memory limit of a process's control group and its ancestors, or 0
// if there is none. memory.high counts too, because the kernel throttles a process above it.
func (h Host) GroupMemory(pid int) (limit config.Size) {
	for line := range strings.Lines(h.text(fmt.Sprintf("proc/%d/cgroup", pid))) {
		f := strings.SplitN(strings.TrimSpace(line), ":", 3) // hierarchy:controllers:path; cgroups(7)
		if len(f) < 3 {
			continue
		}
		mount, files := "sys/fs/cgroup", []string{"memory.max", "memory.high"}
		if slices.Contains(strings.Split(f[1], ","), "memory") {
			mount, files = "sys/fs/cgroup/memory", []string{"memory.limit_in_bytes"}
		} else if f[1] != "" {
			continue
		}
		for group := filepath.Join("/", f[2]); ; group = filepath.Dir(group) {
			for _, file := range files {
				if n := positive(h.text(mount, group, file)); n < noGroupLimit {
					limit = lower(limit, n)
				}
			}
			if group == "/" {
				break
			}
		}
	}
	return limit
}

// spaceOf returns the file system of dir, or of its nearest ancestor that exists.
func spaceOf(dir string) disk.Space {
	for {
		s, err := disk.OS(dir).Space()
		if !errors.Is(err, fs.ErrNotExist) || dir == filepath.Dir(dir) {
			return s
		}
		dir = filepath.Dir(dir)
	}
}

// speedTo returns the speed of the slowest card on the routes to the other data nodes. In a mesh, the
// node's address is on several cards, or on none. That address decides only if the routes show no speed.
func (h Host) speedTo(address string, peers []string) (speed config.Size) {
	for _, peer := range peers {
		if name, _, _, err := transport.PortTo(peer); err == nil {
			speed = lower(speed, h.linkSpeed(name, maxInterfaceDepth))
		}
	}
	if own, err := netip.ParseAddrPort(address); err == nil && speed == 0 {
		card, _ := config.InterfaceOf(own.Addr().String())
		return h.linkSpeed(card.Name, maxInterfaceDepth)
	}
	return speed
}

// maxInterfaceDepth bounds the stack of bridges, VLANs and bonds above a network card.
const maxInterfaceDepth = 8

// linkSpeed returns the bytes per second of the slowest connected card below an interface, or 0 if
// that is unknown. The speeds of virtual interfaces mislead: a bond reports the sum of its cards,
// although a connection uses only one, and a bridge reports the nominal speed of a guest's port.
func (h Host) linkSpeed(name string, depth int) (speed config.Size) {
	if name == "" || depth == 0 {
		return 0
	}
	entries, _ := os.ReadDir(filepath.Join(h.Root, "sys/class/net", name))
	for _, e := range entries {
		if e.Name() == "device" {
			return positive(h.text("sys/class/net", name, "speed")) * 1e6 / 8 // from Mbit/s
		}
		if below, ok := strings.CutPrefix(e.Name(), "lower_"); ok {
			speed = lower(speed, h.linkSpeed(below, depth-1))
		}
	}
	return speed
}
