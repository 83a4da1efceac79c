package daemon

import (
	"context"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"sync/atomic"
	"testing"
	"weak"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
)

// Goal: a run that has ended is freed with its node, whose tables can take gigabytes. Method: an agent
// that tunes the garbage collector, as the packaged one does, loses its data directory and gets it back.
func TestRunAll_FreesEndedRuns(t *testing.T) {
	t.Cleanup(func() {
		debug.SetMemoryLimit(math.MaxInt64)
		debug.SetGCPercent(defaultPercent)
	})
	agents := agenttest.StartCluster(t, 3, runWithStateDir)
	third := agents[2]
	dir, away := third.Config.DataDir, third.Config.DataDir+".away"
	t.Cleanup(func() { os.RemoveAll(away) })
	_, err := agents[0].CreateVolume(t.Context(), "vm", 3)
	must(t, err)
	agenttest.WaitFor(t, third.Client, "health", isHealthy)
	must(t, third.Stop())
	var started atomic.Pointer[process]
	client, _ := agenttest.Start(t, third.Config, func(ctx context.Context, c config.Config) error {
		o := testOptions(withStateDir(c))
		o.OwnsProcess = true
		d := newDaemon(o)
		started.Store(d.process)
		return d.runAll(ctx)
	})
	agenttest.WaitFor(t, client, "health", isHealthy)

	endRun := func(name, from, to string, hasEnded func(control.Status) bool) {
		t.Helper()
		agenttest.WriteFile(t, third.Config.NFS.Listen[0], "written in the "+name)
		current := &started.Load().current
		run, node := weak.Make(current.Load()), weak.Make(current.Load().currentNode())
		must(t, os.Rename(from, to))
		agenttest.WaitFor(t, client, "end of the "+name, hasEnded)
		agenttest.WaitFor(t, client, "release of the "+name+"'s memory", func(control.Status) bool {
			runtime.GC()
			return run.Value() == nil && node.Value() == nil
		})
	}
	endRun("first run", dir, away, isDiskless)
	endRun("diskless run", away, dir, isHealthy)
}
