package main

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"trinas/test/lab"
	"trinas/test/soak/trend"
)

const (
	sampleInterval = 5 * time.Second
	mib            = 1 << 20
	// logAllowanceBytes is the most that the log's files take while no replica lags (replica/wal/DESIGN.md):
	// the retained entries, the segment being written, 16 freed segments, a spare, and the ballast.
	logAllowanceBytes = logLimitBytes/2 + (1+16+1)*segmentBytes + segmentBytes*5/4
)

// reading is what one agent uses at one moment, and the data that it holds.
type reading struct {
	at        time.Duration
	pid, disk int // disk counts the replacements

	residentBytes, heapBytes, descriptors float64
	goroutinesByFunction                  map[string]float64
	onDisk                                diskUse
	journalLines                          int
	linesPerMinute                        float64

	usedBytes, tableBytes float64 // of the volumes
}

// resource is something that must not grow with age.
type resource struct {
	name string
	// tolerance is how far its floor may rise from one quarter of a life to the next.
	tolerance float64
	sample    func(reading) trend.Sample
	// growingParts, if set, finds what has grown in a life. Without such a part, a rise is no leak.
	growingParts func([]reading, trend.Result) []string
}

var resources = []resource{
	{name: "resident memory, MiB", tolerance: 16, sample: func(r reading) trend.Sample {
		return trend.Sample{Life: r.pid, Value: r.residentBytes / mib, Explained: r.tableBytes / mib}
	}},
	{name: "live heap, MiB", tolerance: 4, sample: func(r reading) trend.Sample {
		return trend.Sample{Life: r.pid, Value: r.heapBytes / mib, Explained: r.tableBytes / mib}
	}},
	{name: "goroutines", tolerance: 8, sample: allGoroutines, growingParts: growingGoroutines},
	{name: "descriptors", tolerance: 8, sample: func(r reading) trend.Sample { return trend.Sample{Life: r.pid, Value: r.descriptors} }},
	{name: "files", tolerance: 8, sample: func(r reading) trend.Sample { return trend.Sample{Life: r.disk, Value: float64(r.onDisk.files)} }},
	{name: "disk use, MiB", tolerance: 16, sample: func(r reading) trend.Sample {
		all := float64(r.onDisk.bytes)
		return trend.Sample{Life: r.disk, Value: all / mib, Explained: (all - r.onDisk.unexplainedBytes(r.usedBytes)) / mib}
	}},
	// The guests delete as much as they write, and the points and the trash expire.
	{name: "the volumes' used space, MiB", tolerance: 64, sample: func(r reading) trend.Sample { return trend.Sample{Life: r.disk, Value: r.usedBytes / mib} }},
	{name: "journal lines per minute", tolerance: 5, sample: func(r reading) trend.Sample { return trend.Sample{Value: r.linesPerMinute} }},
}

// series returns a resource's samples from the readings between two times.
func (res resource) series(readings []reading, from, to time.Duration) (samples []trend.Sample) {
	for _, r := range readings {
		if from <= r.at && r.at <= to {
			s := res.sample(r)
			s.At = r.at
			samples = append(samples, s)
		}
	}
	return samples
}

// diskUse describes a node's data directory and pool together. bytes includes logBytes, and files leaves out the log's.
type diskUse struct {
	files           int
	bytes, logBytes int64
}

// unexplainedBytes is what neither the volumes' data nor the log's allowance accounts for.
func (u diskUse) unexplainedBytes(usedBytes float64) float64 {
	return float64(u.bytes-min(u.logBytes, logAllowanceBytes)) - usedBytes
}

// measureDisks skips the files that disappear meanwhile.
func measureDisks(n *lab.Node) (use diskUse) {
	count := func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return nil
		}
		info, err := entry.Info()
		if err != nil {
			return nil
		}
		allocated := info.Sys().(*syscall.Stat_t).Blocks * 512
		use.bytes += allocated
		if strings.HasPrefix(path, n.DataDir()+"/log/") {
			use.logBytes += allocated
		} else {
			use.files++
		}
		return nil
	}
	_ = errors.Join(filepath.WalkDir(n.DataDir(), count), filepath.WalkDir(poolDir(n), count)) // count returns none
	return use
}

// recorder samples the agents.
type recorder struct {
	began time.Time
	stop  func() // returns when the sampling has ended

	mu       sync.Mutex
	disks    map[string]int
	readings map[string][]reading // by node
}

func startRecorder(ctx context.Context, nodes []*lab.Node, began time.Time) *recorder {
	ctx, cancel := context.WithCancel(ctx)
	var samplers sync.WaitGroup
	r := &recorder{began: began, disks: map[string]int{}, readings: map[string][]reading{}}
	r.stop = func() {
		cancel()
		samplers.Wait()
	}
	for _, n := range nodes {
		samplers.Go(func() {
			for tick := time.Tick(sampleInterval); ; {
				select {
				case <-tick:
					r.sample(ctx, n)
				case <-ctx.Done():
					return
				}
			}
		})
	}
	return r
}

func (r *recorder) newDisk(n *lab.Node) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.disks[n.Name]++
}

// sample leaves a gap while an agent is down or has no replica.
func (r *recorder) sample(ctx context.Context, n *lab.Node) {
	now, err := read(ctx, n)
	if err != nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	now.at, now.disk = time.Since(r.began), r.disks[n.Name]
	earlier := r.readings[n.Name]
	if len(earlier) > 0 {
		before := earlier[max(0, len(earlier)-int(time.Minute/sampleInterval))]
		now.linesPerMinute = float64(now.journalLines-before.journalLines) / max(1, (now.at-before.at).Minutes())
	}
	r.readings[n.Name] = append(earlier, now)
}

func read(ctx context.Context, n *lab.Node) (reading, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*sampleInterval)
	defer cancel()
	r := reading{pid: n.PID()}
	// After a collection, the heap holds only what is live.
	if _, err := n.Pprof(ctx, "heap?gc=1"); err != nil {
		return r, err
	}
	dump, err := n.Pprof(ctx, "goroutine")
	if err != nil {
		return r, err
	}
	if r.goroutinesByFunction, err = countGoroutines(dump); err != nil {
		return r, err
	}
	metrics, err := n.Metrics(ctx)
	for name, into := range map[string]*float64{
		"process_resident_memory_bytes": &r.residentBytes,
		"go_memstats_heap_alloc_bytes":  &r.heapBytes,
		"process_open_fds":              &r.descriptors,
		"trinas_volume_used_bytes":      &r.usedBytes,
		"trinas_volume_table_bytes":     &r.tableBytes,
	} {
		if err == nil && !(n.Witness && strings.HasPrefix(name, "trinas_volume_")) {
			*into, err = metrics.Sum(name)
		}
	}
	journal, journalErr := os.ReadFile(n.LogFile())
	r.journalLines, r.onDisk = bytes.Count(journal, []byte("\n")), measureDisks(n)
	return r, errors.Join(err, journalErr)
}
