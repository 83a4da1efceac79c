package sim

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"trinas/replica"
	"trinas/replica/internal/slowlog"
)

// faults returns all kinds. After each one all nodes run and reach each other again, unless one has survived alone.
func (m *mixed) faults() []action {
	shortOutage := func(ids ...uint64) { m.outage(m.fault.duration("off", 0, 2*time.Second), ids...) }
	return append([]action{
		{"half-broken", 1, func() { m.halfBroken(m.anyNode()) }},
		{"cut-link", 2, func() { m.cutLink(m.dataNode("slow")) }},
		{"damage", 0, m.damageFiles},
		{"full-disks", 2, m.fullDisks},
		{"full-logs", 2, m.fullLogs},
		{"outage", 3, func() { shortOutage(m.anyNode()) }},
		{"outage-of-two", 1, func() { shortOutage(m.othersThan(m.fault.node("except", m.size))[:2]...) }},
		{"outage-of-all", 2, func() { m.awaitMerge(); shortOutage(nodesUpTo(m.size)...) }},
		{"shutdown", 2, func() { m.shutDown(m.anyNode()) }},
		{"shutdown-of-all", 2, func() { m.shutDown(nodesUpTo(m.size)...) }},
		{"long-outage", 7, func() { m.longOutage(m.dataNode("node")) }},
		{"bad-network", 1, func() { m.badNetwork(m.anyNode()) }},
		{"hand-over-with-backlog", 3, func() { m.handOverWithBacklog(m.dataNode("to")) }},
		{"interrupt-copy", 5, m.interruptCopy},
		{"outage-after-copy", 4, m.outageAfterCopy},
		{"dead-disk", 2, func() { m.deadDisk(m.dataNode("node")) }},
		{"lost-and-found", 3, m.lostAndFound},
		{"stalled-disks", 3, m.stalledDisks},
		{"verify", 1, func() { m.startVerification(m.fault) }},
		{"diverged-block", 2, func() { m.divergeBusyBlock(m.dataNode("node")) }},
		{"prepare-downgrade", 2, func() { m.prepareDowngrade(m.dataNode("node")) }},
		{"lose-others-while-behind", 1, func() { m.loseOthersWhileBehind(m.dataNode("node")) }},
	}, m.poolFaults()...)
}

// injectFaults begins with a half-broken node. One of the faults after that is damage.
func (m *mixed) injectFaults(ctx context.Context) {
	defer m.faultsDone.Store(true)
	rng, count := m.scenario.random("faults"), 0
	last := minMixedFaults + rng.IntN(maxMixedFaults-minMixedFaults+1)
	damageAt := 1 + rng.IntN(last)
	m.scenario.play(ctx, &m.fault, rng, m.faults(), func() (name string, pause time.Duration) {
		defer func() { count++ }()
		switch pause = upTo(rng, 3*time.Second); {
		case count == 0:
			return "half-broken", 0
		case count == damageAt:
			return "damage", pause
		case count <= last:
			return byWeight(rng, m.faults()), pause
		}
		return "", 0
	})
}

func (m *mixed) anyNode() uint64 { return m.fault.node("node", m.size) }

func (m *mixed) dataNode(key string) uint64 { return m.fault.node(key, m.dataNodes) }

// othersThan returns all other nodes, beginning with the next one.
func (m *mixed) othersThan(id uint64) []uint64 {
	all := nodesUpTo(m.size)
	return slices.Concat(all[id:], all[:id-1])
}

func nodesUpTo(last uint64) (ids []uint64) {
	for id := range last {
		ids = append(ids, id+1)
	}
	return ids
}

// pause lets the fault in progress wait for a time up to most.
func (m *mixed) pause(key string, most time.Duration) { time.Sleep(m.fault.duration(key, 0, most)) }

func (m *mixed) startVerification(s *step) {
	m.tell("a verification with repair")
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if n := m.c.Node(s.node("node", m.dataNodes)); n != nil {
		_ = n.Verify(ctx, "v", replica.VerifyRequest{Repair: true}) // the volume may have no primary
	}
}

// await waits for something, but not for longer than most.
func (m *mixed) await(most time.Duration, holds func() bool) bool {
	for end := time.Now().Add(most); time.Now().Before(end); time.Sleep(2 * time.Millisecond) {
		if holds() {
			return true
		}
	}
	return false
}

// awaitMerge waits a little for a merge to be applied somewhere, since those take a small part of the time.
func (m *mixed) awaitMerge() {
	before := m.watch.mergeCount()
	m.await(6*time.Second, func() bool { return m.watch.mergeCount() > before })
}

// stop cuts the power of nodes or kills them, and rescues their disks.
func (m *mixed) stop(ids ...uint64) {
	for _, id := range ids {
		m.dying[id-1].Store(true)
		if pick(m.fault, "stop", "kill", "power-cut", "power-cut") == "kill" {
			m.tell("node %d is killed", id)
			m.c.Kill(id)
		} else {
			m.tell("node %d loses power", id)
			m.c.Crash(id)
		}
		m.dying[id-1].Store(false)
		m.watch.stopped(id)
	}
	for _, id := range ids {
		if id <= m.dataNodes && !m.pools.down[id-1].Load() {
			m.rescue(id)
		}
	}
}

// start starts nodes. Their links may come up after their agents.
func (m *mixed) start(ids ...uint64) {
	late := m.fault.oneIn("late-links", 2)
	m.tell("nodes %d start; late links: %t", ids, late)
	for _, id := range ids {
		if late {
			m.c.Net.Isolate(id)
		}
		m.c.Start(id)
	}
	for _, id := range ids {
		if late {
			m.pause("links-after", 2*time.Second)
			m.rejoin(id)
		}
	}
}

// rejoin restores a node's links, except those to a node that stays unreachable.
func (m *mixed) rejoin(id uint64) {
	m.c.Net.Rejoin(id)
	for _, other := range nodesUpTo(m.size) {
		if m.lasting.isolated.has(other) {
			m.c.Net.Isolate(other)
		}
	}
}

func (m *mixed) outage(length time.Duration, ids ...uint64) {
	m.stop(ids...)
	time.Sleep(length)
	m.start(ids...)
}

// shutDown shuts hosts down in order, up to a second apart, and starts them again.
func (m *mixed) shutDown(ids ...uint64) {
	m.tell("nodes %d shut down", ids)
	var stopping sync.WaitGroup
	for _, id := range ids {
		after := m.fault.duration(fmt.Sprint("after-", id), 0, time.Second)
		stopping.Go(func() {
			time.Sleep(after / 2)
			m.c.nodes[id-1].shutdownBegun.Store(true)
			time.Sleep(after - after/2)
			m.dying[id-1].Store(true)
			m.c.shutDown(id, 3*time.Second)
			m.dying[id-1].Store(false)
			m.watch.stopped(id)
		})
	}
	stopping.Wait()
	m.pause("off", 2*time.Second)
	m.start(ids...)
}

func (m *mixed) badNetwork(id uint64) {
	switch pick(m.fault, "how", "unreachable", "one-way", "unreliable") {
	case "unreachable":
		m.tell("node %d is unreachable", id)
		m.c.Net.Isolate(id)
	case "one-way":
		m.tell("nothing gets from node %d to node %d", id, id%m.size+1)
		m.c.Net.Cut(id, id%m.size+1)
	default:
		m.tell("messages are lost, late and repeated")
		m.c.Net.SetWeather(Weather{Lose: 0.05, Duplicate: 0.05, Delay: 0.1, MaxDelay: 200 * time.Millisecond})
	}
	m.pause("for", 4*time.Second)
	m.c.Net.Rejoin(id)
	m.c.Net.SetWeather(Weather{})
}

// halfBroken returns one node of a healthy cluster a fault of its network, and expects the guests of the others to continue.
func (m *mixed) halfBroken(id uint64) {
	fault := pickBy(m.fault, "how", halfFaults(), func(f halfFault) string { return f.name })
	served := m.othersThan(id)
	if m.dataNodes == 2 {
		served = servedBesideWitness(fault, id)
	}
	m.awaitHealthy(served[0])
	primary := m.c.status(served[0]).Volumes[0].Primary
	if m.dataNodes == 2 && fault.gradual && primary == fmt.Sprint("node", id) {
		served = nil // under load the primary may continue alone before probes show whose fault it is, and the other node cannot take over then
	}
	for _, node := range served {
		m.guests.takeLongest(node)
	}
	m.tell("node %d is half broken: %s; the primary is %s", id, fault.name, primary)
	fault.begin(m.c.Net, id)
	time.Sleep(mostWait + 2*time.Second)
	m.guests.mustContinue(mostWait, served...)
	m.c.Net.repair(id)
}

// cutLink makes one node's log slow, cuts the link between two others, and expects the guests of all nodes to
// continue. It does nothing beside a witness, where a cut link leaves only one node to serve.
func (m *mixed) cutLink(slow uint64) {
	if m.dataNodes == 2 {
		return
	}
	m.awaitHealthy(slow)
	all, ends := nodesUpTo(m.size), m.othersThan(slow)[:2]
	for _, node := range all {
		m.guests.takeLongest(node)
	}
	m.tell("the log of node %d is slow, and the link between nodes %d is cut", slow, ends)
	m.c.slowDisk(slow, slowlog.Threshold)
	m.c.Net.Cut(ends[0], ends[1])
	m.c.Net.Cut(ends[1], ends[0])
	time.Sleep(mostWait + 2*time.Second)
	m.guests.mustContinue(mostWait, all...)
	m.c.Net.repair(ends[0])
	m.c.slowDisk(slow, 0)
}

// stalledDisks makes the disks of one node, of the secondaries or of all nodes stop answering for a
// while. Beside stalled secondaries, the primary stays in office and cannot commit.
func (m *mixed) stalledDisks() {
	ids := nodesUpTo(m.size)
	switch pick(m.fault, "which", "one", "secondaries", "secondaries", "all") {
	case "one":
		ids = []uint64{m.anyNode()}
	case "secondaries":
		ids = m.othersThan(m.c.Primary(m.vol))
	}
	length := m.fault.duration("for", 0, 12*time.Second)
	m.tell("the disks of nodes %d stall for %s", ids, length)
	m.stall(length, ids...)
}

func (m *mixed) stall(length time.Duration, ids ...uint64) {
	for _, id := range ids {
		m.excuseDisk(id, length)
		m.c.nodes[id-1].disk.Stall()
		defer m.c.nodes[id-1].disk.Resume()
	}
	time.Sleep(length)
}

// awaitHealthy waits up to a minute for a node to report no problem, except for a disk's earlier read
// errors, which stay listed for a week, and for a failed move or a deletion that an earlier fault has caused.
func (m *mixed) awaitHealthy(node uint64) {
	matters := func(p replica.Problem) bool {
		return (p.Check != "disk-errors" || !m.hadBadSectors.Load()) && (p.Check != "pool-move-failed" || !m.pools.hadTrouble.Load()) &&
			(p.Check != "space-released" || !m.wasShort.Load())
	}
	for end := time.Now().Add(time.Minute); slices.ContainsFunc(m.c.status(node).Health.Problems, matters); time.Sleep(250 * time.Millisecond) {
		if time.Now().After(end) {
			m.t.Fatalf("node %d still says %+v", node, m.c.status(node).Health)
		}
	}
}

// slowDown makes a node apply slowly until the returned function is called.
func (m *mixed) slowDown(id uint64) (undo func()) {
	d := m.fault.duration("apply-takes", 20*time.Millisecond, 420*time.Millisecond)
	m.tell("node %d takes %s to apply an entry", id, d)
	m.c.slowApply(id, d)
	return func() { m.c.slowApply(id, 0) }
}

func (m *mixed) handOver(id uint64) {
	m.tell("node %d is to be the primary", id)
	_ = m.transfer(id) // it may be too far behind
	m.pause("after-hand-over", 2*time.Second)
}

// transfer asks a node to become the primary.
func (m *mixed) transfer(id uint64) error {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	return m.c.Node(id).Transfer(ctx, "v", fmt.Sprint("node", id))
}

func (m *mixed) handOverWithBacklog(id uint64) {
	defer m.slowDown(id)()
	m.pause("backlog-for", 8*time.Second)
	m.handOver(id)
}

// loseOthersWhileBehind has a node miss writes, hear from the primary again, and be left alone before it has caught up.
func (m *mixed) loseOthersWhileBehind(id uint64) {
	m.tell("node %d is unreachable, and then the network is slow", id)
	m.c.Net.Isolate(id)
	m.pause("unreachable-for", 15*time.Second)
	m.c.Net.SetRate(64 << 10)
	m.c.Net.Rejoin(id)
	m.pause("slow-for", time.Second)
	m.c.Net.SetRate(0)
	m.loseOthers(id, true)
}

// longOutage keeps a node off until it probably needs a resync, and injects the next fault during that or right behind it.
func (m *mixed) longOutage(id uint64) {
	before := m.watch.node(id).resyncs
	m.outage(m.fault.duration("off", 4*time.Second, 10*time.Second), id)
	if !m.await(3*time.Second, func() bool { return m.watch.node(id).resyncing }) {
		return
	}
	if m.fault.oneIn("interrupt-resync", 2) {
		m.interruptResync(id)
		return
	}
	defer m.slowDown(id)()
	if !m.await(30*time.Second, func() bool { return m.watch.node(id).resyncs > before }) {
		return
	}
	m.pause("after-resync", 30*time.Millisecond)
	switch pick(m.fault, "then", "outage", "lose-others", "hand-over", "hand-over") {
	case "outage":
		m.outage(m.fault.duration("off", 0, time.Second), id)
	case "lose-others":
		m.watch.reached(surviveAfterResync)
		m.loseOthers(id, m.fault.oneIn("force", 2))
	default:
		m.handOver(id)
	}
}

// interruptResync stops the resyncing node or another one, or changes the source, one to three times.
func (m *mixed) interruptResync(id uint64) {
	for range m.fault.number("interruptions", 1, 3) {
		m.pause("interrupt-after", time.Second)
		switch pick(m.fault, "by", "hand-over", "outage-of-any", "outage", "outage") {
		case "hand-over":
			m.handOver(m.dataNode("to"))
		case "outage-of-any":
			m.outage(m.fault.duration("off", 0, time.Second), m.dataNode("other"))
		default:
			m.outage(m.fault.duration("off", 0, 6*time.Second), id)
		}
	}
}
