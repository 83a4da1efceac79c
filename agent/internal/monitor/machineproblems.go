package monitor

import (
	"cmp"
	"fmt"
	"sync/atomic"
	"time"

	"trinas/agent/internal/filesystem"
	"trinas/agent/internal/problem"
	"trinas/agent/load"
	"trinas/replica"
)

const (
	// nearFullPercent is where Ceph warns too (nearfull).
	nearFullPercent = 85
	// syncEvery is how often the ZFS properties of each pool are read.
	syncEvery = time.Minute
)

// machineProblems finds the reasons for trinas health that lie in this machine.
type machineProblems struct {
	node, dataDir string
	syncDisabled  func(dir string) (dataset string, disabled bool)

	syncs map[string]*syncLook // by directory
}

// syncLook is the latest look at the ZFS datasets of a directory.
type syncLook struct {
	began    time.Time
	unsynced atomic.Value // the name of a dataset with sync=disabled, or ""
}

func newMachineProblems(node, dataDir string) *machineProblems {
	return &machineProblems{node: node, dataDir: dataDir, syncDisabled: filesystem.SyncDisabled}
}

// find never waits for a disk.
func (m *machineProblems) find(r *load.Report) (problems []replica.Problem) {
	last := m.syncs
	m.syncs = map[string]*syncLook{}
	// The data directory is the pool without a name.
	for _, p := range append([]load.Pool{{Path: m.dataDir, Capacity: r.Capacity}}, r.Pools...) {
		if p.Unavailable {
			continue // the node reports that, and an access to it may hang
		}
		object := replica.ProblemObject{Nodes: m.node, Pool: p.Name}
		if dataset := m.unsynced(p.Path, last[p.Path]); dataset != "" {
			problems = append(problems, problem.SyncDisabled.Problem(object, fmt.Sprintf("on %s: zfs set sync=standard %s", m.node, dataset),
				"the ZFS dataset %s on %s has sync=disabled, so a power failure loses acknowledged writes", dataset, m.node))
		}
		if p.Capacity.Percent() < nearFullPercent || p.Full { // the node reports a full pool
			continue
		}
		kind, what := problem.NodeNearFull, "the data directory"
		if p.Name != "" {
			kind, what = problem.PoolNearFull, "pool "+p.Name
		}
		problems = append(problems, kind.Problem(object, "delete images or snapshots, discard unused blocks, or enlarge the file system or the storage below it",
			"the file system of %s on %s is %.0f %% full", what, m.node, p.Capacity.Percent()))
	}
	return problems
}

// unsynced returns the result of the last look at dir, which is nil at first. If the next look is due, it
// starts that in a goroutine, which ends within the time limit of syncDisabled.
func (m *machineProblems) unsynced(dir string, look *syncLook) (dataset string) {
	look = cmp.Or(look, &syncLook{})
	m.syncs[dir] = look
	if dir != "" && time.Since(look.began) >= syncEvery {
		look.began = time.Now()
		go func() {
			found, _ := m.syncDisabled(dir)
			look.unsynced.Store(found)
		}()
	}
	dataset, _ = look.unsynced.Load().(string)
	return dataset
}
