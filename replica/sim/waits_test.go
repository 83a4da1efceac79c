package sim

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

// The two rules for a cluster in trouble: while a healthy majority exists its guests continue within mostWait, and a guest that waits for
// longer than reportedAfter is reported, with a reason.
const (
	mostWait      = 10 * time.Second
	reportedAfter = replica.WaitLimit + 1500*time.Millisecond
)

// steadyGuests write through several nodes and never give up. They fail the test if their node does not report that they wait.
type steadyGuests struct {
	wasFull atomic.Bool // a disk has been full, so ENOSPC is an answer

	c       *Cluster
	running sync.WaitGroup
	cancel  context.CancelFunc

	reported bool // a wait was; valid after stop

	mu      sync.Mutex
	waiting map[uint64]pendingWrite
	longest map[uint64]time.Duration
}

type pendingWrite struct {
	node  *replica.Node
	since time.Time
}

// startGuests has one on each of the nodes write size bytes into f, with a pause between two writes.
func (c *Cluster) startGuests(vol volume.ID, f volume.Attr, size int, pause time.Duration, nodes ...uint64) *steadyGuests {
	ctx, cancel := context.WithCancel(context.Background())
	g := &steadyGuests{c: c, cancel: cancel, waiting: map[uint64]pendingWrite{}, longest: map[uint64]time.Duration{}}
	for _, id := range nodes {
		g.running.Go(func() {
			for sleep(ctx, pause) == nil {
				g.write(ctx, id, vol, writeOp(f, 0, make([]byte, size)))
			}
		})
	}
	g.running.Go(func() {
		for sleep(ctx, time.Second) == nil {
			g.checkReports()
		}
	})
	return g
}

func (g *steadyGuests) write(ctx context.Context, id uint64, vol volume.ID, op volume.Op) {
	n, began := g.c.Node(id), time.Now()
	if n == nil {
		return
	}
	g.mu.Lock()
	g.waiting[id] = pendingWrite{n, began}
	g.mu.Unlock()
	var res volume.Result
	err := n.Do(ctx, vol, &op, &res)
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.waiting, id)
	g.longest[id] = max(g.longest[id], time.Since(began))
	if err == nil && res.Err != volume.OK && (res.Err != volume.ENOSPC || !g.wasFull.Load()) {
		g.c.t.Errorf("a guest's write through node %d: errno %d", id, res.Err)
	}
}

func (g *steadyGuests) pending() map[uint64]pendingWrite {
	g.mu.Lock()
	defer g.mu.Unlock()
	return maps.Clone(g.waiting)
}

func (g *steadyGuests) checkReports() {
	for id, w := range g.pending() {
		if time.Since(w.since) < reportedAfter || g.c.Node(id) != w.node {
			continue
		}
		st := w.node.Known() // it may wait for a stalled disk
		if g.pending()[id] != w || g.c.Node(id) != w.node {
			continue
		}
		g.reported = true
		if !slices.ContainsFunc(st.Waits, func(said replica.Wait) bool { return said.Node == st.Node.Name && said.Reason != "" && said.Next != "" }) ||
			st.Health.Verdict != replica.Critical {
			g.c.t.Errorf("a guest on node %d has waited for %s, and the node says %+v", id, time.Since(w.since), st.Health)
		}
	}
}

// takeLongest returns the longest wait on a node since the last call, with the write in flight.
func (g *steadyGuests) takeLongest(id uint64) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	longest := g.longest[id]
	delete(g.longest, id)
	if w, waits := g.waiting[id]; waits {
		return max(longest, time.Since(w.since))
	}
	return longest
}

// mustContinue fails the test if a guest on one of the nodes has waited for longer than most since the last look.
func (g *steadyGuests) mustContinue(most time.Duration, nodes ...uint64) {
	g.c.t.Helper()
	for _, id := range nodes {
		if took := g.takeLongest(id); took > most {
			g.c.t.Errorf("a guest on node %d has waited for %s, want at most %s; the node says %+v", id, took, most, g.c.Node(id).Known().Health)
		} else if took > time.Second {
			g.c.t.Logf("a guest on node %d has waited for %s", id, took.Round(100*time.Millisecond))
		}
	}
}

// stop needs the volume served, or the nodes stopped: a write that is in a primary's log waits for its outcome.
func (g *steadyGuests) stop() {
	g.cancel()
	g.running.Wait()
}

// mustReport fails the test unless a node has that verdict, and a problem of that kind with the words.
func (c *Cluster) mustReport(node uint64, verdict replica.Verdict, check, words string) {
	c.t.Helper()
	h := c.status(node).Health
	if h.Verdict != verdict || !slices.ContainsFunc(h.Problems, func(p replica.Problem) bool {
		return p.Check == check && strings.Contains(p.Text, words) && p.Next != ""
	}) {
		c.t.Errorf("node %d says %+v, want %s with %s: %q", node, h, verdict, check, words)
	}
}

func (c *Cluster) awaitOK(node uint64) {
	c.t.Helper()
	for end := time.Now().Add(time.Minute); c.status(node).Health.Verdict != replica.OK; time.Sleep(250 * time.Millisecond) {
		if time.Now().After(end) {
			c.t.Fatalf("node %d still says %+v", node, c.status(node).Health)
		}
	}
}

// blockers is what a node answers to the question whether another one may stop.
func (c *Cluster) blockers(through, node uint64) string {
	c.t.Helper()
	blockers, err := c.Node(through).StopBlockers(context.Background(), fmt.Sprint("node", node))
	c.must(err)
	return strings.Trim(fmt.Sprint(blockers), "[]")
}

// withResync plays while node 3 copies 6 MiB at 64 KiB/s from node 1, the primary.
func withResync(t *testing.T, seed uint64, play func(c *Cluster, vol volume.ID, f volume.Attr), adjust ...func(*replica.Options)) {
	synctest.Test(t, func(t *testing.T) {
		c := New(t, seed, 3, append(adjust, shortLog, func(o *replica.Options) { o.ResyncBytesPerSecond = 64 << 10 })...)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.Transfer(vol, 1)
		c.Crash(3)
		c.writeSlots(1, vol, f, 96, 1)
		time.Sleep(6 * time.Second)
		c.Start(3)
		c.wait("the start of the resync", func() bool { return len(c.Node(3).Summary().Resyncs) > 0 })
		play(c, vol, f)
	})
}

// Goal: a hand-over to a replica that is resyncing is refused with that reason, and delays no write. The other two nodes must not stop.
func TestResync_RefusesHandOver(t *testing.T) {
	t.Parallel()
	withResync(t, 3401, func(c *Cluster, vol volume.ID, f volume.Attr) {
		guests := c.startGuests(vol, f, blockBytes, 20*time.Millisecond, 2)
		defer guests.stop()
		for through := uint64(1); through <= 3; through++ {
			ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
			if err := c.Node(through).Transfer(ctx, "v", "node3"); err == nil || !strings.Contains(err.Error(), "its replica is resyncing") {
				c.t.Errorf("a hand-over through node %d: %v", through, err)
			}
			cancel()
		}
		time.Sleep(time.Second)
		guests.mustContinue(50*time.Millisecond, 2)
		c.mustReport(2, replica.Warning, "replica-behind", "on node3 is resyncing")
		if got := c.blockers(2, 2); !strings.Contains(got, "volume v would be blocked: the replica of volume v on node3 is resyncing") {
			c.t.Errorf("node 2 may stop, but for: %q", got)
		}
		if got := c.blockers(1, 3); got != "" {
			c.t.Errorf("node 3 must not stop: %s", got)
		}
	})
}

// Goal: while writes wait for a resync it runs at full speed. At its rate it would take 96 s.
func TestResync_RateLiftedWhileWritesWait(t *testing.T) {
	t.Parallel()
	withResync(t, 3402, func(c *Cluster, vol volume.ID, f volume.Attr) {
		c.Crash(2)
		guests := c.startGuests(vol, f, blockBytes, 100*time.Millisecond, 1, 3)
		defer guests.stop()
		time.Sleep(12 * time.Second)
		guests.mustContinue(mostWait, 1, 3)
	})
}

// Goal: writes that wait for a resync are reported with that reason, on both nodes, and so is a resync that copies nothing. Method: the disk
// of the resyncing node is full.
func TestWaits_StuckResync(t *testing.T) {
	t.Parallel()
	withResync(t, 3403, func(c *Cluster, vol volume.ID, f volume.Attr) {
		c.limit(3, 100*mib)
		time.Sleep(80 * time.Second)
		c.mustReport(2, replica.Warning, "resync-stuck", "the resync of volume v on node3 is stuck: it has copied nothing")
		c.Crash(2)
		guests := c.startGuests(vol, f, blockBytes, 100*time.Millisecond, 1)
		defer guests.stop()
		time.Sleep(10 * time.Second)
		for _, node := range []uint64{1, 3} {
			c.mustReport(node, replica.Critical, "guests-wait", "guests on node1 wait for volume v: a majority of the replicas has to store each write, "+
				"and node2 is unreachable, and node3 is out of space")
		}
		c.limit(3, 1<<40)
		c.wait("the end of the wait", func() bool { return len(c.status(1).Waits) == 0 })
	})
}

// Goal: a wait is reported although nothing that the node watches is wrong. Method: the primary takes 20 s to apply an entry.
func TestWaits_UnknownCause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 3404, 3)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.Transfer(vol, 1)
		c.awaitOK(2)
		c.slowApply(1, 20*time.Second)
		guests := c.startGuests(vol, f, blockBytes, 100*time.Millisecond, 2)
		defer guests.stop()
		time.Sleep(9 * time.Second)
		c.mustReport(3, replica.Critical, "guests-wait", "guests on node2 wait for volume v: the primary, node1, does not answer in time")
		c.slowApply(1, 0)
		c.awaitOK(3)
	})
}

// Goal: a client that is told to try again, as NFS clients are, counts as waiting although it has no request in flight.
func TestWaits_SentAway(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 3405, 3)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.Crash(1)
		c.Crash(2)
		time.Sleep(2 * time.Second)
		op := writeOp(f, 0, []byte("x"))
		op.OnHold = func(bool) bool { return false }
		if _, err := c.Do(3, vol, op, time.Minute); err != replica.ErrNoPrimary {
			t.Fatalf("a write without a majority: %v", err)
		}
		time.Sleep(4 * time.Second)
		c.mustReport(3, replica.Critical, "guests-wait", "node3 knows no primary, and has no working link to node1, node2")
		c.mustReport(3, replica.Critical, "no-majority", "")
		c.Start(1)
		c.Start(2)
		if done := c.fill(3, vol, f, 1, 1); done != 1 {
			t.Fatal("no write with a majority")
		}
		if time.Sleep(time.Second); len(c.status(3).Waits) > 0 {
			t.Errorf("after the answer: %+v", c.status(3).Waits)
		}
	})
}

// Goal: refused writes are reported for as long as the volume is full, also if the guest sends no more.
func TestWaits_FullVolume(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 3406, 3)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		for id := range uint64(3) {
			c.limit(id+1, 200*mib)
		}
		time.Sleep(time.Second)
		c.mustReport(2, replica.Critical, "volume-full", "volume v is full")
		if res, err := c.Do(2, vol, writeOp(f, 0, pattern(1)), time.Second); err != nil || res.Err != volume.ENOSPC {
			t.Fatalf("a write to a full volume: %v, errno %d", err, res.Err)
		}
		time.Sleep(30 * time.Second)
		c.mustReport(3, replica.Critical, "writes-refused", "writes to volume v on node2 are refused: the volume is full")
		for id := range uint64(3) {
			c.limit(id+1, 1<<40)
		}
		c.awaitOK(3)
	})
}

// Goal: a lost node and a slow witness are warnings, a busy machine is none, and no node may stop whose loss would block the volume.
func TestHealth_Warnings(t *testing.T) {
	t.Parallel()
	withPair(t, 3407, func(t *testing.T, p pair) {
		p.Node(1).SetHostReport(replica.Machine{Health: replica.Degraded, Reason: "its CPUs are busy", Busy: 1})
		p.awaitOK(2)
		for node := uint64(1); node <= 3; node++ {
			if got := p.blockers(1, node); got != "" {
				t.Errorf("node %d must not stop: %s", node, got)
			}
		}
		p.Net.Hang(2)
		if got := p.blockers(1, 1); !strings.Contains(got, "volume v would be blocked: node2 is unreachable") {
			t.Errorf("while node 2 is frozen, node 1 may stop but for: %q", got)
		}
		p.Net.WakeUp(2)
		p.awaitOK(1)

		p.slowDisk(theWitness, 2*time.Second)
		time.Sleep(15 * time.Second)
		p.mustReport(1, replica.Warning, "witness-slow", "the witness node3 takes")
		p.slowDisk(theWitness, 0)
		p.awaitOK(1)

		p.Crash(2)
		p.writes(1, 2)
		time.Sleep(3 * time.Second)
		p.mustReport(1, replica.Warning, "node-unreachable", "node node2 is unreachable")
		if got := p.blockers(1, theWitness); !strings.Contains(got, "volume v would be blocked") || !strings.Contains(got, "the cluster's state") {
			t.Errorf("without node 2 the witness may stop, but for: %q", got)
		}
	})
}

// Goal: the cluster's state is no critical problem during an election, nor for a witness that has no vote in it and so never hears its primary.
func TestHealth_ClusterState(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 3408, 3)
		witness := c.addWitness(farWay)
		time.Sleep(10 * time.Second)
		c.awaitOK(witness)
		c.Crash(1)
		for range 40 {
			if h := c.Node(2).Known().Health; h.Verdict == replica.Critical {
				t.Fatalf("with two of three nodes: %+v", h)
			}
			time.Sleep(50 * time.Millisecond)
		}
		c.Net.Hang(3) // it stays connected
		time.Sleep(replica.WaitLimit + 3*time.Second)
		c.mustReport(2, replica.Critical, "no-majority", "")
	})
}
