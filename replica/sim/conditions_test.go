package sim

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
	"trinas/test/need"
	"trinas/test/seeds"
)

// This file searches for harm that sick nodes do to guests. Node 1 begins as the primary, and node 3 may be a witness.

type ailment string

const (
	hasSlowLog   ailment = "slow-log"
	hasSlowPool  ailment = "slow-pool"
	isFull       ailment = "full"
	hasSlowPort  ailment = "slow-port"
	hasCutLink   ailment = "cut-link" // to the next node
	isRestarting ailment = "restarting"
	isRelaying   ailment = "relaying" // a copy fills the primary's port while the other condition begins
)

type nodeCondition struct {
	ailment ailment
	node    uint64
}

// conditionPair is one case. Its second condition begins a moment after the first. They may be the same.
type conditionPair struct {
	witness bool
	both    [2]nodeCondition
}

func (p conditionPair) String() string {
	return fmt.Sprintf("%s,%s-%d,%s-%d", map[bool]string{false: "three", true: "witness"}[p.witness],
		p.both[0].ailment, p.both[0].node, p.both[1].ailment, p.both[1].node)
}

func allConditionPairs() (pairs []conditionPair) {
	for _, witness := range []bool{false, true} {
		var all []nodeCondition
		for _, a := range []ailment{hasSlowLog, hasSlowPool, isFull, hasSlowPort, hasCutLink, isRestarting} {
			for _, node := range nodesUpTo(3) {
				if !witness || node != 3 || a != hasSlowPool {
					all = append(all, nodeCondition{a, node})
				}
			}
		}
		if !witness { // beside which nothing is relayed
			all = append(all, nodeCondition{isRelaying, 1})
		}
		for i, first := range all {
			for _, second := range all[i:] {
				pairs = append(pairs, conditionPair{witness, [2]nodeCondition{first, second}})
			}
		}
	}
	return pairs
}

func (p conditionPair) has(node uint64, anyOf ...ailment) bool {
	return slices.ContainsFunc(p.both[:], func(c nodeCondition) bool { return c.node == node && slices.Contains(anyOf, c.ailment) })
}

// hasMajorityWithout reports whether two nodes reach each other, and have none of the ailments.
func (p conditionPair) hasMajorityWithout(ailments ...ailment) bool {
	return slices.ContainsFunc(nodesUpTo(3), func(node uint64) bool {
		return !p.has(node, hasCutLink) && !p.has(node, ailments...) && !p.has(node%3+1, ailments...)
	})
}

// hasSpace reports whether a majority can store new data all the time, however slowly. Beside a witness, a
// volume is full as soon as one node with data is, so that it never loses a copy for lack of space.
func (p conditionPair) hasSpace() bool {
	if p.witness {
		return !p.has(1, isFull) && !p.has(2, isFull)
	}
	return p.hasMajorityWithout(isFull, isRestarting) || !p.has(1, isFull) && !p.has(2, isFull) && !p.has(3, isFull)
}

var nodeAilments = []ailment{hasSlowLog, hasSlowPool, isFull, hasSlowPort, isRestarting}

// conditionRun has a guest on each node with data.
type conditionRun struct {
	*poolCase
	conditionPair
	done, failures [4]atomic.Int64 // by node
}

// guest mostly writes to new blocks. Now and then it overwrites a large range, or reads.
func (r *conditionRun) guest(ctx context.Context, node uint64, image volume.Attr) {
	data := bytes.Repeat([]byte{1}, 64<<10)
	for i := uint64(16); sleep(ctx, 100*time.Millisecond) == nil; i++ {
		op, res, n := writeOp(image, i*4096, data[:4096]), volume.Result{}, r.Node(node)
		switch i % 8 {
		case 0:
			op = writeOp(image, 0, data)
		case 4:
			op = readOp(image, 0, 4096)
		}
		if n == nil {
			continue
		}
		switch err := n.Do(ctx, r.bulk, &op, &res); {
		case err == nil && res.Err == volume.OK:
			r.done[node].Add(1)
		case err == nil || ctx.Err() == nil && r.Node(node) == n:
			r.failures[node].Add(1)
		}
	}
}

// startRelays returns once node 1 relays a copy. The ports are slow until stop, which keeps the logs in memory small.
func (r *conditionRun) startRelays(ctx context.Context) (stop func()) {
	r.Net.setPortSpeed(gigabit / 40)
	image, relays := r.create(r.bulk, "copy"), r.countRelays()
	// A failover takes longer. So does a node that catches up, because a simulated port has only one queue.
	other := r.both[0]
	isBounded := other.node != 1 && other != nodeCondition{hasCutLink, 3} && other.ailment != isRestarting && other.ailment != isFull
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	for i := range uint64(6) {
		running.Go(func() {
			for data := pattern(1); sleep(ctx, time.Millisecond) == nil; {
				op, res, began := writeOp(image, i*65536, data), volume.Result{}, time.Now()
				if n := r.Node(1); n != nil && n.Do(ctx, r.bulk, &op, &res) == nil && res.Err != volume.OK {
					r.failures[1].Add(1)
				}
				if took := time.Since(began); isBounded && took > 750*time.Millisecond {
					r.t.Errorf("a write of the copy has taken %s, and takes 250 ms without relays", took)
				}
			}
		})
	}
	if time.Sleep(2 * time.Second); relays.Load() == 0 {
		r.t.Error("no write was relayed")
	}
	return func() { cancel(); running.Wait(); r.Net.setPortSpeed(gigabit) }
}

// afflict begins a condition other than isRelaying. A restart is over when it returns.
func (r *conditionRun) afflict(c nodeCondition) {
	switch c.ailment {
	case hasSlowLog:
		r.slowDisk(c.node, 300*time.Millisecond)
	case hasSlowPool:
		r.hdd(c.node).trouble.set(func(t *trouble) { t.times.perRequest = 400 * time.Millisecond })
	case isFull:
		if r.witness && c.node == 3 {
			r.LimitFreeSpace(3, 0)
		} else {
			r.hdd(c.node).SetSpace(int64(usedBytes(r.t, r.hdd(c.node).Mem)) + poolReserveBytes/4)
		}
	case hasSlowPort:
		r.Net.SetPort(c.node, Port{BytesPerSecond: gigabit / 100})
	case hasCutLink:
		r.Net.Cut(c.node, c.node%3+1)
		r.Net.Cut(c.node%3+1, c.node)
	case isRestarting:
		r.stop(c.node)
		time.Sleep(3 * time.Second)
		r.Start(c.node)
	}
}

// speeds returns each guest's requests per second.
func (r *conditionRun) speeds(during time.Duration) (byNode [4]float64) {
	for i := range r.done {
		r.done[i].Store(0)
	}
	time.Sleep(during)
	for i := range r.done {
		byNode[i] = float64(r.done[i].Load()) / during.Seconds()
	}
	return byNode
}

func (r *conditionRun) term() uint64 {
	return max(r.bulkStatus(1).Term, r.bulkStatus(2).Term, r.bulkStatus(3).Term)
}

// namesCause reports whether a node's health has a problem that is one of the conditions.
func (r *conditionRun) namesCause(node uint64) bool {
	checks := map[ailment]string{hasSlowLog: "log-slow witness-slow", hasSlowPool: "disk-slow replica-slow", isFull: "pool-full node-full",
		hasSlowPort: "link-faulty", hasCutLink: "link-cut node-unreachable"}
	r.Node(node).Gather(r.t.Context())
	return slices.ContainsFunc(r.Node(node).Known().Health.Problems, func(p replica.Problem) bool {
		return slices.ContainsFunc(r.both[:], func(c nodeCondition) bool {
			named := strings.Contains(p.Object.Nodes, fmt.Sprint(c.node)) || c.ailment == hasCutLink && c.node == node
			return named && slices.Contains(strings.Fields(checks[c.ailment]), p.Check)
		})
	})
}

func playConditionPair(t *testing.T, seed uint64, p conditionPair) {
	guests := nodesUpTo(map[bool]uint64{false: 3, true: 2}[p.witness])
	r := &conditionRun{poolCase: newPoolCase(New(t, seed, len(guests), withPoolReserve), p.witness), conditionPair: p}
	r.Net.setPortSpeed(gigabit)
	ctx, stop := context.WithCancel(t.Context())
	var running, afflicting sync.WaitGroup
	defer running.Wait()
	defer stop()
	for _, node := range guests {
		image := r.create(r.bulk, fmt.Sprint("guest", node))
		running.Go(func() { r.guest(ctx, node, image) })
	}
	before := r.speeds(2 * time.Second)
	stopRelays := func() {}
	if p.has(1, isRelaying) {
		stopRelays = r.startRelays(ctx)
	}
	for _, c := range slices.Compact(slices.Clone(p.both[:])) {
		delay := time.Duration(rand.New(rand.NewPCG(seed, c.node+uint64(c.ailment[len(c.ailment)-1])<<8)).Int64N(int64(5 * time.Second)))
		afflicting.Go(func() { time.Sleep(delay); r.afflict(c) })
	}
	afflicting.Wait()
	time.Sleep(5 * time.Second)
	stopRelays()
	time.Sleep(20 * time.Second)
	term := r.term()
	after := r.speeds(12 * time.Second)
	v := r.bulkStatus(2)
	t.Logf("primary %s (%s), requests per second %.1f, problems %v", v.Primary, v.PrimaryReason, after[1:], r.problems(2))

	isCut := p.has(1, hasCutLink) || p.has(2, hasCutLink) || p.has(3, hasCutLink)
	if moves := r.term() - term; moves != 0 {
		t.Errorf("the primary has not settled: %d more terms", moves)
	}
	for _, node := range guests {
		if failed := r.failures[node].Load(); failed > 0 && p.hasSpace() {
			t.Errorf("%d requests on node %d have failed", failed, node)
		}
		if after[node] < 0.75*before[node] && !r.namesCause(node) {
			t.Errorf("the guest on node %d has slowed down, and its health does not say why: %v", node, r.problems(node))
		}
		if after[node] == 0 && p.hasSpace() && !isCut {
			t.Errorf("the guest on node %d is blocked", node)
		}
		// With three nodes, one sick node is no excuse.
		if !p.witness && !isCut && p.hasMajorityWithout(nodeAilments...) && !p.has(node, nodeAilments...) && after[node] < 0.75*before[node] {
			t.Errorf("the guest on the sound node %d makes %.1f requests a second, and made %.1f", node, after[node], before[node])
		}
	}
	// Beside a witness, a second cut can isolate the only node with the newest writes.
	if p.hasSpace() && p.hasMajorityWithout(isFull) && v.Newest == "" && slices.Max(after[:]) == 0 {
		t.Error("no guest is served")
	}
}

// Goal: under any two conditions, no guest gets an error while a majority has space, and the primary settles. A guest
// keeps three quarters of its speed, or health names the cause. Method: each seed takes a sample of the pairs. With
// ALL_PAIRS set, it takes all (make condition-pairs).
func TestSim_ConditionPairs(t *testing.T) {
	need.LongRun(t)
	t.Parallel()
	seeds.Each(t, 1, 2, func(t *testing.T, seed uint64) {
		pairs := allConditionPairs()
		if os.Getenv("ALL_PAIRS") == "" {
			rand.New(rand.NewPCG(seed, 0)).Shuffle(len(pairs), func(i, j int) { pairs[i], pairs[j] = pairs[j], pairs[i] })
			pairs = pairs[:12]
		}
		for _, p := range pairs {
			t.Run(p.String(), func(t *testing.T) {
				t.Parallel()
				// A group's sync.Pool keeps the whole cluster alive for two collections, which become rarer as the heap grows.
				defer runtime.GC()
				synctest.Test(t, func(t *testing.T) { playConditionPair(t, seed, p) })
			})
		}
	})
}

// Goal: the cases that once harmed guests are always run.
func TestConditions_KnownCases(t *testing.T) {
	t.Parallel()
	// Raft's repetitions filled the slow port of a node that was catching up.
	synctest.Test(t, func(t *testing.T) {
		playConditionPair(t, 1, conditionPair{both: [2]nodeCondition{{hasSlowPort, 2}, {isRestarting, 2}}})
	})
	// Overwrites waited for pushes to a slow port, which only measured the primary's.
	synctest.Test(t, func(t *testing.T) {
		playConditionPair(t, 1, conditionPair{both: [2]nodeCondition{{hasSlowPort, 2}, {isRelaying, 1}}})
	})
	// Two slow logs made the full node the primary.
	withPools(t, 1, 3, func(t *testing.T, c *poolCase) {
		r := conditionRun{poolCase: c}
		for _, each := range []nodeCondition{{isFull, 3}, {hasSlowLog, 1}, {hasSlowLog, 2}} {
			r.afflict(each)
		}
		// Overwrites reveal the slow logs, and keep the full node up to date. An election takes seconds with such logs.
		for range 40 {
			c.doWithin(10*time.Second, 1, c.bulk, writeOp(c.image, 0, pattern(1)))
		}
		for slot := range uint64(20) {
			c.doWithin(3*time.Second, 1, c.bulk, writeOp(c.image, poolImageBytes+slot*65536, pattern(1)))
		}
		wantRefusal(t, c.Node(1).ChoosePrimary(t.Context(), "bulk", "node3"), "cannot become the primary")
	}, withPoolReserve)
}
