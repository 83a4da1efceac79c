package monitor

import (
	"fmt"
	"time"

	"trinas/agent/internal/filesystem"
	"trinas/agent/load"
	"trinas/replica"
)

const (
	// nearFullPercent is where Ceph warns too (nearfull).
	nearFullPercent = 85
	// syncEvery is how often the ZFS properties of the data directory are read.
	syncEvery = time.Minute
)

// machineProblems finds the reasons for trinas health that lie in this machine.
type machineProblems struct {
	node, dataDir string
	syncDisabled  func(dir string) (dataset string, disabled bool)

	read     time.Time
	unsynced string // the dataset, as of then; "": there is none
}

func newMachineProblems(node, dataDir string) *machineProblems {
	return &machineProblems{node: node, dataDir: dataDir, syncDisabled: filesystem.SyncDisabled}
}

func (m *machineProblems) find(r *load.Report) (problems []replica.Problem) {
	if m.dataDir != "" && time.Since(m.read) >= syncEvery {
		m.read = time.Now()
		m.unsynced, _ = m.syncDisabled(m.dataDir)
	}
	if m.unsynced != "" {
		problems = append(problems, replica.Problem{Severity: replica.Critical, Check: "sync-disabled", Object: replica.ProblemObject{Nodes: m.node},
			Text: fmt.Sprintf("the ZFS dataset %s on %s has sync=disabled, so a power failure loses acknowledged writes", m.unsynced, m.node),
			Next: fmt.Sprintf("on %s: zfs set sync=standard %s", m.node, m.unsynced)})
	}
	if c := r.Capacity; c.TotalBytes > 0 && c.Percent() >= nearFullPercent {
		problems = append(problems, replica.Problem{Severity: replica.Warning, Check: "node-near-full", Object: replica.ProblemObject{Nodes: m.node},
			Text: fmt.Sprintf("the file system of the data directory on %s is %.0f %% full", m.node, c.Percent()),
			Next: "delete images or snapshots, discard unused blocks, or enlarge the file system"})
	}
	return problems
}
