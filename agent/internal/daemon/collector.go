package daemon

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
)

// This file adapts Go's garbage collector to the size of the heap.
//
// A fixed memory limit makes the collector run without pause once the live heap reaches it. Without
// a limit, the heap grows to twice its live size, which wastes gigabytes with large tables. So the
// limit is memory.limit plus the tables for as long as that leaves enough headroom for garbage.
// Otherwise the heap may exceed its live size by that headroom. This second rule needs no estimate,
// so it also covers the log's index, and a table that is still being loaded.

// headroomFor returns the least memory to leave for garbage: a tenth of the live heap, and at least
// a quarter of memory.limit. Tables that are copied on write leave gaps that other objects cannot
// use. These count towards the tenth, but for no more than half of it.
func headroomFor(limitBytes int64, use heapUse) int64 {
	return max(use.liveBytes/10-use.gapBytes, use.liveBytes/20, limitBytes/4)
}

// heapUse is the memory of the Go runtime after a collection.
type heapUse struct {
	liveBytes     int64
	overheadBytes int64 // stacks, the runtime's metadata, and gapBytes
	gapBytes      int64 // the gaps between objects, which cannot be returned to the kernel
}

// collectorSettings are the runtime's two controls. A collection ends before either is exceeded.
type collectorSettings struct {
	limitBytes int64 // GOMEMLIMIT
	percent    int   // GOGC
}

// defaultPercent is Go's default. 25, 50 and 400 gained nothing or cost speed.
const defaultPercent = 100

// settingsFor returns the settings for memory.limit, the estimated size of the tables, and the
// heap's actual use.
func settingsFor(limitBytes, tableBytes int64, use heapUse) collectorSettings {
	headroom := headroomFor(limitBytes, use)
	needed := use.liveBytes + use.overheadBytes
	if budget := limitBytes + tableBytes; needed+headroom <= budget {
		return collectorSettings{budget, defaultPercent}
	}
	// The percentage triggers the collections here. The limit could not: it has to include the gaps
	// between objects, and new garbage leaves new gaps, so it would rise with every collection. It
	// only makes the runtime return unused memory to the kernel promptly.
	percent := (100*headroom + use.liveBytes/2) / max(use.liveBytes, 1)
	return collectorSettings{needed + headroom*3/2, int(min(percent, defaultPercent))}
}

func readHeapUse() heapUse {
	samples := []metrics.Sample{
		{Name: "/gc/heap/live:bytes"},
		{Name: "/memory/classes/total:bytes"},
		{Name: "/memory/classes/heap/objects:bytes"},
		{Name: "/memory/classes/heap/free:bytes"},
		{Name: "/memory/classes/heap/released:bytes"},
		{Name: "/memory/classes/heap/unused:bytes"},
	}
	metrics.Read(samples)
	value := func(i int) int64 { return int64(samples[i].Value.Uint64()) }
	return heapUse{liveBytes: value(0), overheadBytes: value(1) - value(2) - value(3) - value(4), gapBytes: value(5)}
}

// startTuning runs tuneCollector for whichever run is current, until stop is called.
func (p *process) startTuning() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var tuning sync.WaitGroup
	tuning.Go(func() {
		tuneCollector(ctx, int64(p.options.Config.Memory.Limit), func() int64 { return p.current.Load().tableMemory() })
	})
	return func() {
		cancel()
		tuning.Wait()
	}
}

// tuneCollector updates the collector's settings after each collection, until ctx ends. It uses no
// timer, so it does not wake an idle agent.
func tuneCollector(ctx context.Context, limitBytes int64, tableBytes func() int64) {
	collected := make(chan struct{}, 1)
	var current collectorSettings
	for {
		// The object has a pointer, so that the runtime does not allocate it together with others.
		runtime.AddCleanup(new(*byte), func(c chan struct{}) { c <- struct{}{} }, collected)
		// Each change stops the world briefly.
		next := settingsFor(limitBytes, tableBytes(), readHeapUse())
		if next.limitBytes != current.limitBytes {
			debug.SetMemoryLimit(next.limitBytes)
		}
		if next.percent != current.percent {
			debug.SetGCPercent(next.percent)
		}
		current = next
		select {
		case <-collected:
		case <-ctx.Done():
			return
		}
	}
}

// tableMemory returns the estimated size of the node's tables, rounded down to whole MiB so that it
// seldom changes. It returns 0 until the node is open.
func (d *daemon) tableMemory() int64 {
	node := d.currentNode()
	if node == nil {
		return 0
	}
	return node.TableMemory() >> 20 << 20
}
