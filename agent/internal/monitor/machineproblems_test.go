package monitor

import (
	"strings"
	"testing"
	"testing/synctest"

	"trinas/agent/load"
	"trinas/replica"
)

// Goal: a file system that is 85 % full is a warning, sync=disabled is critical, and load is nothing.
func TestMachineProblems(t *testing.T) {
	m := newMachineProblems("n1", t.TempDir())
	if got := m.find(&load.Report{CPUPercent: 100, Capacity: load.Amount{UsedBytes: 84, TotalBytes: 100}}); len(got) > 0 {
		t.Errorf("busy and 84 %% full: %+v", got)
	}
	m = &machineProblems{node: "n1", dataDir: "/tank/trinas", syncDisabled: func(string) (string, bool) { return "tank/trinas", true }}
	got := settled(t, m, &load.Report{Capacity: load.Amount{UsedBytes: 85, TotalBytes: 100}})
	if len(got) != 2 || got[0].Severity != replica.Critical || !strings.Contains(got[0].Next, "zfs set sync=standard tank/trinas") ||
		got[1].Severity != replica.Warning || !strings.Contains(got[1].Text, "85 % full") {
		t.Errorf("85 %% full, with sync=disabled: %+v", got)
	}
}

// settled returns the problems once the looks at the datasets have ended.
func settled(t *testing.T, m *machineProblems, r *load.Report) (problems []replica.Problem) {
	synctest.Test(t, func(*testing.T) {
		m.find(r)
		synctest.Wait()
		problems = m.find(r)
	})
	return problems
}

// Goal: each named pool has its own problems. An unavailable one is not touched, and one that hangs holds
// up nothing.
func TestMachineProblems_Pools(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hangs := make(chan struct{})
		defer close(hangs)
		m := &machineProblems{node: "n1", syncDisabled: func(dir string) (string, bool) {
			switch dir {
			case "/gone":
				t.Error("an unavailable pool was touched")
			case "/hangs":
				<-hangs
			case "/tank":
				return "tank/bulk", true
			}
			return "", false
		}}
		r := &load.Report{Pools: namedPools([]replica.PoolStatus{
			{Name: replica.DefaultPool, Path: "/data", TotalBytes: 100},
			{Name: "gone", Path: "/gone", Unavailable: "it is missing"},
			{Name: "hangs", Path: "/hangs", TotalBytes: 100, FreeBytes: 16},
			{Name: "full", Path: "/full", TotalBytes: 100, Lack: "it is full"},
			{Name: "hdd", Path: "/tank", TotalBytes: 100, FreeBytes: 10},
		})}
		m.find(r)
		synctest.Wait()
		got := m.find(r)
		if len(got) != 2 || got[0].Check != "sync-disabled" || got[0].Object.Pool != "hdd" ||
			got[1].Check != "pool-near-full" || got[1].Object.Pool != "hdd" || got[1].Text != "the file system of pool hdd on n1 is 90 % full" {
			t.Errorf("the problems are %+v", got)
		}
	})
}

// Goal: the data directory's size follows the node's measurement only where that is known and smaller.
func TestLimitCapacity(t *testing.T) {
	for measured, want := range map[uint64]uint64{0: 100, 105: 100, 30: 30, 5: 10} {
		c := load.Amount{UsedBytes: 10, TotalBytes: 100}
		limitCapacity(&c, []replica.PoolStatus{{Name: replica.DefaultPool, TotalBytes: measured}, {Name: "hdd", TotalBytes: 20}})
		if c.TotalBytes != want {
			t.Errorf("measured %d: the size is %d, want %d", measured, c.TotalBytes, want)
		}
	}
}
