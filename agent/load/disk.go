package load

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/prometheus/procfs"
	"github.com/shirou/gopsutil/v3/disk"
	"golang.org/x/sys/unix"

	"trinas/agent/mounts"
)

// diskCounters are the counters of devices at one look, by name.
type diskCounters map[string]disk.IOCountersStat

// findDisk is the block device under a directory, as /proc/diskstats names it; "" where there is none
// that can be found. A file system of several devices, or with numbers of its own (btrfs), is known by the device that
// it was mounted from. Nothing of /dev is asked: the unit has none.
func (s *Sampler) findDisk(dir string) string {
	var st unix.Stat_t
	if err := unix.Stat(dir, &st); err != nil {
		return ""
	}
	m, table := mount{number: fmt.Sprintf("%d:%d", unix.Major(st.Dev), unix.Minor(st.Dev))}, s.mountTable()
	if i := slices.IndexFunc(table, func(other mount) bool { return other.number == m.number }); i >= 0 {
		m = table[i]
	}
	return s.deviceOf(m)
}

// findLogDisk returns the device of the log, which may have its own. Before there is a log, it returns that
// of the data directory.
func (s *Sampler) findLogDisk() string {
	if s.opt.DataDir == "" {
		return ""
	}
	dir := filepath.Join(s.opt.DataDir, logDir)
	if _, err := os.Stat(dir); err != nil {
		dir = s.opt.DataDir
	}
	return s.findDisk(dir)
}

// deviceOf returns the block device of a mount, or "".
func (s *Sampler) deviceOf(m mount) string {
	if m.number == "" {
		return ""
	}
	if link, err := os.Readlink(filepath.Join(s.opt.Sys, "dev/block", m.number)); err == nil {
		return filepath.Base(link)
	}
	source, isDevice := strings.CutPrefix(m.source, "/dev/")
	if !isDevice {
		return ""
	}
	name := filepath.Base(source)
	if _, err := os.Stat(filepath.Join(s.opt.Sys, "class/block", name)); err == nil {
		return name
	}
	mapped, _ := filepath.Glob(filepath.Join(s.opt.Sys, "class/block/dm-*/dm/name")) // only a malformed pattern is an error
	for _, file := range mapped {
		if b, err := os.ReadFile(file); err == nil && strings.TrimSpace(string(b)) == name {
			return filepath.Base(filepath.Dir(filepath.Dir(file)))
		}
	}
	return ""
}

// mount is a line of proc_pid_mountinfo(5).
type mount struct {
	number      string // "MAJOR:MINOR"
	dir, source string
}

// mountTable returns the mounts in the order in which they were made. Package mounts lacks their device numbers,
// and procfs refuses the whole table for one line that it cannot parse.
func (s *Sampler) mountTable() (all []mount) {
	b, _ := os.ReadFile(filepath.Join(s.opt.Proc, "self/mountinfo")) // no disk is found without it
	for line := range strings.Lines(string(b)) {
		fields := strings.Split(strings.TrimSuffix(line, "\n"), " ")
		if len(fields) < 10 {
			continue
		}
		if i := 6 + slices.Index(fields[6:], "-"); i >= 6 && len(fields) > i+2 {
			all = append(all, mount{fields[2], mounts.Unescape(fields[4]), mounts.Unescape(fields[i+2])})
		}
	}
	return all
}

// mountOf returns the mount of an absolute path without symbolic links, or the zero mount.
func mountOf(table []mount, dir string) (top mount) {
	for _, m := range table {
		above := m.dir == "/" && filepath.IsAbs(dir) || strings.HasPrefix(dir+"/", m.dir+"/")
		if above && len(m.dir) >= len(top.dir) { // a later mount on the same directory hides an earlier one
			top = m
		}
	}
	return top
}

// poolMount is mountOf for a directory that may hang, and so must not be touched. It cannot follow a
// symbolic link. A path that seems to be on the root file system may be one, so its mount stays unknown.
func poolMount(table []mount, dir string) mount {
	if m := mountOf(table, dir); m.dir != "/" {
		return m
	}
	return mount{}
}

// measureDisks fills in the named pools, and the load of their disks and of the log's.
func (s *Sampler) measureDisks(r *Report, span float64) {
	if s.opt.Pools != nil {
		r.Pools = s.opt.Pools()
	}
	devices := []string{s.logDisk}
	if len(r.Pools) > 0 {
		table := s.mountTable()
		for _, p := range r.Pools {
			devices = append(devices, s.deviceOf(poolMount(table, p.Path)))
		}
	}
	before := s.disks
	s.disks = nil
	if known := slices.DeleteFunc(slices.Clone(devices), func(name string) bool { return name == "" }); len(known) > 0 {
		s.disks, _ = disk.IOCountersWithContext(s.ctx, known...) // after an error their load is unknown
	}
	r.LogDisk = diskLoad(s.logDisk, before, s.disks, span)
	for i := range r.Pools {
		r.Pools[i].Disk = diskLoad(devices[i+1], before, s.disks, span)
	}
}

// diskLoad returns the load of a device between two looks, or nil if it is not known.
func diskLoad(device string, last, current diskCounters, span float64) *Disk {
	now, found := current[device]
	if !found {
		return nil
	}
	before, known := last[device]
	if !known {
		before = now
	}
	mean := func(count, ms uint64) float64 { // of int64: a counter that was set back gives nothing
		if int64(count) <= 0 || int64(ms) < 0 {
			return 0
		}
		return round(float64(ms) / float64(count))
	}
	return &Disk{
		Device:      device,
		UtilPercent: round(min(100, rate(before.IoTime, now.IoTime, span)/10)), // milliseconds per second
		ReadMs:      mean(now.ReadCount-before.ReadCount, now.ReadTime-before.ReadTime),
		WriteMs:     mean(now.WriteCount-before.WriteCount, now.WriteTime-before.WriteTime),
		ReadsPerSec: rate(before.ReadCount, now.ReadCount, span), WritesPerSec: rate(before.WriteCount, now.WriteCount, span),
		ReadBytesPerSec: rate(before.ReadBytes, now.ReadBytes, span), WriteBytesPerSec: rate(before.WriteBytes, now.WriteBytes, span),
	}
}

// pressureTotals are the microseconds of waiting, by resource and line ("io some"), at the last look.
type pressureTotals map[string]uint64

// pressure reads /proc/pressure, which gopsutil does not; nil where the kernel has none.
func (s *Sampler) pressure(span float64) *Pressure {
	proc, err := procfs.NewFS(s.opt.Proc)
	if err != nil {
		return nil
	}
	totals := pressureTotals{}
	for _, what := range []string{"cpu", "io", "memory"} {
		stats, _ := proc.PSIStatsForResource(what) // a kernel without them gives no lines
		for kind, line := range map[string]*procfs.PSILine{"some": stats.Some, "full": stats.Full} {
			if line != nil {
				totals[what+" "+kind] = line.Total
			}
		}
	}
	before := s.psi
	s.psi = totals
	if len(totals) == 0 {
		return nil
	}
	share := func(name string) float64 {
		was, known := before[name]
		if !known {
			return 0
		}
		return round(min(100, rate(was, totals[name], span)/1e4)) // microseconds per second
	}
	return &Pressure{CPUSomePercent: share("cpu some"), IOSomePercent: share("io some"), IOFullPercent: share("io full"),
		MemorySomePercent: share("memory some"), MemoryFullPercent: share("memory full")}
}
