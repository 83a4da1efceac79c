package sim

import (
	"context"
	"slices"
	"strings"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
)

// fullDisks has one disk or all of them copy on write and lose their last byte, perhaps with a snapshot that keeps whatever is freed. One
// of them may lose power in that state.
func (m *mixed) fullDisks() {
	ids := nodesUpTo(m.dataNodes)
	if !m.fault.oneIn("all", 2) {
		ids = []uint64{m.dataNode("node")}
	}
	snapshot := m.fault.oneIn("with-snapshot", 3)
	pool := replica.DefaultPool
	if len(m.pools.named) > 0 {
		pool = pick(m.fault, "pool", append(m.pools.all(), m.pools.last())...)
	}
	m.tell("the disks of pool %s on nodes %d are full; with a snapshot: %t", pool, ids, snapshot)
	m.guests.wasFull.Store(true)
	m.pools.hadTrouble.Store(true)
	if m.pools.moving || pool == m.pools.first { // another pool must not cost the volume its trash
		m.wasShort.Store(true)
	}
	var disks []*disk.Mem
	for _, id := range ids {
		pools := m.storedPools(id)
		d := pools[slices.IndexFunc(pools, func(p storedPool) bool { return p.name == pool })].disk
		disks = append(disks, d)
		if d.SetCopyOnWrite(true); snapshot {
			d.Snapshot()
		}
		d.FillUp()
	}
	m.pause("for", 15*time.Second)
	if _, reason := m.c.healthOf(ids[0], ids[0]); strings.Contains(reason, "wait for free space") {
		m.watch.reached(overflowUsed)
	}
	crash := m.fault.oneIn("outage", 2)
	if crash {
		m.stop(ids[0])
	}
	m.tell("the disks have space again")
	for _, d := range disks {
		d.DestroySnapshots()
		d.SetSpace(0)
	}
	if crash {
		m.start(ids[0])
	}
}

// fullLogs fills the log devices of all data nodes, or of all but one. One of them may lose power in that
// state. Writes may be refused, but the trash must stay.
func (m *mixed) fullLogs() {
	ids := nodesUpTo(m.dataNodes)
	if !m.fault.oneIn("all", 3) {
		except := m.dataNode("except")
		ids = slices.DeleteFunc(ids, func(id uint64) bool { return id == except })
	}
	m.tell("the log devices of nodes %d are full", ids)
	m.guests.wasFull.Store(true)
	m.pools.hadTrouble.Store(true)
	m.c.SetLogsFull(true, ids...)
	m.pause("for", 15*time.Second)
	if _, reason := m.c.healthOf(ids[0], ids[0]); strings.Contains(reason, "the disk of its log is full") {
		m.watch.reached(logDeviceFull)
	}
	crash := m.fault.oneIn("outage", 2)
	if crash {
		m.stop(ids[0])
	}
	m.tell("the log devices have space again")
	if m.c.SetLogsFull(false, ids...); crash {
		m.start(ids[0])
	}
}

// changeQuotas sets and removes a quota below the used space, beside all other faults. It does so
// for every fourth seed.
func (m *mixed) changeQuotas(ctx context.Context) {
	var current *step
	rng := m.scenario.random("quotas")
	m.scenario.play(ctx, &current, rng, []action{{"quota", 1, func() { m.imposeQuota(ctx, current) }}}, func() (string, time.Duration) {
		if m.scenario.seed%4 != 0 || m.faultsDone.Load() {
			return "", 0
		}
		return "quota", upTo(rng, 20*time.Second)
	})
}

// imposeQuota leaves the volume without one.
func (m *mixed) imposeQuota(ctx context.Context, s *step) {
	m.guests.wasFull.Store(true)
	m.wasShort.Store(true)
	turn := s.node("node", m.dataNodes) - 1
	set := func(size uint64) bool {
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		n := m.c.Node(1 + turn%m.dataNodes)
		turn++
		return n != nil && n.SetQuota(ctx, "v", size, true) == nil
	}
	if set(replica.MinQuotaBytes) {
		m.watch.reached(quotaSet)
	}
	time.Sleep(s.duration("for", 0, 3*time.Second))
	for !set(0) && ctx.Err() == nil {
		time.Sleep(100 * time.Millisecond)
	}
}
