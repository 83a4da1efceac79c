package load

import (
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
