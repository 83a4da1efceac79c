package sim

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

const (
	mixedFaults = 8   // of one run
	longRun     = 200 // seeds in which every situation has to occur
)

// Goal: no wrong byte, wherever features meet recovery. This is the main simulation: whatever touches data belongs in it.
//
// Method: on three nodes, or two and a witness, a workload writes sectors and MiB, discards, resizes, snapshots, rolls back, clones, deletes
// and restores from the trash
// (mixedwork_test.go), and primaries merge behind it. Meanwhile nodes lose power, run out of space or quota, need resyncs, apply slowly, get their links late, hand over and
// are recovered by force (mixedfaults_test.go), and their files are damaged (mixeddamage_test.go). A model of the bytes is compared with every read, with a rescue of every crashed disk and with what a
// forced recovery serves (mixedrecovery_test.go). Replicas must have equal tables all the time, and equal objects in the end. The rare situations
// that runs reach are counted (mixedwatch_test.go): a long run fails if one never occurs.
//
// A steady guest on each node checks all the time that long waits are reported. Each run has a half-broken node at least once, and the
// guests of the others must continue within 10 s (waits_test.go).
//
// make sim SEEDS=n FIRST=x
func TestMixed(t *testing.T) {
	t.Parallel()
	seeds, first := envInt("SEEDS", 20), envInt("FIRST", 1)
	if testing.Short() {
		seeds = 2
	}
	var mu sync.Mutex
	reached := map[situation]int{}
	t.Cleanup(func() { // after the parallel subtests
		for _, s := range situations() {
			t.Logf("%4d of %d runs: %s", reached[s], seeds, s)
			if reached[s] == 0 && seeds >= longRun && !t.Failed() {
				t.Errorf("no run reached this: %s", s)
			}
		}
	})
	for seed := first; seed < first+seeds; seed++ {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			t.Parallel()
			m := &mixed{scratch: t.TempDir(), watch: &watch{seen: map[situation]bool{}}}
			defer func() { // also when the bubble has failed, which ends this goroutine
				if t.Failed() {
					t.Logf("%s\nseed %d at commit %s; repeat: make sim SIM=TestMixed FIRST=%[2]d SEEDS=1", strings.Join(m.story, "\n"), seed, commit())
				}
			}()
			synctest.Test(t, func(t *testing.T) { m.run(t, uint64(seed)) })
			mu.Lock()
			defer mu.Unlock()
			for s, seen := range m.watch.seen {
				if seen {
					reached[s]++
				}
			}
		})
	}
}

// mixed is one run of it.
type mixed struct {
	t       *testing.T
	c       *Cluster
	rng     *rand.Rand // of the faults
	vol     volume.ID
	scratch string // for rescues

	dataNodes uint64 // 2: node 3 is a witness
	home      uint64 // the node on which the main image is active, and all work is done; 0: any
	trash     bool   // removed clones go to the trash, and are restored
	survivor  uint64 // after a forced recovery

	damaged atomic.Bool // files are damaged and not repaired yet

	model       byteModel
	watch       *watch
	guests      *steadyGuests
	history     *history
	tables      *states
	abandonWork func() // returns when the workload has ended, in the middle of a step or not
	story       []string
}

func (m *mixed) tell(format string, args ...any) {
	m.story = append(m.story, fmt.Sprintf("%9.3f s, entry %4d: ", time.Since(m.history.start).Seconds(), m.watch.highestIndex())+fmt.Sprintf(format, args...))
}

func (m *mixed) run(t *testing.T, seed uint64) {
	m.t, m.rng, m.history = t, rand.New(rand.NewPCG(seed, 19)), &history{start: time.Now()}
	m.startCluster(seed)
	ctx, cancel := context.WithCancel(context.Background())
	var running, working sync.WaitGroup
	defer running.Wait()
	m.abandonWork = func() { cancel(); working.Wait() }
	defer m.abandonWork()
	running.Go(func() { m.gatherReports(ctx) })

	m.model.versions = []modelVersion{{images: map[string]modelImage{}}}
	w := &workload{mixed: m, rng: rand.New(rand.NewPCG(seed, 20)), ctx: ctx, handles: map[string]volume.FileRef{}}
	working.Go(w.createMainImage)
	working.Wait()
	if m.home != 0 {
		m.c.must(m.c.activate(m.home, mainImage, time.Minute))
	}
	stop := make(chan struct{})
	m.guests = m.c.startGuests(m.vol, m.c.create(m.vol, "steady"), blockBytes, time.Second, []uint64{1, 2, 3}[:m.dataNodes]...)
	defer m.guests.stop()
	working.Go(func() { w.run(stop) })
	if seed%4 == 0 {
		working.Go(func() { m.changeQuota(ctx, rand.New(rand.NewPCG(seed, 21)), stop) })
	}
	m.halfBroken(1 + m.rng.Uint64N(3))
	damageAt := m.rng.IntN(mixedFaults)
	for fault := range mixedFaults {
		switch time.Sleep(m.upTo(3 * time.Second)); {
		case m.survivor != 0 || t.Failed():
		case fault == damageAt:
			m.damageFiles()
		default:
			m.injectFault()
		}
	}
	close(stop)
	working.Wait()
	if m.guests.stop(); m.guests.reported {
		m.watch.reached(waitReported)
	}
	if m.survivor == 0 && !t.Failed() {
		working.Go(w.expectAll)
		working.Wait()
		m.checkReplicas()
	}
	m.history.mu.Lock()
	defer m.history.mu.Unlock()
	for _, wrong := range m.history.wrong {
		t.Error(wrong)
	}
}

func (m *mixed) startCluster(seed uint64) {
	rng := m.rng
	if m.dataNodes = 3; rng.IntN(4) == 0 {
		m.dataNodes = 2
	}
	if rng.IntN(4) == 0 {
		m.home = m.dataNode()
	}
	m.tables = newStates(m.history)
	m.tables.rotten = true // objects are too large to be digested all the time
	m.c = New(m.t, seed, int(m.dataNodes), largeEntries, func(o *replica.Options) {
		o.LogBytes, o.ReserveBytes = 20*mib, 2*mib
		o.LogCacheBytes = int64(1 + rng.IntN(2)*2*mib)
		o.CheckpointInterval = []time.Duration{1, 2, 5, 60}[rng.IntN(4)] * time.Second
		o.ResyncBytesPerSecond = int64(2+rng.IntN(8)) * mib
		o.WholeTableBytes = int64(rng.IntN(2)) // 1: all checkpoints are incremental
		if o.Log == nil {
			o.Log = slog.New(falseAlarms{m})
		}
	}, m.tables.watch(), m.watch.options())
	if m.dataNodes == 2 {
		m.c.addWitness(farWay)
	}
	m.watch.c = m.c
	m.vol = m.c.Volume("v")
	if m.trash = seed%3 != 0; m.trash {
		m.c.must(m.c.Node(1).SetTrash(context.Background(), "v", time.Hour))
	}
	for _, node := range m.c.nodes {
		node.trouble.set(func(t *trouble) {
			t.sync, t.deposit = m.upTo(20*time.Millisecond), m.upTo(60*time.Millisecond)
		})
	}
	m.tell("%d nodes with data; the guest's node: %d", m.dataNodes, m.home)
}

// gatherReports has the nodes ask each other as agents do, which deposits and reads of secondaries depend on.
func (m *mixed) gatherReports(ctx context.Context) {
	for ctx.Err() == nil {
		for id := range m.dataNodes {
			n := m.c.Node(id + 1)
			if n == nil {
				continue
			}
			n.Gather(ctx)
			for _, v := range n.Figures().Volumes {
				if v.NearReads > 0 {
					m.watch.reached(secondaryRead)
				}
			}
		}
		time.Sleep(time.Second)
	}
}

// checkReplicas expects that all replicas become equal and complete, and that no verification has found anything.
func (m *mixed) checkReplicas() {
	m.c.wait("the last resync", func() bool { return strings.Count(m.c.replicas(m.vol), "UpToDate") == 3 })
	m.c.wait("the last merge", func() bool {
		before := m.watch.mergeCount()
		time.Sleep(6 * time.Second)
		return m.watch.mergeCount() == before
	})
	m.c.equalDigests(m.vol)
	if found := m.c.verifyStatus(m.vol).Findings; len(found) > 0 {
		m.t.Errorf("a verification has found %+v", found)
	}
	for id := range m.dataNodes {
		if m.c.resyncMarked(id+1, m.vol) {
			m.t.Errorf("node %d is up to date, and its resync counts as unfinished", id+1)
		}
	}
}
