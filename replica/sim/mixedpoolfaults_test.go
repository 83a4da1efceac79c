package sim

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"trinas/replica"
)

// This file has the faults of named pools in the mixed simulation.

// poolFaults have no weight in a run without named pools.
func (m *mixed) poolFaults() []action {
	fails, interrupted := 0, 0
	if len(m.pools.named) > 0 {
		fails = 10
	}
	if m.pools.moving {
		interrupted = 10
	}
	return []action{{"pool-fails", fails, m.poolFails}, {"slow-pool", fails / 2, m.slowPool}, {"pool-copy", fails / 3, m.mountPoolCopy},
		{"pool-changes-disk", fails / 2, m.changePoolDisk}, {"interrupted-switch", interrupted, m.interruptedSwitch}}
}

// poolFails fails a pool of a healthy cluster, and expects all guests to continue. The node may then meet
// another fault. In the end the pool gets its disk back, or an empty one.
func (m *mixed) poolFails() {
	if len(m.pools.named) == 0 {
		return
	}
	id := m.dataNode("node")
	other := id%m.dataNodes + 1
	m.awaitHealthy(other)
	for _, node := range nodesUpTo(m.dataNodes) {
		m.guests.takeLongest(node)
	}
	f := m.failPool(id, m.namedPoolOf(id))
	time.Sleep(mostWait + time.Second)
	m.guests.mustContinue(mostWait, nodesUpTo(m.dataNodes)...)

	switch pick(m.fault, "then", "nothing", "reboot", "outage-of-other") {
	case "reboot":
		m.watch.reached(startWithoutPool)
		f.reboot()
	case "outage-of-other":
		m.outage(m.fault.duration("off", 0, 2*time.Second), other)
	}
	if m.pause("for", 5*time.Second); m.fault.oneIn("new-disk", 3) {
		f.replace()
	} else {
		f.repair()
	}
}

// slowPool lets the disk of a healthy cluster's pool spin up or be slow, and expects all guests to continue.
func (m *mixed) slowPool() {
	if len(m.pools.named) == 0 {
		return
	}
	id := m.dataNode("node")
	m.awaitHealthy(id%m.dataNodes + 1)
	for _, node := range nodesUpTo(m.dataNodes) {
		m.guests.takeLongest(node)
	}
	pool, spinsUp := m.namedPoolOf(id), m.fault.oneIn("spins-up", 2)
	m.tell("pool %s on node %d is slow; it spins up: %t", pool, id, spinsUp)
	m.excuseDisk(id, 2*spinUpTime)
	d := m.c.mountedAt(id, pool)
	d.trouble.set(func(t *trouble) {
		if t.times.asleep = spinsUp; !spinsUp {
			t.times.perRequest = 50 * seekTime
		}
	})
	time.Sleep(mostWait + time.Second)
	if m.fault.oneIn("hand-over", 2) {
		m.handOver(m.dataNode("to"))
	}
	d.trouble.set(func(t *trouble) { t.times = diskTimes{} })
	m.awaitProgress("a pool stays slow", func() string {
		time.Sleep(time.Second)
		return poolNamed(m.c.Node(id), pool).Slow
	})
	if why := poolNamed(m.c.Node(id), pool).Unavailable; why != "" {
		m.t.Errorf("the slow pool was given up: %s", why)
	}
	m.watch.reached(poolImpaired)
}

func poolNamed(n *replica.Node, name string) replica.PoolStatus {
	pools := n.Pools()
	return pools[slices.IndexFunc(pools, func(p replica.PoolStatus) bool { return p.Name == name })]
}

// mountPoolCopy mounts an exact copy over a pool while guests write. The node has to close the old disk's files, and
// to continue with the copy.
func (m *mixed) mountPoolCopy() {
	if len(m.pools.named) == 0 {
		return
	}
	id := m.dataNode("node")
	m.awaitHealthy(id%m.dataNodes + 1)
	f := poolFault{mixed: m, id: id, pool: m.namedPoolOf(id)}
	m.tell("a copy is mounted over pool %s on node %d", f.pool, id)
	m.pools.hadTrouble.Store(true)
	m.pools.down[id-1].Store(true)
	old := m.c.mountedAt(id, f.pool)
	f.disk = m.c.newPoolDisk(id)
	// The copy is of one moment, and the old disk takes no write after it.
	frozen := make(chan struct{})
	old.OnOp(func(op, _ string, _, _ int64) error {
		if op != "list" && op != "stat" && op != "open" && op != "read" {
			<-frozen
			return syscall.EIO
		}
		return nil
	})
	time.Sleep(time.Second)
	m.c.must(copyFolder(old.FS(), f.disk.FS(), "."))
	m.c.mount(id, f.pool, f.disk)
	time.Sleep(time.Second)
	close(frozen)
	m.watch.reached(poolCovered)
	time.Sleep(stuckAfter)
	f.repair()
}

// namedPoolOf returns the pool of a node's replica, or any named one if that is the default pool.
func (m *mixed) namedPoolOf(id uint64) string {
	if p, _ := m.replicaPool(id); p.name != replica.DefaultPool {
		return p.name
	}
	return pick(m.fault, "pool", m.pools.named...)
}

// interruptedSwitch moves the volume, and injects a fault at one of the disk operations of the first switch.
func (m *mixed) interruptedSwitch() {
	if !m.pools.moving {
		return
	}
	m.awaitHealthy(1)
	m.move(m.fault)
	id := m.awaitSwitch(int64(m.fault.number("operation", 0, 16)))
	if id == 0 {
		return
	}
	m.watch.reached(switchInterrupted)
	how := pick(m.fault, "by", "outage", "pool-fails", "outage-and-pool")
	if m.tell("the switch of node %d is interrupted: %s", id, how); how == "outage" {
		m.outage(m.fault.duration("off", 0, time.Second), id)
		return
	}
	f := m.failPool(id, pick(m.fault, "pool", m.pools.named...))
	if how == "outage-and-pool" {
		f.reboot()
	}
	m.pause("for", 12*time.Second)
	if f.repair(); m.fault.oneIn("outage-after", 2) {
		m.outage(0, id)
	}
}

// awaitSwitch returns a node whose disk operation is being held up: the one that follows a rename of a
// replica's directory by that many. It returns 0 if there is none for long.
func (m *mixed) awaitSwitch(operations int64) (id uint64) {
	reached := make(chan uint64, maxMixedNodes)
	for _, id := range nodesUpTo(m.dataNodes) {
		var since atomic.Int64
		observe := func(op, name string) {
			counts := op == "rename" && isReplicaDir(name) || since.Load() > 0 && (op == "syncdir" || op == "remove" || op == "rename")
			if counts && since.Add(1) == operations+1 {
				reached <- id
				time.Sleep(time.Millisecond)
			}
		}
		for _, disk := range m.c.nodes[id-1].troubles() {
			disk.set(func(t *trouble) { t.observe = observe })
			defer disk.set(func(t *trouble) { t.observe = nil })
		}
	}
	select {
	case id = <-reached:
	case <-time.After(30 * time.Second):
	}
	return id
}

// poolFault is a fault of one node's pool.
type poolFault struct {
	*mixed
	id        uint64
	pool, how string
	disk      *poolDisk
}

func (m *mixed) failPool(id uint64, pool string) poolFault {
	f := poolFault{m, id, pool, pick(m.fault, "how", "dies", "hangs", "unmounted"), m.c.mountedAt(id, pool)}
	m.tell("pool %s on node %d fails: %s", pool, id, f.how)
	m.pools.hadTrouble.Store(true)
	m.pools.down[id-1].Store(true)
	m.t.Cleanup(f.disk.Resume) // a node waits for its abandoned calls when it closes
	f.begin()
	return f
}

func (f poolFault) begin() {
	switch f.how {
	case "dies":
		dead := make(chan struct{})
		close(dead)
		f.disk.trouble.set(func(t *trouble) { t.dead = dead })
	case "hangs":
		f.excuseDisk(f.id, stuckAfter+time.Second)
		f.disk.Stall()
	default:
		f.c.mount(f.id, f.pool, nil)
	}
}

// end makes the disk work again, wherever it is.
func (f poolFault) end() {
	f.disk.trouble.set(func(t *trouble) { t.dead = nil })
	f.disk.Resume()
}

// reboot restarts the node, whose pool then has the same fault.
func (f poolFault) reboot() {
	f.stop(f.id)
	f.begin()
	f.start(f.id)
}

// isNoticed reports whether the node regards the pool as unavailable.
func (f poolFault) isNoticed() bool {
	return slices.ContainsFunc(f.c.Node(f.id).Pools(), func(p replica.PoolStatus) bool { return p.Name == f.pool && p.Unavailable != "" })
}

// repair brings the disk back, perhaps without what it had not synced, and returns when the replica is in
// service. That takes a command, because the retries of a replica that keeps failing are far apart.
func (f poolFault) repair() {
	reset := f.fault.oneIn("disk-was-reset", 2) && f.isNoticed()
	f.tell("pool %s on node %d works again; after a reset: %t", f.pool, f.id, reset)
	if reset {
		f.watch.reached(poolWasReset)
		f.c.resetDisk(f.id, f.disk)
	}
	f.end()
	f.c.mount(f.id, f.pool, f.disk)
	f.awaitProgress("a replica is out of service although its pool works", func() string {
		time.Sleep(time.Second) // the node checks its pools that often
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		err := f.c.Node(f.id).RetryReplica(ctx, "v")
		if len(f.c.Node(f.id).Stats().Volumes) == 0 || f.isNoticed() {
			return fmt.Sprint(f.c.Node(f.id).Pools(), err)
		}
		return ""
	})
	f.pools.down[f.id-1].Store(false)
}

// replace gives the pool an empty disk, and returns when the cluster is healthy.
func (f poolFault) replace() {
	f.tell("pool %s on node %d gets a new disk", f.pool, f.id)
	f.c.mount(f.id, f.pool, f.c.newPoolDisk(f.id))
	f.awaitProgress("a pool's new disk is refused", func() string {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		if _, err := f.c.Node(f.id).RebuildPool(ctx, f.pool, ""); err != nil {
			return err.Error()
		}
		return ""
	})
	f.end()
	f.watch.reached(poolReplaced)
	f.awaitReplicas()
	f.awaitHealthy(f.id)
	f.pools.down[f.id-1].Store(false)
}
