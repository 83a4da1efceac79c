package sim

import (
	"context"
	"math/rand/v2"
	"strings"
	"time"

	"trinas/replica"
)

// fullDisks has one disk or all of them copy on write and lose their last byte, perhaps with a snapshot that keeps whatever is freed. One
// of them may lose power in that state.
func (m *mixed) fullDisks() {
	ids := []uint64{m.dataNode()}
	if m.rng.IntN(2) == 0 {
		ids = []uint64{1, 2, 3}[:m.dataNodes]
	}
	snapshot := m.rng.IntN(3) == 0
	m.tell("the disks of nodes %d are full; with a snapshot: %t", ids, snapshot)
	m.guests.wasFull.Store(true)
	for _, id := range ids {
		d := m.c.nodes[id-1].disk
		if d.SetCopyOnWrite(true); snapshot {
			d.Snapshot()
		}
		d.FillUp()
	}
	time.Sleep(m.upTo(15 * time.Second))
	if _, reason := m.c.healthOf(ids[0], ids[0]); strings.Contains(reason, "wait for free space") {
		m.watch.reached(overflowUsed)
	}
	crash := m.rng.IntN(2) == 0
	if crash {
		m.stop(ids[0])
	}
	m.tell("the disks have space again")
	for _, id := range ids {
		d := m.c.nodes[id-1].disk
		d.DestroySnapshots()
		d.SetSpace(0)
	}
	if crash {
		m.start(ids[0])
	}
}

// changeQuota sets and removes a quota below the used space, beside all other faults, until stop
// closes. It leaves the volume without one.
func (m *mixed) changeQuota(ctx context.Context, rng *rand.Rand, stop <-chan struct{}) {
	m.guests.wasFull.Store(true)
	set := func(size uint64) bool {
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		n := m.c.Node(1 + rng.Uint64N(m.dataNodes))
		return n != nil && n.SetQuota(ctx, "v", size, true) == nil
	}
	for ctx.Err() == nil {
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(rng.IntN(20)) * time.Second):
		}
		if set(replica.MinQuotaBytes) {
			m.watch.reached(quotaSet)
		}
		time.Sleep(time.Duration(rng.IntN(3000)) * time.Millisecond)
		for !set(0) && ctx.Err() == nil {
			time.Sleep(100 * time.Millisecond)
		}
	}
}
