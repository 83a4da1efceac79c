package sizing

import (
	"os"
	"path/filepath"
	"testing"

	"trinas/agent/config"
	"trinas/replica/disk"
)

const (
	mib = config.MiB
	gib = config.GiB
	tib = config.TiB
)

// machine has the given memory and data disk, and a separate log device unless log is 0.
func machine(memory, data, log config.Size) Machine {
	m := Machine{Memory: memory, Data: disk.Space{TotalBytes: uint64(data), Device: 1}}
	if m.Log = m.Data; log != 0 {
		m.Log = disk.Space{TotalBytes: uint64(log), Device: 2}
	}
	return m
}

func TestLogLimit(t *testing.T) {
	for name, c := range map[string]struct {
		machine Machine
		want    config.Size
	}{
		"unknown":                 {Machine{}, 2 * gib},
		"tiny disk":               {machine(8*gib, 300*mib, 0), 256 * mib},
		"disk of 3 GiB":           {machine(8*gib, 3*gib, 0), 1536 * mib},
		"small disk":              {machine(8*gib, 20*gib, 0), 2 * gib},
		"500 GB":                  {machine(8*gib, 457*gib, 0), 18 * gib},
		"large disk":              {machine(64*gib, 60*tib, 0), 64 * gib},
		"little memory":           {machine(gib, 60*tib, 0), 8 * gib},
		"very little memory":      {machine(128*mib, 60*tib, 0), 2 * gib},
		"log device of 1 GiB":     {machine(8*gib, 4*tib, gib), 512 * mib},
		"log device of 2.5 GiB":   {machine(8*gib, 4*tib, 2560*mib), 2 * gib},
		"log device of 32 GiB":    {machine(8*gib, 4*tib, 32*gib), 24 * gib},
		"datasets of a ZFS pool":  {machine(8*gib, 100*gib, 60*gib), 4 * gib},
		"log device beyond data":  {machine(8*gib, 100*gib, 457*gib), 18 * gib},
		"log device without room": {machine(8*gib, 4*tib, 300*mib), 256 * mib},
	} {
		if got := c.machine.LogLimit(64 * mib); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
	if got := machine(8*gib, 20*gib, 0).LogLimit(gib); got != 4*gib {
		t.Errorf("with segments of 1GiB: %s", got)
	}
}

func defaults() config.Config {
	c := config.Default()
	c.Memory.Limit = 300 * mib
	return c
}

// Goal: on a disk of 500 GB, the half of the log and of its index that is kept for an absent node
// holds five minutes of 5,000 writes of 4 KiB per second, with a margin.
func TestLimits_Reboot(t *testing.T) {
	const entries, entryBytes = 300 * 5000 * 5 / 4, 4440
	l := machine(4*gib, 457*gib, 0).Limits(defaults())
	if l.LogBytes < int64(RebootLog) || l.LogBytes/2 < entries*entryBytes || l.LogIndexBytes/2 < entries*indexEntryBytes {
		t.Errorf("%+v", l)
	}
}

// Goal: explicit values keep their meaning, and the index follows an explicit log.limit too.
func TestLimits_Explicit(t *testing.T) {
	c := defaults()
	c.Log.Limit, c.Memory.Tables, c.Resync.Rate, c.Verify.Rate = 100*gib, 40*gib, 0, 0
	want := config.Limits{LogBytes: 100 << 30, LogIndexBytes: 600 << 20, TableBytes: 40 << 30}
	if got := machine(64*gib, 20*gib, 0).Limits(c); got != want {
		t.Errorf("%+v, want %+v", got, want)
	}
	c.Log.Limit = 256 * mib
	if got := machine(64*gib, 20*gib, 0).Limits(c).LogIndexBytes; got != 300<<20/8 {
		t.Errorf("the index of a small log has %d bytes", got)
	}
	if explicit, auto := BaseVerifyRate(c.Verify), BaseVerifyRate(defaults().Verify); explicit != 0 || auto != 32<<20 {
		t.Errorf("verify.rate: %d and %d", explicit, auto)
	}
}

func TestLimits_TablesAndResync(t *testing.T) {
	for group, want := range map[config.Size]config.Size{0: 32 * gib, 3 * gib: 1536 * mib, tib: 32 * gib} {
		if got := (Machine{Memory: 64 * gib, GroupMemory: group}).Limits(defaults()).TableBytes; got != int64(want) {
			t.Errorf("control group of %s: tables of %d bytes, want %s", group, got, want)
		}
	}
	for gbit, want := range map[config.Size]config.Size{0: 256 * mib, 1: 256 * mib, 10: 397 * mib, 25: 993 * mib, 100: gib} {
		if got := (Machine{LinkSpeed: gbit * 1e9 / 8}).Limits(defaults()).ResyncBytesPerSecond; got != int64(want) {
			t.Errorf("%d Gbit/s: resync at %d, want %s", gbit, got, want)
		}
	}
}

func fakeHost(t *testing.T, files map[string]string) Host {
	t.Helper()
	root := t.TempDir()
	for name, text := range files {
		path := filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return Host{Root: root}
}

func TestHost_GroupMemory(t *testing.T) {
	h := fakeHost(t, map[string]string{
		"proc/1/cgroup": "0::/system.slice/trinas.service",
		"sys/fs/cgroup/system.slice/trinas.service/memory.max":  "3221225472",
		"sys/fs/cgroup/system.slice/trinas.service/memory.high": "2147483648",
		"proc/2/cgroup":                                  "0::/small.slice/a.service",
		"sys/fs/cgroup/small.slice/memory.max":           "1073741824",
		"proc/3/cgroup":                                  "0::/free",
		"sys/fs/cgroup/free/memory.max":                  "max",
		"proc/4/cgroup":                                  "5:cpu:/small.slice\n4:memory:/old\n0::/",
		"sys/fs/cgroup/memory/memory.limit_in_bytes":     "9223372036854771712",
		"sys/fs/cgroup/memory/old/memory.limit_in_bytes": "4294967296",
		"proc/5/cgroup":                                  "4:memory:/",
	})
	for pid, want := range []config.Size{0, 2 * gib, gib, 0, 4 * gib, 0} {
		if got := h.GroupMemory(pid); got != want {
			t.Errorf("process %d: %s, want %s", pid, got, want)
		}
	}
}

// Goal: the speed is that of a physical card, also below a bridge, a VLAN and a bond.
func TestHost_LinkSpeed(t *testing.T) {
	files := map[string]string{}
	for name, text := range map[string]string{
		"vmbr0/speed": "10000", "vmbr0/lower_tap100i0": "", "vmbr0/lower_bond0.5": "", "tap100i0/speed": "10000",
		"bond0.5/lower_bond0": "", "bond0/speed": "50000", "bond0/lower_eth0": "", "bond0/lower_eth1": "", "bond0/lower_down": "",
		"eth0/device": "", "eth0/speed": "25000", "eth1/device": "", "eth1/speed": "40000", "down/device": "", "down/speed": "-1",
		"loop/lower_loop": "",
	} {
		files["sys/class/net/"+name] = text
	}
	h := fakeHost(t, files)
	for name, gbit := range map[string]config.Size{"vmbr0": 25, "eth1": 40, "down": 0, "tap100i0": 0, "loop": 0, "none": 0, "": 0} {
		if got := h.linkSpeed(name, maxInterfaceDepth); got != gbit*1e9/8 {
			t.Errorf("%q: %d bytes per second, want %d Gbit/s", name, got, gbit)
		}
	}
}

// Goal: Measure finds the interface of an address, and the file system of a log that does not exist
// yet.
func TestHost_Measure(t *testing.T) {
	h := fakeHost(t, map[string]string{"proc/meminfo": "MemTotal:  1048576 kB", "sys/class/net/lo/device": "", "sys/class/net/lo/speed": "8"})
	m := h.Measure(t.TempDir(), "log", "127.0.0.1:7370", 0)
	if m.Memory != gib || m.LinkSpeed != 1e6 || m.Log.TotalBytes == 0 || m.Log.Device != m.Data.Device {
		t.Errorf("%+v", m)
	}
}

// Goal: the route to a peer gives the speed if the node's address is on no card, as in a mesh.
func TestHost_SpeedOfRoute(t *testing.T) {
	h := fakeHost(t, map[string]string{"sys/class/net/lo/device": "", "sys/class/net/lo/speed": "8"})
	if alone, routed := h.speedTo("192.0.2.77:7370", nil), h.speedTo("192.0.2.77:7370", []string{"127.0.0.2:7370", "invalid"}); alone != 0 || routed != 1e6 {
		t.Errorf("%d bytes per second without peers, and %d with them", alone, routed)
	}
}
