package sim

import (
	"bytes"
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
	"trinas/test/need"
)

// This file measures the write path against models of fast hardware. Processors are infinitely fast here,
// so a pattern falls short of the hardware's limit only where the design makes writes wait for each other.

// hardware is what each node has.
type hardware struct {
	name string
	drive
	linkBytesPerSecond int64 // of one port, for both peers together
	linkLatency        time.Duration
}

var (
	nvmeNodes = hardware{"NVMe", drive{3e9, 50 * time.Microsecond, 32, 0}, 25e9 / 8, 25 * time.Microsecond}
	sataNodes = hardware{"SATA", drive{500e6, 200 * time.Microsecond, 32, 0}, 10e9 / 8, 50 * time.Microsecond}
)

// writePattern is the load of one guest for each volume. The guests run on the primaries' node.
type writePattern struct {
	name       string
	blockBytes int64
	depth      int
	volumes    int
	overwrites bool // otherwise it writes to holes
	// The least shares of the limit that pass. They lie a little below those under test/seeded, whose order
	// of goroutines is fixed. That order decides which small writes share a batch.
	leastOnNVMe, leastOnSATA float64
}

var writePatterns = []writePattern{
	{"4K-depth-1", 4 << 10, 1, 1, false, 0.9, 0.9},
	{"4K-depth-16", 4 << 10, 16, 1, false, 0.52, 0.5},
	{"4K-depth-128", 4 << 10, 128, 1, false, 0.7, 0.5},
	{"1M-new-depth-1", mib, 1, 1, false, 0.56, 0.66}, // it waits for both secondaries, and then for the log
	{"1M-new-depth-16", mib, 16, 1, false, 0.9, 0.8},
	{"1M-new-4-volumes", mib, 4, 4, false, 0.9, 0.8},
	{"1M-overwrite-depth-1", mib, 1, 1, true, 0.7, 0.7},
	{"1M-overwrite-depth-16", mib, 16, 1, true, 0.85, 0.45},
}

// limit returns the writes a second that the hardware allows with three copies. The primary sends each
// byte twice, and each disk writes it once. A write takes a round trip and one secondary's disk write.
func (h hardware) limit(p writePattern) float64 {
	latency := 2*h.linkLatency + transferTime(p.blockBytes, h.linkBytesPerSecond) + transferTime(p.blockBytes, h.bytesPerSecond) + h.latency
	bytesPerSecond := min(h.linkBytesPerSecond/2, h.bytesPerSecond)
	return min(float64(p.depth*p.volumes)/latency.Seconds(), float64(bytesPerSecond)/float64(p.blockBytes))
}

// modelRun is a cluster on a model of hardware, with one image in each volume.
type modelRun struct {
	*Cluster
	disks   []*modelDisk
	volumes []volume.ID
	images  []volume.Attr
	writes  []atomic.Int64 // begun, by volume
}

func newModelRun(t *testing.T, h hardware, volumes int) *modelRun {
	r := &modelRun{writes: make([]atomic.Int64, volumes)}
	r.Cluster = New(t, 67, 3, func(o *replica.Options) { o.SegmentBytes = 64 * mib })
	for i := range volumes {
		name := fmt.Sprint("v", i)
		vol := r.Volume(name)
		time.Sleep(3 * time.Second) // until all replicas are up to date
		r.must(r.Node(1).Transfer(t.Context(), name, "node1"))
		r.volumes, r.images = append(r.volumes, vol), append(r.images, r.create(vol, "image"))
	}
	r.gather() // indirect writes need to know that all nodes support them
	r.Net.SetDelay(h.linkLatency)
	r.Net.setPortSpeed(int(h.linkBytesPerSecond))
	for _, m := range r.nodes {
		d := newModelDisk(h.drive)
		m.disk.OnOp(d.hook)
		r.disks = append(r.disks, d)
	}
	return r
}

// write has each guest make count more writes to the first blocks of its image, and returns how many all
// made in a second. Small writes are scattered, and large ones sequential.
func (r *modelRun) write(p writePattern, count, blocks int64) (perSecond float64) {
	var writers sync.WaitGroup
	data, began, each := bytes.Repeat([]byte{1}, int(p.blockBytes)), time.Now(), count/int64(p.depth)
	for i := range p.volumes * p.depth {
		v, random := i%p.volumes, rand.New(rand.NewPCG(uint64(i), uint64(began.UnixNano())))
		writers.Go(func() {
			for range each {
				block := (r.writes[v].Add(1) - 1) % blocks
				if p.blockBytes < mib {
					block = random.Int64N(blocks)
				}
				op := writeOp(r.images[v], uint64(block*p.blockBytes), data)
				if res, err := r.Do(1, r.volumes[v], op, mostWait); err != nil || res.Err != volume.OK {
					r.t.Errorf("write: errno %d, %v", res.Err, err)
					return
				}
			}
		})
	}
	writers.Wait()
	return float64(each) * float64(p.depth*p.volumes) / time.Since(began).Seconds()
}

// modelScale returns by how much make bench-model enlarges the runs.
func modelScale(t *testing.T) int64 {
	scale, err := strconv.ParseInt(cmp.Or(os.Getenv("MODEL_SCALE"), "1"), 10, 64)
	if err != nil || scale < 1 {
		t.Fatalf("MODEL_SCALE=%s is not a positive number", os.Getenv("MODEL_SCALE"))
	}
	return scale
}

// Goal: the write path keeps fast disks and links busy. A run is a burst, of which the page cache takes a
// good part. make bench-model sets MODEL_SCALE to make it so many times longer.
func TestHardware_Model(t *testing.T) {
	need.LongRun(t)
	scale := modelScale(t)
	for _, h := range []hardware{nvmeNodes, sataNodes} {
		for _, p := range writePatterns {
			t.Run(h.name+"/"+p.name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { measureOnModel(t, h, p, scale) })
			})
		}
	}
}

func measureOnModel(t *testing.T, h hardware, p writePattern, scale int64) {
	r := newModelRun(t, h, p.volumes)
	count, blocks := scale*min(32*mib/p.blockBytes, 1024)/int64(p.volumes), 16<<30/p.blockBytes
	if p.overwrites {
		blocks = count / 2
		r.write(p, blocks, blocks)
	}
	r.write(p, int64(p.depth), blocks)
	time.Sleep(time.Second) // write-back begins
	r.write(p, count/2, blocks)

	before := r.disks[1].bytesWritten()
	perSecond := r.write(p, count, blocks)
	share, perByte := perSecond/h.limit(p), float64(r.disks[1].bytesWritten()-before)/float64(count*int64(p.volumes)*p.blockBytes)
	t.Logf("model: %-4s %-22s %7.0f writes/s %5.0f MB/s %4.0f %% of the limit, %.1f bytes per byte on each disk",
		h.name, p.name, perSecond, perSecond*float64(p.blockBytes)/1e6, 100*share, perByte)
	least := p.leastOnSATA
	if h == nvmeNodes {
		least = p.leastOnNVMe
	}
	if share < least {
		t.Errorf("%.2f of the limit, and at least %.2f is expected", share, least)
	}
}

// Goal: the volumes on a fast disk store their large writes at the same time, and those on a slow disk take
// turns. Method: each indirect write first takes the processor time that the benchmark's row "stages" has
// measured. One at a time, they would reach half of the NVMe's limit.
func TestHardware_IndirectWritesOverlap(t *testing.T) {
	need.LongRun(t)
	const processorBytesPerSecond = 1e9
	p := writePattern{blockBytes: mib, depth: 8, volumes: 4}
	measure := func(h hardware, writes int64) (share float64, mostAtOnce int) {
		synctest.Test(t, func(t *testing.T) {
			r := newModelRun(t, h, p.volumes)
			var mu sync.Mutex
			atOnce := make([]int, len(r.nodes))
			count := func(node, change int) {
				mu.Lock()
				defer mu.Unlock()
				atOnce[node] += change
				mostAtOnce = max(mostAtOnce, atOnce[node])
			}
			r.write(p, 8, 1024) // only an image with some data gets indirect writes
			for i, m := range r.nodes {
				m.disk.OnOp(func(op, name string, off, n int64) error {
					if op == "writesync" && strings.Contains(name, "/objects/") {
						count(i, 1)
						defer count(i, -1)
						time.Sleep(transferTime(n, processorBytesPerSecond))
					}
					return r.disks[i].hook(op, name, off, n)
				})
			}
			r.write(p, 8, 1024)
			share = r.write(p, writes, 1024) / h.limit(p)
		})
		t.Logf("model: %-4s 1M-new-4-volumes, with processor time: %.0f %% of the limit, at most %d indirect writes at once", h.name, 100*share, mostAtOnce)
		return share, mostAtOnce
	}
	if share, _ := measure(nvmeNodes, 32); share < 0.7 {
		t.Errorf("NVMe: %.2f of the limit, and at least 0.7 is expected", share)
	}
	if _, atOnce := measure(sataNodes, 8); atOnce != 1 {
		t.Errorf("SATA: %d indirect writes at once, and one is expected", atOnce)
	}
}
