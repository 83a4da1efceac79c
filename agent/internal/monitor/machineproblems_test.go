package monitor

import (
	"strings"
	"testing"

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
	got := m.find(&load.Report{Capacity: load.Amount{UsedBytes: 85, TotalBytes: 100}})
	if len(got) != 2 || got[0].Severity != replica.Critical || !strings.Contains(got[0].Next, "zfs set sync=standard tank/trinas") ||
		got[1].Severity != replica.Warning || !strings.Contains(got[1].Text, "85 % full") {
		t.Errorf("85 %% full, with sync=disabled: %+v", got)
	}
}
