package load

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// device adds a block device to /sys. path is "DISK" or "DISK/PARTITION".
func (m *tree) device(path string, below ...string) {
	m.t.Helper()
	dir := "sys/devices/" + path
	files := map[string]string{dir + "/size": "1\n", "sys/class/block/.keep": ""}
	if strings.Contains(path, "/") {
		files[dir+"/partition"] = "1\n"
	}
	for _, name := range below {
		files[dir+"/slaves/"+name] = ""
	}
	m.write(files)
	m.wrote(path, 1000)
	if err := os.Symlink(filepath.Join(m.dir, dir), filepath.Join(m.dir, "sys/class/block", filepath.Base(path))); err != nil {
		m.t.Fatal(err)
	}
}

func (m *tree) wrote(path string, sectors int) {
	m.write(map[string]string{"sys/devices/" + path + "/stat": fmt.Sprintf("  1 2 3 4 5 6 %d 8 9 10 11 12 13 14 15\n", sectors)})
}

func wearLines(r *Report) (lines []string) {
	for _, d := range r.Wear {
		written := "?"
		if d.DiskBytes != nil {
			written = fmt.Sprint(*d.DiskBytes)
		}
		lines = append(lines, fmt.Sprintf("%s %v log=%t %vs guests=%d disk=%s", d.Device, d.Pools, d.Log, d.PeriodSec, d.GuestBytes, written))
	}
	return lines
}

// Goal: each whole disk is listed once, whatever is stacked on it, and both of its counts cover the same
// period. Method: a made tree. The data directory is on LVM on a mirror, and the log is behind a symbolic
// link. The pools are on the log's disk, on a btrfs of two disks, on ZFS, and not mounted.
func TestSampler_Wear(t *testing.T) {
	m := newTree(t)
	for _, path := range []string{"sda", "sda/sda1", "sdb", "sdb/sdb1", "sdc", "sdd", "nvme0n1", "nvme0n1/nvme0n1p1", "nvme0n1/nvme0n1p2"} {
		m.device(path)
	}
	m.device("md0", "sda1", "sdb1")
	m.device("dm-0", "md0")
	m.write(map[string]string{
		"sys/devices/dm-0/dm/name": "vg-data\n", "sys/fs/btrfs/1234/devices/sdc": "", "sys/fs/btrfs/1234/devices/sdd": "", "ssd/segment": "",
		"proc/self/mountinfo": "1 1 0:1 / / rw - ext4 /dev/mapper/vg-data rw\n2 1 0:2 / " + m.dir + "/ssd rw - xfs /dev/nvme0n1p1 rw\n" +
			"3 1 0:3 / /srv/fast rw - xfs /dev/nvme0n1p2 rw\n4 1 0:4 / /srv/hdd rw - btrfs /dev/sdd rw\n5 1 0:5 / /srv/tank rw - zfs tank rw\n"})
	if err := os.Symlink(m.dir+"/ssd", m.dir+"/log"); err != nil {
		t.Fatal(err)
	}
	s, start := m.sampler(), time.Now()
	pools := []Pool{{Name: "fast", Path: "/srv/fast"}, {Name: "tank", Path: "/srv/tank"}, {Name: "usb", Path: "/srv/usb"}}
	sample := func(second time.Duration, guestBytes map[string]uint64) *Report {
		r := &Report{Time: start.Add(second * time.Second), Pools: pools}
		s.AddWear(r, guestBytes)
		return r
	}
	sample(0, map[string]uint64{"default": 5, "fast": 5, "tank": 5, "usb": 5})
	pools = append(pools, Pool{Name: "hdd", Path: "/srv/hdd/trinas"})
	m.wrote("sda", 1001)
	m.wrote("sdc", 2000) // before its pool was added
	sample(3, map[string]uint64{"default": 6, "fast": 25, "tank": 5, "usb": 5, "hdd": 0})
	m.wrote("sda", 1002)
	m.wrote("sdb", 3) // it was replaced
	m.wrote("nvme0n1", 1010)
	m.wrote("sdd", 1004)
	got := wearLines(sample(6, map[string]uint64{"default": 6, "fast": 25, "tank": 305, "usb": 5, "hdd": 4000}))
	want := []string{
		"sda [default] log=false 6s guests=1 disk=1024",
		"sdb [default] log=false 6s guests=1 disk=1536",
		"nvme0n1 [fast] log=true 6s guests=4321 disk=5120",
		" [tank] log=false 6s guests=300 disk=?",
		" [usb] log=false 6s guests=0 disk=?",
		"sdc [hdd] log=false 3s guests=4000 disk=0",
		"sdd [hdd] log=false 3s guests=4000 disk=2048",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}

	pools = nil
	m.write(map[string]string{"proc/self/mountinfo": "1 1 0:1 / / rw - zfs rpool/trinas rw\n2 1 0:2 / " + m.dir + "/ssd rw - zfs rpool/trinas/log rw\n"})
	if got := wearLines(sample(9, map[string]uint64{"default": 6})); !slices.Equal(got, []string{" [default] log=true 0s guests=0 disk=?"}) {
		t.Errorf("a node on ZFS has %q", got)
	}
	if raw, _ := json.Marshal(sample(12, nil)); !strings.Contains(string(raw), `"wear":[]`) {
		t.Errorf("a node without data cannot be told from an older one: %s", raw)
	}
}
