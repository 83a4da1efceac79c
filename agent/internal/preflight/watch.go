package preflight

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"trinas/agent/internal/problem"
	"trinas/replica"
)

const watchInterval = 30 * time.Second

// Watcher repeats Run in the running agent, so that a mistake is reported on the day on which it is made.
// The zero value has no problems.
type Watcher struct {
	problem atomic.Pointer[replica.Problem]
}

// Run ends with ctx, unless a disk hangs. So nobody may wait for it.
func (w *Watcher) Run(ctx context.Context, node string, s Subject, scope Scope) {
	s.skipPools = true
	tick := time.NewTicker(watchInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if fault := Run(s, scope); fault != nil {
			w.problem.Store(new(fault.Problem(node)))
		} else {
			w.problem.Store(nil)
		}
	}
}

// Problems returns the result of the last check. It never blocks.
func (w *Watcher) Problems() []replica.Problem {
	if p := w.problem.Load(); p != nil {
		return []replica.Problem{*p}
	}
	return nil
}

// Problem returns the fault as a health problem of a node whose agent is running.
func (f *Fault) Problem(node string) replica.Problem {
	return problem.RestartFails.Problem(replica.ProblemObject{Nodes: node}, "on "+node+": "+f.Next, "node %s would not restart properly: %s", node, f.Cause)
}

// Reported returns the problem that a node's Watcher has found, even if it is muted.
func Reported(h replica.ClusterHealth, node string) (p replica.Problem, ok bool) {
	all := slices.Clone(h.Problems)
	for _, muted := range h.Muted {
		all = append(all, muted.Problem)
	}
	if i := slices.IndexFunc(all, func(p replica.Problem) bool { return problem.RestartFails.Matches(p) && p.Object.Nodes == node }); i >= 0 {
		return all[i], true
	}
	return p, false
}
