package check

import (
	"testing"

	"trinas/agent/config"
	"trinas/agent/internal/sizing"
	"trinas/replica/disk"
)

// largeNode is a node with the default configuration, 64 GiB of memory and 40 TiB of data.
func largeNode() (Subject, sizing.Machine) {
	s := subject()
	s.Config.Memory.Limit, s.DataBytes, s.TableBytes = 300*config.MiB, 40<<40, 6<<30
	space := disk.Space{TotalBytes: 60 << 40}
	return s, sizing.Machine{Memory: 64 * config.GiB, Data: space, Log: space}
}

// Goal: the defaults pass on a large node, and each limit that is too small is named with its cause
// and the next step. A small node with small limits gets no warning.
func TestLimits_Judge(t *testing.T) {
	resync := func(s Subject, _ sizing.Machine) Finding { return judgeResync(s) }
	verify := func(s Subject, _ sizing.Machine) Finding { return judgeVerify(s) }
	type machine = sizing.Machine
	for _, c := range []struct {
		judge  func(Subject, machine) Finding
		change func(*Subject, *machine)
		want   string
	}{
		{judgeLog, nil, "ok|log.limit is 64 GiB (auto)"},
		{judgeLog, func(s *Subject, _ *machine) { s.Config.Log.Limit = 2 * config.GiB },
			`warning|after a reboot under load ("auto" would be 64 GiB)|log.limit = "auto"`},
		{judgeLog, func(s *Subject, _ *machine) { s.Config.Log.Limit, s.DataBytes = 2*config.GiB, 1<<30 }, "ok|after a reboot"},
		{judgeLog, func(s *Subject, _ *machine) { s.Config.Log.Limit = 16 * config.GiB }, "ok|log.limit is 16 GiB"},
		{judgeLog, func(s *Subject, m *machine) {
			s.Config.Log.Limit, m.Log = 2*config.GiB, disk.Space{TotalBytes: 4 << 30, Device: 2}
		}, "ok|log.limit is 2.0 GiB"},
		{judgeLog, func(s *Subject, m *machine) {
			s.Config.Log.Limit, m.Log = 16*config.GiB, disk.Space{TotalBytes: 4 << 30, Device: 2}
		}, "warning|/var/lib/trinas/log has only 4.0 GiB|enlarge"},

		{judgeTables, nil, "ok|memory.tables is 32 GiB (auto), and the tables of this node's replicas take 6.0 GiB"},
		{judgeTables, func(s *Subject, _ *machine) { s.Config.Memory.Tables = 7 * config.GiB }, "warning|will be refused|raise memory.tables"},
		{judgeTables, func(s *Subject, _ *machine) { s.Config.Memory.Tables = 5 * config.GiB }, "error|are refused|delete snapshots"},
		{judgeTables, func(_ *Subject, m *machine) { m.GroupMemory = 10 * config.GiB }, "error|is 5.0 GiB (auto)|MemoryMax="},
		{judgeTables, func(_ *Subject, m *machine) { m.Memory = 0 }, "ok|unlimited"},

		{judgeGroupMemory, func(_ *Subject, m *machine) { m.GroupMemory = 3 * config.GiB }, "warning|limits it to 3.0 GiB|systemctl edit"},
		{judgeGroupMemory, func(s *Subject, m *machine) { m.GroupMemory, s.TableBytes = 3*config.GiB, 1<<20 }, "ok|limits it to 3.0 GiB"},

		{resync, nil, "ok|resync.rate is 256 MiB/s (auto)"},
		{resync, func(s *Subject, _ *machine) { s.Config.Resync.Rate = 256 * config.MiB }, "ok|resync.rate is 256 MiB/s"},
		{resync, func(s *Subject, _ *machine) { s.Config.Resync.Rate = 0 }, "ok|unlimited"},
		{resync, func(s *Subject, _ *machine) { s.Config.Resync.Rate = 32 * config.MiB }, "warning|40 TiB would take 15.2 days|raise resync.rate"},

		{verify, nil, "ok|verify.rate is 139 MiB/s (auto)"},
		{verify, func(s *Subject, _ *machine) { s.Config.Verify.Rate = 32 * config.MiB },
			`warning|takes 15.2 days, but verify.interval is 7.0 days|verify.rate = "auto"`},
		{verify, func(s *Subject, _ *machine) { s.Config.Verify = config.Verify{Rate: 32 * config.MiB} }, "ok|32 MiB/s"},
		{verify, func(s *Subject, _ *machine) { s.Config.Verify.Rate = 0 }, "ok|unlimited"},
	} {
		s, m := largeNode()
		if c.change != nil {
			c.change(&s, &m)
		}
		s.Limits = s.limitsOn(m)
		expect(t, []Finding{c.judge(s, m)}, c.want)
	}
}

// Goal: the running agent's limits and control group count. A remote file system is not touched.
func TestLimits_Sources(t *testing.T) {
	h := fakeHost(t, map[string]string{
		"proc/self/mounts": "/dev/sda / ext4 rw 0 0\nnas:/x /nas nfs rw 0 0\n",
		"proc/7/cgroup":    "0::/trinas.service\n",
		"sys/fs/cgroup/trinas.service/memory.max": "104857600\n",
	})
	s := subject()
	s.Config.DataDir, s.Config.Memory.Limit, s.AgentPID = t.TempDir(), 300*config.MiB, 7
	s.Limits = config.Limits{LogBytes: 300 << 20, TableBytes: 50 << 20, ResyncBytesPerSecond: 397 << 20}
	expect(t, checkLimits(t.Context(), s, h),
		"ok|log.limit is 300 MiB", "ok|memory.tables is 50 MiB", "warning|limits it to 100 MiB|MemoryMax=", "ok|397 MiB/s", "ok|32 MiB/s")
	s.Config.DataDir = "/nas/trinas"
	expect(t, checkLimits(t.Context(), s, h))
}
