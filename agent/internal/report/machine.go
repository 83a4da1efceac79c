package report

import (
	"context"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"
)

// machine reads /proc and /sys. That needs no privileges except where noted, and works in the agent's
// sandbox.
type machine struct{ root fs.FS }

func machineSources() []Source {
	m := machine{os.DirFS("/")}
	return []Source{
		{Name: "system.txt", Read: m.system},
		{Name: "mounts.txt", Read: m.mounts},
		{Name: "disks.txt", Read: m.disks},
		{Name: "links.txt", Read: m.links},
		{Name: "threads.txt", Read: m.threads},
	}
}

// value returns the content of a file, or "" if this kernel or this user does not have it.
func (m machine) value(name string) string {
	b, _ := fs.ReadFile(m.root, name)
	return strings.TrimSpace(string(b))
}

// files writes the files that match the patterns, each below its name.
func (m machine) files(b *strings.Builder, patterns ...string) {
	for _, pattern := range patterns {
		names, _ := fs.Glob(m.root, pattern) // the patterns are valid
		for _, name := range names {
			fmt.Fprintf(b, "\n# /%s\n%s\n", name, m.value(name))
		}
	}
}

// devices writes a line with some attributes for each device in a directory of /sys.
func (m machine) devices(b *strings.Builder, dir string, skip *regexp.Regexp, attributes ...string) error {
	entries, err := fs.ReadDir(m.root, dir)
	for _, e := range entries {
		if skip.MatchString(e.Name()) {
			continue
		}
		b.WriteString(e.Name())
		for _, attribute := range attributes {
			name := path.Join(dir, e.Name(), attribute)
			value := strings.Join(strings.Fields(m.value(name)), " ")
			if target, err := fs.ReadLink(m.root, name); err == nil {
				value = path.Base(target)
			}
			if value != "" {
				fmt.Fprintf(b, " %s=%q", path.Base(attribute), value)
			}
		}
		b.WriteByte('\n')
	}
	return err
}

var cpuModel = regexp.MustCompile(`(?m)^model name\s*: (.*)`)

func (m machine) system(context.Context) (string, error) {
	var b strings.Builder
	fmt.Fprintf(&b, "clock: %s\n", time.Now().Format(time.RFC3339Nano))
	if cpus := cpuModel.FindAllStringSubmatch(m.value("proc/cpuinfo"), -1); cpus != nil {
		fmt.Fprintf(&b, "CPUs: %d of %s\n", len(cpus), cpus[0][1])
	}
	m.files(&b, "proc/version", "proc/uptime", "proc/loadavg", "proc/pressure/*", "proc/meminfo", "proc/swaps")
	return b.String(), nil
}

// mounts lists the mounts of the host. Those of the agent's own namespace would all be read-only.
func (m machine) mounts(context.Context) (string, error) {
	table, err := fs.ReadFile(m.root, "proc/1/mounts")
	var b strings.Builder
	for line := range strings.Lines(string(table)) {
		f := strings.Split(strings.TrimSuffix(line, "\n"), " ")
		if len(f) < 4 {
			continue
		}
		source, dir, kind, options := f[0], f[1], f[2], f[3]
		// Other types, such as CIFS and FUSE, may have credentials in their source and their options.
		if !slices.Contains([]string{"ext4", "xfs", "btrfs", "zfs", "nfs", "nfs4"}, kind) {
			source = "-"
			options, _, _ = strings.Cut(options, ",") // ro or rw
		}
		fmt.Fprintln(&b, source, dir, kind, options)
	}
	return b.String(), err
}

// Hosts have devices like these for each guest.
var (
	guestDisk = regexp.MustCompile(`^(loop|zd|nbd|rbd|ram)\d`)
	guestLink = regexp.MustCompile(`^(tap|veth|fwbr|fwln|fwpr)\d`)
)

func (m machine) disks(context.Context) (string, error) {
	var b strings.Builder
	err := m.devices(&b, "sys/block", guestDisk, "dev", "size", "ro", "dm/name", "device/model", "device/firmware_rev", "device/rev",
		"device/state", "queue/rotational", "queue/write_cache", "queue/fua", "queue/scheduler", "queue/physical_block_size",
		"inflight", "stat")
	m.files(&b, "proc/mdstat", "sys/module/zfs/version", "proc/spl/kstat/zfs/*/state")
	return b.String(), err
}

func (m machine) links(context.Context) (string, error) {
	var b strings.Builder
	err := m.devices(&b, "sys/class/net", guestLink, "operstate", "mtu", "speed", "duplex", "master", "device/driver", "carrier_changes",
		"statistics/rx_errors", "statistics/rx_dropped", "statistics/tx_errors", "statistics/tx_dropped")
	m.files(&b, "proc/net/bonding/*", "proc/net/route", "proc/net/snmp")
	if err != nil {
		return b.String(), err
	}
	b.WriteString("\n# addresses\n")
	interfaces, err := net.Interfaces()
	for _, i := range interfaces {
		if guestLink.MatchString(i.Name) {
			continue
		}
		if addresses, err := i.Addrs(); err == nil && len(addresses) > 0 {
			fmt.Fprintln(&b, i.Name, addresses)
		}
	}
	return b.String(), err
}

var (
	// threadStat matches the name and the state in a thread's file stat (proc_pid_stat(5)).
	threadStat  = regexp.MustCompile(`(?s)^\d+ \((.*)\) (\S) `)
	processLine = regexp.MustCompile(`(?m)^(State|Uid|VmRSS|VmHWM|VmSwap|Threads|FDSize):.*`)
)

// threads describes the processes of trinas, and all threads that wait uninterruptibly. Only root sees
// where they wait. It reads no command lines: they may have tokens, and reading one can hang.
func (m machine) threads(context.Context) (string, error) {
	threads, err := fs.Glob(m.root, "proc/[0-9]*/task/*")
	var b strings.Builder
	for _, dir := range threads {
		stat := threadStat.FindStringSubmatch(m.value(dir + "/stat"))
		if stat == nil { // it has ended
			continue
		}
		name, state := stat[1], stat[2]
		pid, tid := strings.Split(dir, "/")[1], path.Base(dir)
		if name == "trinas" && pid == tid {
			fmt.Fprintf(&b, "process %s %q\n%s\n\n", pid, name, strings.Join(processLine.FindAllString(m.value(dir+"/status"), -1), "\n"))
		}
		if state == "D" {
			fmt.Fprintf(&b, "thread %s of process %s %q waits uninterruptibly\n%s\n\n", tid, pid, name, m.value(dir+"/stack"))
		}
	}
	if b.Len() == 0 {
		b.WriteString("No process is named trinas, and no thread waits uninterruptibly.\n")
	}
	return b.String(), err
}
