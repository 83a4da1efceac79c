package load

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// DiskWear compares the bytes written to one disk with the bytes that guests wrote, over the same period.
// The period begins when the agent starts, or when it first finds the disk in use.
type DiskWear struct {
	// Device is a whole disk, below any partitions, LVM, LUKS and md. It is "" for a file system whose
	// disks are unknown, as with ZFS.
	Device    string   `json:"device"`
	Pools     []string `json:"pools"` // the pools on it, by name
	Log       bool     `json:"log"`   // the log is on it
	PeriodSec float64  `json:"period_sec"`
	// GuestBytes is the data written to this node's replicas in Pools, or in all pools if Log is set. Each
	// disk of a file system has the whole amount.
	GuestBytes uint64 `json:"guest_bytes"`
	// DiskBytes is the kernel's count, which includes all other users of the disk. It is absent without a
	// Device.
	DiskBytes *uint64 `json:"disk_bytes,omitempty"`
}

const (
	defaultPool = "default" // replica.DefaultPool
	logDir      = "log"     // replica.LogDir

	// sectorBytes is the unit of the kernel's statistics on any disk (Documentation/block/stat.rst).
	sectorBytes = 512
	// maxStackDepth bounds the descent through block devices that are built on others.
	maxStackDepth = 16
)

// wearKey identifies a disk: by its device, or else by the pool on it.
type wearKey struct{ device, pool string }

// wearCount holds the sums of one disk.
type wearCount struct {
	since                 time.Time
	guestBytes, diskBytes uint64
	kernelBytes           uint64 // the kernel's counter at the last sample
}

// wearMeter is a Sampler's state for AddWear.
type wearMeter struct {
	dataDir, logDir string // without symbolic links; "": unknown
	guestBytes      map[string]uint64
	counts          map[wearKey]wearCount
}

func newWearMeter(dataDir string) (w wearMeter) {
	if dataDir != "" {
		w.dataDir, _ = filepath.EvalSymlinks(dataDir) // after an error its disks are unknown
		w.logDir, _ = filepath.EvalSymlinks(filepath.Join(dataDir, logDir))
	}
	return w
}

// AddWear sets r.Wear in a report that Sample has just returned. guestBytes has a counter of the guests'
// writes for each of the node's pools, and is empty if the node stores no data. It reads only /proc and
// /sys, so a hanging disk does not block it.
func (s *Sampler) AddWear(r *Report, guestBytes map[string]uint64) {
	w := &s.wear
	counts := map[wearKey]wearCount{}
	r.Wear = s.disksInUse(r.Pools, guestBytes)
	for i := range r.Wear {
		d := &r.Wear[i]
		c, known := w.counts[d.key()]
		if !known {
			c.since = r.Time
		}
		for pool, now := range guestBytes {
			if known && (d.Log || slices.Contains(d.Pools, pool)) {
				c.guestBytes += increase(w.guestBytes[pool], now)
			}
		}
		if d.DiskBytes != nil {
			if known {
				c.diskBytes += increase(c.kernelBytes, *d.DiskBytes)
			}
			c.kernelBytes, d.DiskBytes = *d.DiskBytes, new(c.diskBytes)
		}
		d.GuestBytes, d.PeriodSec = c.guestBytes, round(r.Time.Sub(c.since).Seconds())
		counts[d.key()] = c
	}
	w.counts, w.guestBytes = counts, maps.Clone(guestBytes)
}

// increase returns the growth of a counter that may have restarted at 0.
func increase(before, now uint64) uint64 {
	if now < before {
		return now
	}
	return now - before
}

func (d *DiskWear) key() wearKey {
	if d.Device == "" && len(d.Pools) > 0 {
		return wearKey{pool: d.Pools[0]}
	}
	return wearKey{device: d.Device}
}

// disksInUse lists the disks of the default pool, the log and the named pools, each once. DiskBytes is
// the kernel's counter.
func (s *Sampler) disksInUse(named []Pool, guestBytes map[string]uint64) []DiskWear {
	all := []DiskWear{}
	if len(guestBytes) == 0 {
		return all
	}
	table := s.mountTable()
	add := func(m mount, pool string) { // pool is "" for the log
		disks := s.disksOf(m)
		for _, d := range disks {
			i := slices.IndexFunc(all, func(other DiskWear) bool {
				// A log on unknown disks shares the line of a data directory on unknown disks.
				return other.Device == d.Device && (d.Device != "" || pool == "")
			})
			if i < 0 {
				i, all = len(all), append(all, d)
			}
			if pool == "" {
				all[i].Log = true
			} else {
				all[i].Pools = append(all[i].Pools, pool)
			}
		}
	}
	add(mountOf(table, s.wear.dataDir), defaultPool)
	add(mountOf(table, s.wear.logDir), "")
	for _, p := range named {
		add(poolMount(table, p.Path), p.Name)
	}
	return all
}

// disksOf returns the whole disks below a file system, or a single one without a Device.
func (s *Sampler) disksOf(m mount) (disks []DiskWear) {
	var names []string
	for _, device := range s.devicesOf(m) {
		names = append(names, s.wholeDisks(device, maxStackDepth)...)
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if bytes, ok := s.writtenBytes(name); ok {
			disks = append(disks, DiskWear{Device: name, Pools: []string{}, DiskBytes: &bytes})
		}
	}
	if len(disks) == 0 {
		return []DiskWear{{Pools: []string{}}}
	}
	return disks
}

// devicesOf returns the block devices of a file system. The mount table names only one of a btrfs.
func (s *Sampler) devicesOf(m mount) []string {
	device := s.deviceOf(m)
	if device == "" {
		return nil
	}
	btrfs := filepath.Join(s.opt.Sys, "fs/btrfs")
	for _, id := range namesIn(btrfs) {
		if members := namesIn(filepath.Join(btrfs, id, "devices")); slices.Contains(members, device) {
			return members
		}
	}
	return []string{device}
}

// wholeDisks follows a block device down to the disks that store it.
func (s *Sampler) wholeDisks(device string, depth int) (disks []string) {
	dir, err := filepath.EvalSymlinks(filepath.Join(s.opt.Sys, "class/block", device))
	if err != nil || depth == 0 {
		return nil
	}
	if _, err := os.Stat(filepath.Join(dir, "partition")); err == nil {
		return s.wholeDisks(filepath.Base(filepath.Dir(dir)), depth-1)
	}
	below := namesIn(filepath.Join(dir, "slaves"))
	if len(below) == 0 {
		return []string{device}
	}
	for _, name := range below {
		disks = append(disks, s.wholeDisks(name, depth-1)...)
	}
	return disks
}

// writtenBytes returns the kernel's count of the bytes written to a disk. Discards are not among them.
func (s *Sampler) writtenBytes(disk string) (bytes uint64, ok bool) {
	const writeSectors = 6
	b, _ := os.ReadFile(filepath.Join(s.opt.Sys, "class/block", disk, "stat")) // it may have been unplugged
	fields := strings.Fields(string(b))
	if len(fields) <= writeSectors {
		return 0, false
	}
	sectors, err := strconv.ParseUint(fields[writeSectors], 10, 64)
	return sectors * sectorBytes, err == nil
}

// namesIn lists a directory of /sys. One that does not exist is empty.
func namesIn(dir string) (names []string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}
