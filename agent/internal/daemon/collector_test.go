package daemon

import (
	"context"
	"math"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"testing"
)

func TestCollector_Settings(t *testing.T) {
	const mib = 1 << 20
	for name, c := range map[string]struct {
		tables, live, overhead, gaps, limit int64 // MiB
		percent                             int
	}{
		"start":                   {0, 0, 8, 0, 320, 100},
		"small node":              {0, 200, 20, 5, 320, 100},
		"tables":                  {144, 300, 20, 5, 464, 100},
		"table that is loading":   {0, 400, 20, 5, 540, 20},
		"huge table":              {6000, 6200, 100, 20, 7200, 10},
		"gaps after deleted data": {3000, 3200, 3000, 2900, 6440, 5},
	} {
		got := settingsFor(320*mib, c.tables*mib, heapUse{c.live * mib, c.overhead * mib, c.gaps * mib})
		if got.limitBytes != c.limit*mib || got.percent != c.percent {
			t.Errorf("%s: %d MiB and %d %%, want %d MiB and %d %%", name, got.limitBytes/mib, got.percent, c.limit, c.percent)
		}
	}
}

func runtimeMetric(name string) int64 {
	sample := []metrics.Sample{{Name: name}}
	metrics.Read(sample)
	return int64(sample[0].Value.Uint64())
}

// Goal: with a live heap far above memory.limit and no estimate of the tables, as during a start,
// the collector neither thrashes nor lets the heap double. Method: the real runtime, and a table
// whose leaves are replaced at scattered positions.
func TestCollector_FollowsHeap(t *testing.T) {
	const limit, leafBytes, leaves = 64 << 20, 4 << 10, 64 << 10
	const tableBytes = leafBytes * leaves
	defer debug.SetMemoryLimit(math.MaxInt64)
	defer debug.SetGCPercent(defaultPercent)
	var tuning sync.WaitGroup
	defer tuning.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	tuning.Go(func() { tuneCollector(ctx, limit, func() int64 { return 0 }) })

	table := make([]*[leafBytes]byte, leaves)
	for i := range table {
		table[i] = new([leafBytes]byte)
	}
	before := runtimeMetric("/gc/cycles/total:gc-cycles")
	for i := range 4 * leaves {
		table[i*7919%leaves] = new([leafBytes]byte)
	}
	// Four times the table in garbage makes 64 collections at a quarter of the limit each.
	cycles := runtimeMetric("/gc/cycles/total:gc-cycles") - before
	goLimit, percent := runtimeMetric("/gc/gomemlimit:bytes"), runtimeMetric("/gc/gogc:percent")
	if cycles > 100 || goLimit < tableBytes+limit/4 || percent > 10 {
		t.Errorf("%d collections, a limit of %d MiB and GOGC=%d for a table of %d MiB", cycles, goLimit>>20, percent, tableBytes>>20)
	}
	runtime.KeepAlive(table)
}
