package load

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

// Goal: a pool's disk is found in the mount table alone, and is measured apart from the log's.
func TestSampler_Pools(t *testing.T) {
	m := newTree(t)
	before, after := machine()
	before["proc/self/mountinfo"] += "2 1 0:98 / /srv/my\\040hdd rw shared:1 - btrfs /dev/sdb rw\n3 1 0:97 / /srv/tank rw - zfs tank rw\n"
	before["sys/class/block/sdb/size"] = "1\n"
	before["proc/diskstats"] += " 8 16 sdb 1 0 8 1 0 0 0 0 0 1 1\n"
	m.write(before)
	s := m.sampler()
	s.logDisk = "nvme0n1"
	s.opt.Pools = func() []Pool {
		return []Pool{{Path: "/srv/my hdd/trinas"}, {Path: "/srv/tank"}, {Path: "/srv/my hdd2"}}
	}
	sampleAfter(t, s, time.Second)
	m.write(map[string]string{"proc/diskstats": after["proc/diskstats"] + " 8 16 sdb 1 0 8 1 100 0 800 4000 0 900 4000\n"})
	r := sampleAfter(t, s, time.Second)
	if d := r.Pools[0].Disk; d == nil || d.Device != "sdb" || d.WriteMs != 40 || r.LogDisk.WriteMs != 5 {
		t.Errorf("the pool's disk is %+v, and the log's %+v", d, r.LogDisk)
	}
	if r.Pools[1].Disk != nil || r.Pools[2].Disk != nil {
		t.Errorf("pools without a known device: %+v", r.Pools[1:])
	}
}

// Goal: the log's disk is the log device, if there is one. Method: /proc stands in for that device.
func TestSampler_LogDevice(t *testing.T) {
	m := newTree(t)
	m.write(map[string]string{"sys/class/block/sda/size": "1\n", "sys/class/block/nvme0n1/size": "1\n",
		"proc/self/mountinfo": "1 1 " + numberOf(t, m.dir) + " / / rw - ext4 /dev/sda rw\n2 1 " + numberOf(t, "/proc") + " / /mnt/log rw - ext4 /dev/nvme0n1 rw\n"})
	s := m.sampler()
	s.opt.DataDir = m.dir
	if got := s.findLogDisk(); got != "sda" {
		t.Errorf("without a log: %q, want sda", got)
	}
	if err := os.Symlink("/proc", filepath.Join(m.dir, logDir)); err != nil {
		t.Fatal(err)
	}
	if got := s.findLogDisk(); got != "nvme0n1" {
		t.Errorf("with a log device: %q, want nvme0n1", got)
	}
}
