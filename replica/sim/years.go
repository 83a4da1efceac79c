package sim

import (
	"encoding/json"
	"maps"
	"math"
	"path"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/internal/datadir"
	"trinas/test/need"
)

// This file has what the tests of make years share. Each runs one workload twice: briefly for a young
// cluster, and for the events of five years. Both end with the same contents, and must then cost the same.

// FiveYears is how far those tests advance the wall clocks. A node renews its certificate within it.
const FiveYears = (5*365 + 30) * 24 * time.Hour

// YearsShare returns the share of a number of events that YEARS_PERCENT asks for. Without that variable,
// it skips the test.
func YearsShare(t testing.TB, events int) int {
	t.Helper()
	text := need.Target(t, "years", "YEARS_PERCENT")
	percent, err := strconv.Atoi(text)
	if err != nil || percent < 1 {
		t.Fatalf("YEARS_PERCENT=%q is not a positive whole number: correct it", text)
	}
	return events * percent / 100
}

const (
	smallSegmentBytes = 256 << 10
	smallLogBytes     = 4 * smallSegmentBytes
	checkpointEvery   = 10 * time.Second
	// logCeilingBytes adds the spare segments, the ballast, and the 16 freed ones that may wait to be recycled.
	logCeilingBytes = smallLogBytes + 20*smallSegmentBytes
	// logReadBytes allows for the unsealed and the spare segments, and for the indexes of the others.
	logReadBytes = 6 * smallSegmentBytes
)

// SmallLog is an option of New. The log grows to its limit in any cluster, and this one is reached soon.
// Checkpoints are frequent too.
func SmallLog(o *replica.Options) {
	o.SegmentBytes, o.LogBytes, o.CheckpointInterval = smallSegmentBytes, smallLogBytes, checkpointEvery
}

// AgeSnapshots makes the trash and the points older, as if a node that is down had counted that time.
func (c *Cluster) AgeSnapshots(node uint64, by time.Duration) {
	c.t.Helper()
	var file struct {
		Volumes map[string]map[string]time.Duration `json:"volumes"`
	}
	fsys := c.nodes[node-1].disk.FS()
	raw, err := disk.ReadFile(fsys, datadir.AgesFile)
	if err == nil {
		err = json.Unmarshal(raw, &file)
	}
	for _, ages := range file.Volumes {
		for name := range ages {
			ages[name] += by
		}
	}
	if err == nil {
		raw, err = json.Marshal(file)
	}
	if err == nil {
		err = disk.ReplaceFile(fsys, datadir.AgesFile, datadir.AddChecksum(raw))
	}
	if err != nil {
		c.t.Fatalf("change the ages on node %d: %v", node, err)
	}
}

// Footprint has what a cluster stores and the work that it does, by the name of each figure.
type Footprint map[string]figure

// figure is one measurement. An old cluster's may exceed a young one's by slack, or reach ceiling.
type figure struct{ value, slack, ceiling int64 }

const (
	// fixedTablesBytes allows for the tables of a node that fill up to a fixed size: 1,024 incarnations and
	// four former certificates.
	fixedTablesBytes = 28 << 10
	// repliesBytes allows for the cached replies of one client.
	repliesBytes = 256 * 22
)

// Footprint measures node 1 once the cluster is at rest, and then stops all nodes. The cluster must have
// a SmallLog. clients is how many may have fewer than 256 cached replies in a young cluster. Besides the
// status, it measures the given queries. No other test may run meanwhile, since allocations are counted.
func (c *Cluster) Footprint(clients int, queries map[string]func() any) Footprint {
	c.t.Helper()
	f, n, slack := Footprint{}, c.Node(1), int64(fixedTablesBytes+clients*repliesBytes)
	for _, v := range n.Exports() {
		if c.Primary(v.ID) == 1 { // a query costs more on another node
			continue
		}
		if err := n.Transfer(c.t.Context(), v.Name, n.Name()); err != nil {
			c.t.Fatal(err)
		}
	}
	time.Sleep(3 * checkpointEvery) // for the merges, and the checkpoints that free their sources
	for _, v := range n.Stats().Volumes {
		f.add("files in the tables", figure{value: int64(v.Files)})
		f.add("bytes of the tables in memory", figure{value: v.TableBytes, slack: 1 << 10})
		f.add("bytes used in the volumes", figure{value: int64(v.UsedBytes)})
	}
	for _, v := range n.Exports() {
		snapshots, err := n.SnapshotsNamed(c.t.Context(), v.ID, "")
		if err != nil {
			c.t.Fatal(err)
		}
		f.add("snapshots", figure{value: int64(len(snapshots))})
		f.add("settings", figure{value: int64(len(n.Settings(v.ID)))})
	}
	f.add("bytes on the disk", figure{slack: slack})
	f.add("bytes of the log", figure{ceiling: logCeilingBytes})
	c.addFiles(f, c.nodes[0].disk.FS(), ".")
	c.addQuery(f, "status", func() any { return n.Status(c.t.Context()) })
	for _, name := range slices.Sorted(maps.Keys(queries)) {
		c.addQuery(f, name, queries[name])
	}
	c.Close()
	c.addStart(f, "a start", slack)
	c.Crash(1)
	c.addStart(f, "a start after a crash", slack)
	c.Close()
	return f
}

func (f Footprint) add(name string, more figure) {
	sum := f[name]
	f[name] = figure{sum.value + more.value, sum.slack + more.slack, sum.ceiling + more.ceiling}
}

func isInLog(name string) bool { return strings.HasPrefix(name, datadir.LogDir+"/") }

// addFiles leaves out directories, of which a volume has up to 256 for its objects.
func (c *Cluster) addFiles(f Footprint, fsys disk.FS, dir string) {
	names, err := fsys.List(dir)
	if err != nil {
		c.t.Fatal(err)
	}
	for _, name := range names {
		name = path.Join(dir, name)
		switch info, err := fsys.Stat(name); {
		case err != nil:
			c.t.Fatal(err)
		case info.Dir:
			c.addFiles(f, fsys, name)
		case isInLog(name):
			f.add("bytes of the log", figure{value: info.SizeBytes})
		case name == datadir.LastQuorumFile: // a node may have run for ten minutes before it has this file
			f.add("bytes on the disk", figure{value: info.AllocatedBytes})
		default:
			f.add("files on the disk", figure{value: 1})
			f.add("bytes on the disk", figure{value: info.AllocatedBytes})
		}
	}
}

// addQuery takes the cheapest of several calls, because the nodes' background work is counted too.
func (c *Cluster) addQuery(f Footprint, name string, query func() any) {
	var answer any
	count, bytes, least := int64(math.MaxInt64), int64(math.MaxInt64), time.Duration(math.MaxInt64)
	for range 10 {
		w := measure(func() { answer = query() })
		count, bytes, least = min(count, w.allocations), min(bytes, w.bytes), min(least, w.cpu)
	}
	raw, err := json.Marshal(answer)
	if err != nil {
		c.t.Fatal(err)
	}
	f.add(name+": bytes of the answer", figure{value: int64(len(raw)), slack: int64(len(raw) / 10)})
	f.add(name+": allocations", figure{value: count, slack: count / 4})
	f.add(name+": bytes allocated", figure{value: bytes, slack: bytes / 4})
	f.add(name+": µs of CPU time, not compared", figure{value: least.Microseconds(), ceiling: math.MaxInt64})
}

// addStart starts node 1, and counts what it reads until it is open.
func (c *Cluster) addStart(f Footprint, name string, slackBytes int64) {
	var opened, read, logRead atomic.Int64
	c.nodes[0].disk.OnOp(func(op, file string, _, n int64) error {
		switch {
		case op == "read" && isInLog(file):
			logRead.Add(n)
		case op == "read":
			read.Add(n)
		case op == "open" && !isInLog(file):
			opened.Add(1)
		}
		return nil
	})
	w := measure(func() { c.Start(1) })
	f.add(name+": files opened", figure{value: opened.Load(), slack: 2})
	f.add(name+": bytes read", figure{value: read.Load(), slack: slackBytes})
	f.add(name+": bytes read from the log", figure{value: logRead.Load(), ceiling: logReadBytes})
	f.add(name+": µs of CPU time, not compared", figure{value: w.cpu.Microseconds(), ceiling: math.MaxInt64})
}

// work is what the whole process has done during a call.
type work struct {
	allocations, bytes int64
	cpu                time.Duration
}

func measure(call func()) work {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	began := cpuTime()
	call()
	took := cpuTime() - began
	runtime.ReadMemStats(&after)
	return work{int64(after.Mallocs - before.Mallocs), int64(after.TotalAlloc - before.TotalAlloc), took}
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // it cannot fail with these arguments
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// ExpectLike prints the figures of an old cluster beside those of a young one, and fails for each that has
// grown. history says what the old one has been through.
func (f Footprint) ExpectLike(t testing.TB, young Footprint, history string) {
	t.Helper()
	t.Logf("years: %-60s %9s %9s", history, "young", "old")
	for _, name := range slices.Sorted(maps.Keys(f)) {
		was, is := young[name], f[name]
		t.Logf("years:   %-58s %9d %9d", name, was.value, is.value)
		if most := max(was.value+was.slack, was.ceiling); is.value > most {
			t.Errorf("%s: %s have grown from %d to %d, want at most %d", history, name, was.value, is.value, most)
		}
	}
}
