package monitorcmd

import (
	"strings"
	"testing"

	"trinas/agent/control"
	"trinas/agent/load"
)

// Goal: the table shows no number that is not known, and names each node whose disks are missing or stale.
func TestWearText(t *testing.T) {
	report := func(disks ...load.DiskWear) *load.Report {
		return &load.Report{Wear: append([]load.DiskWear{}, disks...)}
	}
	witness := control.NodeLoad{Node: "w", Answers: true, Load: report()}
	wear, err := wearOf(control.Load{Nodes: []control.NodeLoad{
		{Node: "n1", Self: true, Answers: true, Load: report(
			load.DiskWear{Device: "sda", Pools: []string{"default", "fast"}, PeriodSec: 4 * 86400, GuestBytes: 40 << 30, DiskBytes: new(uint64(100 << 30))},
			load.DiskWear{Device: "sdb", Log: true, PeriodSec: 90.5, DiskBytes: new(uint64(20 << 20))})},
		{Node: "n2", Load: report(load.DiskWear{Pools: []string{"default"}, Log: true, PeriodSec: 5400, GuestBytes: 30 << 20})},
		{Node: "n3", Answers: true, Load: &load.Report{}}, {Node: "n4"}, witness,
	}})
	const want = `NODE  DISK  POOLS         LOG  PERIOD     GUEST WRITES  DISK WRITES  RATIO  PER DAY
n1    sda   default,fast  -    4.0 days   40 GiB        100 GiB      2.5    25 GiB
n1    sdb   -             yes  1m30s      0 B           20 MiB       -      -
n2    ?     default       yes  1.5 hours  30 MiB        ?            -      -

DISK WRITES is the kernel's count for the whole disk, including its other users.
A disk is unknown (?) on ZFS, and for a pool that is not mounted or whose path is a symbolic link.
n2 does not answer: its last values are shown
n3 runs an older version of trinas: its disks are missing
n4 has sent no statistics: its disks are missing
`
	if got := wearText(wear); err != nil || got != want {
		t.Errorf("%v, got\n%s\nwant\n%s", err, got, want)
	}
	witness.Self = true
	for advice, self := range map[string]control.NodeLoad{
		"ask a node that stores data": witness,
		"upgrade trinas on this node": {Node: "n1", Self: true, Answers: true, Load: &load.Report{}},
	} {
		if _, err := wearOf(control.Load{Nodes: []control.NodeLoad{self, {Node: "n2"}}}); err == nil || !strings.Contains(err.Error(), advice) {
			t.Errorf("got %v, want %q", err, advice)
		}
	}
}
