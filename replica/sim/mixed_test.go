package sim

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
	"trinas/test/seeds"
)

const (
	minMixedFaults, maxMixedFaults = 4, 8 // that pass, in one run
	maxMixedNodes                  = 5
	longRun                        = 200 // seeds in which every situation has to occur
)

// Goal: no wrong byte and no hang, wherever features meet recovery. This is the main simulation: whatever touches data belongs in it.
//
// Method: on three or five nodes, or two and a witness, a workload writes sectors and MiB, discards, resizes, snapshots, rolls back, clones, deletes
// and restores from the trash
// (mixedwork_test.go), other operations and faults race its copies (mixedcopy_test.go), and primaries merge behind it.
// Meanwhile nodes lose power, run out of space or quota, need resyncs, apply slowly, get their links late, hand over and
// are recovered by force (mixedfaults_test.go), their files are damaged (mixeddamage_test.go), and their disks die
// or stall, and are taken back (mixeddiskless_test.go). In some runs the volume is in a named pool or moves between pools (mixedpools_test.go), and those fail
// (mixedpoolfaults_test.go) or change their disks (mixedpooldir_test.go).
// Half of the nodes are on ZFS, whose replay can lose synced data.
// A model of the bytes is compared with every read, with a rescue of every crashed disk and with what a
// forced recovery serves (mixedrecovery_test.go). Replicas must have equal tables all the time, and equal objects in the end. The rare situations
// that runs reach are counted (mixedwatch_test.go): a long run fails if one never occurs.
//
// A steady guest on each node checks all the time that long waits are reported. Each run has a half-broken node at least once, and the
// guests of the others must continue within 10 s (waits_test.go). In half of the runs, a guest has a write cache (mixedcache_test.go).
//
// Callers with deadlines check all the time that a request ends with its context (mixedrequests_test.go). The run ends as TigerBeetle's
// liveness mode does: some faults come and stay (mixedlasting_test.go), and the cluster must make progress beside them
// (mixedprogress_test.go).
//
// Each fault and operation is a step of a scenario (scenario_test.go), which make shrink reduces if the run fails.
func TestMixed(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	reached := map[situation]int{}
	runs := seeds.Each(t, 2, 20, func(t *testing.T, seed uint64) {
		seen := runMixed(t, &scenario{seed: seed})
		mu.Lock()
		defer mu.Unlock()
		for s := range seen {
			if seen[s] {
				reached[s]++
			}
		}
	})
	t.Cleanup(func() {
		for _, s := range situations() {
			t.Logf("%4d of %d runs: %s", reached[s], runs, s)
			if reached[s] == 0 && runs >= longRun && !t.Failed() {
				t.Errorf("no run reached this: %s", s)
			}
		}
	})
}

// runMixed runs a scenario, and returns the situations that it has reached.
func runMixed(t *testing.T, s *scenario) map[situation]bool {
	m := &mixed{scenario: s, scratch: t.TempDir(), watch: &watch{seen: map[situation]bool{}}}
	s.openRecord(t)
	defer func() { // also when the bubble has failed, which ends this goroutine
		if t.Failed() {
			t.Log(strings.Join(m.story, "\n"))
		}
	}()
	synctest.Test(t, func(t *testing.T) { m.run(t) })
	return m.watch.seen
}

// mixed is one run of it.
type mixed struct {
	t        testing.TB
	c        *Cluster
	scenario *scenario
	fault    *step // the one in progress
	vol      volume.ID
	scratch  string // for rescues

	size      uint64 // the number of nodes; each has a replica
	dataNodes uint64 // 2: node 3 is a witness
	home      uint64 // the node on which the main image is active, and all work is done; 0: any
	trash     bool   // removed clones go to the trash, and are restored
	survivor  uint64 // after a forced recovery

	hadOlderCopy  bool        // objects were replaced by older copies, which may have left bytes in holes
	damaged       atomic.Bool // files are damaged and not repaired yet
	hadBadSectors atomic.Bool // a passing fault has made sectors unreadable
	wasShort      atomic.Bool // a data disk was full or a quota was exceeded, so the trash may be gone
	faultsDone    atomic.Bool
	copyIsDue     atomic.Bool                // a fault waits for a racingCopy
	racingCopies  atomic.Int64               // begun
	racedCopies   atomic.Int64               // with all writes answered
	mustServe     atomic.Bool                // no present fault is a reason to give up a replica
	dying         [maxMixedNodes]atomic.Bool // by node: its disks have crashed, and what is left of its run has yet to end

	slowDiskUntil [maxMixedNodes]atomic.Int64 // see excuseDisk
	lasting       lastingFaults
	pools         mixedPools

	model       byteModel
	watch       *watch
	guests      *steadyGuests
	history     *history
	tables      *states
	abandonWork func() // returns when the workload has ended, in the middle of a step or not
	stopCallers func()

	storyMu sync.Mutex
	story   []string
}

func (m *mixed) tell(format string, args ...any) {
	m.storyMu.Lock()
	defer m.storyMu.Unlock()
	m.story = append(m.story, fmt.Sprintf("%9.3f s, entry %4d: ", time.Since(m.history.start).Seconds(), m.watch.highestIndex())+fmt.Sprintf(format, args...))
}

func (m *mixed) run(t *testing.T) {
	m.t, m.history = m.scenario.begin(t), &history{start: time.Now()}
	m.startCluster(m.scenario.setup("cluster"))
	ctx, cancel := context.WithCancel(context.Background())
	var running, working sync.WaitGroup
	defer running.Wait()
	m.abandonWork = func() { cancel(); working.Wait() }
	defer m.abandonWork()
	running.Go(func() { m.gatherReports(ctx) })

	m.model.versions = []modelVersion{{images: map[string]modelImage{}}}
	w := &workload{mixed: m, step: m.scenario.setup("main-image"), ctx: ctx, names: map[string]bool{}, handles: map[string]volume.FileRef{}}
	working.Go(w.createMainImage)
	working.Wait()
	if m.home != 0 {
		m.c.must(m.c.activate(m.home, mainImage, time.Minute))
	}
	m.guests = m.c.startGuests(m.vol, m.c.create(m.vol, "steady"), blockBytes, time.Second, nodesUpTo(m.dataNodes)...)
	defer m.guests.stop()
	m.stopCallers = m.startCallers(ctx)
	defer m.stopCallers()
	defer m.closeAfterFailure()
	m.startCachedGuest(ctx, &working)
	working.Go(w.run)
	working.Go(func() { m.changeQuotas(ctx) })
	working.Go(func() { m.moveBetweenPools(ctx) })
	m.injectFaults(ctx)
	working.Wait()
	for _, phase := range []func(){w.addLastingFaults, w.checkProgress, w.endLastingFaults, m.checkReplicas} {
		if m.survivor == 0 && !t.Failed() {
			working.Go(phase)
			working.Wait()
		}
	}
	m.checkMountPoints()
	m.closeAfterFailure()
	if m.guests.stop(); m.guests.reported {
		m.watch.reached(waitReported)
	}
	m.history.mu.Lock()
	defer m.history.mu.Unlock()
	for _, wrong := range m.history.wrong {
		m.t.Error(wrong)
	}
}

// closeAfterFailure ends the requests that hang, so that a failed run ends too.
func (m *mixed) closeAfterFailure() {
	for _, id := range nodesUpTo(m.size) {
		if n := m.c.Node(id); n != nil && m.t.Failed() {
			for _, d := range m.c.nodes[id-1].mounts.disks() {
				d.Resume()
			}
			n.Close()
		}
	}
}

func (m *mixed) startCluster(s *step) {
	m.dataNodes = pick[uint64](s, "data-nodes", 3, 3, 3, 3, 3, 2, 2, maxMixedNodes)
	m.size = max(3, m.dataNodes)
	m.watch.seen[fiveReplicas] = m.size == 5
	if s.oneIn("fenced", 4) {
		m.home = s.node("guest-node", m.dataNodes)
	}
	m.tables = newStates(m.history)
	m.tables.rotten = true // objects are too large to be digested all the time
	created := uint64(0)
	m.c = New(m.t, m.scenario.seed, int(m.dataNodes), largeEntries, func(o *replica.Options) {
		o.LogBytes, o.ReserveBytes = 20*mib, 2*mib
		o.LogCacheBytes = pick[int64](s, "log-cache", 1, 2*mib)
		o.CheckpointInterval = pick(s, "checkpoint-every", time.Second, 2*time.Second, 5*time.Second, time.Minute)
		o.ResyncBytesPerSecond = int64(s.number("resync-mib-per-second", 2, 9)) * mib
		if s.oneIn("incremental-checkpoints", 2) {
			o.WholeTableBytes = 1
		}
		o.LogAll = s.oneIn("log-all", 12)
		o.VerifyBytesPerSecond, o.VerifyRateFollowsData = pick[int64](s, "verify-mib-per-second", 0, 8, 32)*mib, true
		if s.oneIn("least-memory", 4) { // the agent's buffers with the smallest memory.limit
			o.UnderWayBytes, o.ReceivedBytes, o.QueueBytes, o.AnsweringBytes = 4*mib, 4*mib, 8*mib, 8*mib
		}
		created++
		o.Log = slog.New(slog.NewMultiHandler(o.Log.Handler(), falseAlarms{m, created}, movesLog{m, created}))
	}, m.tables.watch(), m.watch.options())
	if m.dataNodes == 2 {
		m.c.addWitness(farWay)
	}
	for _, node := range m.c.nodes {
		node.onZFS = s.oneIn("zfs", 2)
		node.disk.SetZFSReplay(node.onZFS)
	}
	m.watch.c = m.c
	m.watch.watchReferences()
	m.addPools()
	v, err := m.c.Node(1).CreateVolumeIn(context.Background(), "v", int(m.dataNodes), m.pools.first)
	m.c.must(err)
	m.vol = v.ID
	if m.trash = pick(s, "trash", true, true, false); m.trash {
		m.c.must(m.c.Node(1).SetTrash(context.Background(), "v", time.Hour))
	}
	for _, node := range m.c.nodes {
		sync, indirectWrite := s.duration("sync", 0, 20*time.Millisecond), s.duration("indirect-write", 0, 60*time.Millisecond)
		for _, disk := range node.troubles() {
			disk.set(func(t *trouble) { t.sync, t.indirectWrite = sync, indirectWrite })
		}
	}
	m.tell("%d nodes with data; the guest's node: %d", m.dataNodes, m.home)
}

// gatherReports has the nodes ask each other as agents do, which indirect writes and reads of secondaries depend on.
func (m *mixed) gatherReports(ctx context.Context) {
	for ctx.Err() == nil {
		for id := range m.dataNodes {
			n := m.c.Node(id + 1)
			if n == nil {
				continue
			}
			n.Gather(ctx)
			for _, v := range n.Stats().Volumes {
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
	m.guests.stop()
	m.stopCallers()
	m.awaitMoved()
	m.awaitReplicas()
	m.c.wait("the last merge", func() bool {
		before := m.watch.mergeCount()
		time.Sleep(6 * time.Second)
		return m.watch.mergeCount() == before
	})
	if m.hadOlderCopy { // no read reaches a hole, so nothing repairs it
		m.verify(1, false)
	} else {
		m.c.equalDigests(m.vol)
	}
	if found := m.c.verifyStatus(m.vol).Findings; len(found) > 0 {
		m.t.Errorf("a verification has found %+v", found)
	}
	for id := range m.dataNodes {
		if _, marks := m.volumeFiles(id+1, "resyncing"); len(marks) > 0 {
			m.t.Errorf("node %d is up to date, and its resync counts as unfinished", id+1)
		}
	}
	if !m.lasting.hadLoss { // a merge past a bad block is always local
		m.checkLogAll()
	}
}

// checkLogAll expects that no merge has bypassed the log if a node forbids that.
func (m *mixed) checkLogAll() {
	for id := range m.dataNodes {
		if m.c.nodes[id].opt.LogAll {
			m.watch.reached(logAll)
			if m.watch.hasReached(localMerge) {
				m.t.Errorf("node %d has LogAll, and a merge has bypassed the log", id+1)
			}
		}
	}
}
