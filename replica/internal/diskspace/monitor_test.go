package diskspace

import (
	"strings"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/internal/local"
	"trinas/replica/internal/parttest"
	"trinas/replica/internal/pool"
)

// The monitor reports a full or unmeasurable disk once, and stops overwrites only where they need space.
func TestMonitor(t *testing.T) {
	const reserve = 256 << 20
	for name, c := range map[string]struct {
		prepare func(*disk.Mem)
		flags   group.FreeSpace
		reason  string
	}{
		"enough":                   {func(m *disk.Mem) { m.SetSpace(1 << 30) }, 0, ""},
		"full":                     {func(m *disk.Mem) { m.SetSpace(reserve / 4) }, 0, "its disk is full"},
		"full, with copy-on-write": {func(m *disk.Mem) { m.SetCopyOnWrite(true); m.SetSpace(reserve / 4) }, group.NoWrites, "overwrites need free space too"},
		"the disk does not answer": {func(m *disk.Mem) { m.Kill() }, 0, "0 MiB are free"},
	} {
		t.Run(name, func(t *testing.T) {
			parttest.Run(t, parttest.Members(1), func(t *testing.T, n *parttest.Node) {
				c.prepare(n.Mem)
				pools := pool.New(pool.Config{Env: n.Env})
				m := New(Config{Env: n.Env, Replicas: &local.Table{}, Pools: pools, ReserveBytes: reserve, SegmentBytes: 16 << 20}).Of(pools.Default())
				if got := m.Shortage(); (got == "") != (c.reason == "") || !strings.Contains(got, c.reason) {
					t.Errorf("the shortage is %q, want %q", got, c.reason)
				}
				if got := m.Free() & group.FreeSpaceFlags &^ group.HoldsBack; got != c.flags {
					t.Errorf("the flags are %b, want %b", got, c.flags)
				}
				m.Watch()
				m.Watch()
				if got, want := n.Events("no-room"), min(len(c.reason), 1); got != want || (m.AboveReserve() == 0) != (want == 1) {
					t.Errorf("%d events, want %d; %d bytes are free beyond the reserve", got, want, m.AboveReserve())
				}
			})
		})
	}
}
