package sim

import (
	"context"
	"fmt"
	"time"

	"trinas/replica"
)

// injectFault does one thing to the cluster. All nodes run and reach each other again when it returns, unless one has survived alone.
func (m *mixed) injectFault() {
	id := 1 + m.rng.Uint64N(3)
	switch dice := m.rng.IntN(22); {
	case dice >= 20:
		m.fullDisks()
	case dice < 3:
		m.outage(m.upTo(2*time.Second), id)
	case dice < 4:
		m.outage(m.upTo(2*time.Second), id, id%3+1)
	case dice < 6:
		m.awaitMerge()
		m.outage(m.upTo(2*time.Second), 1, 2, 3)
	case dice < 7:
		m.halfBroken(id)
	case dice < 8:
		m.badNetwork(id)
	case dice < 11:
		m.handOverWithBacklog(m.dataNode())
	case dice < 12:
		m.tell("a verification with repair")
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		_ = m.c.Node(m.dataNode()).Verify(ctx, "v", replica.VerifyRequest{Repair: true}) // one may be running
		cancel()
	case dice < 13:
		m.loseOthersWhileBehind(m.dataNode())
	default:
		m.longOutage(m.dataNode())
	}
}

func (m *mixed) dataNode() uint64 { return 1 + m.rng.Uint64N(m.dataNodes) }

func (m *mixed) upTo(most time.Duration) time.Duration {
	return time.Duration(m.rng.Int64N(int64(most)))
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
		if m.rng.IntN(3) == 0 {
			m.tell("node %d is killed", id)
			m.c.Kill(id)
		} else {
			m.tell("node %d loses power", id)
			m.c.Crash(id)
		}
		m.watch.stopped(id)
	}
	for _, id := range ids {
		if id <= m.dataNodes {
			m.rescue(id)
		}
	}
}

// start starts nodes. Their links may come up after their agents.
func (m *mixed) start(ids ...uint64) {
	late := m.rng.IntN(2) == 0
	m.tell("nodes %d start; late links: %t", ids, late)
	for _, id := range ids {
		if late {
			m.c.Net.Isolate(id)
		}
		m.c.Start(id)
	}
	for _, id := range ids {
		if late {
			time.Sleep(m.upTo(2 * time.Second))
			m.c.Net.Rejoin(id)
		}
	}
}

func (m *mixed) outage(length time.Duration, ids ...uint64) {
	m.stop(ids...)
	time.Sleep(length)
	m.start(ids...)
}

func (m *mixed) badNetwork(id uint64) {
	switch m.rng.IntN(3) {
	case 0:
		m.tell("node %d is unreachable", id)
		m.c.Net.Isolate(id)
	case 1:
		m.tell("nothing gets from node %d to node %d", id, id%3+1)
		m.c.Net.Cut(id, id%3+1)
	default:
		m.tell("messages are lost, late and repeated")
		m.c.Net.SetWeather(Weather{Lose: 0.05, Duplicate: 0.05, Delay: 0.1, MaxDelay: 200 * time.Millisecond})
	}
	time.Sleep(m.upTo(4 * time.Second))
	m.c.Net.Rejoin(id)
	m.c.Net.SetWeather(Weather{})
}

// halfBroken gives one node of a healthy cluster a fault of its network, and expects the guests of the others to continue.
func (m *mixed) halfBroken(id uint64) {
	fault := halfFaults()[m.rng.IntN(len(halfFaults()))]
	served := []uint64{id%3 + 1, (id+1)%3 + 1}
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

// awaitHealthy waits up to a minute for a node to report no problem.
func (m *mixed) awaitHealthy(node uint64) {
	for end := time.Now().Add(time.Minute); m.c.status(node).Health.Verdict != replica.OK; time.Sleep(250 * time.Millisecond) {
		if time.Now().After(end) {
			m.t.Fatalf("node %d still says %+v", node, m.c.status(node).Health)
		}
	}
}

// slowDown makes a node apply slowly until the returned function is called.
func (m *mixed) slowDown(id uint64) (undo func()) {
	d := 20*time.Millisecond + m.upTo(400*time.Millisecond)
	m.tell("node %d takes %s to apply an entry", id, d)
	m.c.slowApply(id, d)
	return func() { m.c.slowApply(id, 0) }
}

func (m *mixed) handOver(id uint64) {
	m.tell("node %d is to be the primary", id)
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	_ = m.c.Node(id).Transfer(ctx, "v", fmt.Sprint("node", id)) // it may be too far behind
	time.Sleep(m.upTo(2 * time.Second))
}

func (m *mixed) handOverWithBacklog(id uint64) {
	defer m.slowDown(id)()
	time.Sleep(m.upTo(8 * time.Second))
	m.handOver(id)
}

// loseOthersWhileBehind has a node miss writes, hear from the primary again, and be left alone before it has caught up.
func (m *mixed) loseOthersWhileBehind(id uint64) {
	m.tell("node %d is unreachable, and then the network is slow", id)
	m.c.Net.Isolate(id)
	time.Sleep(m.upTo(15 * time.Second))
	m.c.Net.SetRate(64 << 10)
	m.c.Net.Rejoin(id)
	time.Sleep(m.upTo(time.Second))
	m.c.Net.SetRate(0)
	m.loseOthers(id, 100)
}

// longOutage keeps a node off until it probably needs a resync, and injects the next fault during that or right behind it.
func (m *mixed) longOutage(id uint64) {
	before := m.watch.node(id).resyncs
	m.outage(4*time.Second+m.upTo(6*time.Second), id)
	if !m.await(3*time.Second, func() bool { return m.watch.node(id).resyncing }) {
		return
	}
	if m.rng.IntN(2) == 0 {
		m.interruptResync(id)
		return
	}
	defer m.slowDown(id)()
	if !m.await(30*time.Second, func() bool { return m.watch.node(id).resyncs > before }) {
		return
	}
	time.Sleep(m.upTo(30 * time.Millisecond))
	switch m.rng.IntN(4) {
	case 0:
		m.outage(m.upTo(time.Second), id)
	case 1:
		m.watch.reached(surviveAfterResync)
		m.loseOthers(id, 50)
	default:
		m.handOver(id)
	}
}

// interruptResync stops the resyncing node or another one, or changes the source, one to three times.
func (m *mixed) interruptResync(id uint64) {
	for range 1 + m.rng.IntN(3) {
		time.Sleep(m.upTo(time.Second))
		switch m.rng.IntN(4) {
		case 0:
			m.handOver(m.dataNode())
		case 1:
			m.outage(m.upTo(time.Second), m.dataNode())
		default:
			m.outage(m.upTo(6*time.Second), id)
		}
	}
}
