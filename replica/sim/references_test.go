package sim

import (
	"bytes"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/transport"
	"trinas/replica/volume"
)

// countReferences counts the references that are sent to a node from now on. change, if not nil, may alter each.
func (c *Cluster) countReferences(node uint64, change func(reference []byte)) *atomic.Int64 {
	count := new(atomic.Int64)
	c.Net.Listen(listener{message: func(_, to uint64, m transport.Message) {
		for _, e := range m.Raft.GetEntries() {
			if to == node && isReference(e) {
				if count.Add(1); change != nil {
					change(e.Data)
				}
			}
		}
	}})
	return count
}

// Goal: a reference that names no copy, or a copy of other bytes, costs a round trip and no data. Method: beside a
// witness, every write needs the secondary.
func TestReferences_Miss(t *testing.T) {
	t.Parallel()
	for name, at := range map[string]int{"token": 0, "checksum": 16} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newOrdinaryRun(t, true)
				f, sent := r.create(r.vol, "f"), r.countReferences(2, func(reference []byte) { reference[at]++ })
				for n := range 10 {
					r.doWithin(20*time.Millisecond, 2, r.vol, writeOp(f, uint64(n)*65536, pattern(n)))
				}
				if sent.Load() < 5 {
					t.Errorf("only %d references were sent", sent.Load())
				}
				r.equalDigests(r.vol)
			})
		})
	}
}

// Goal: a write that the primary has completed goes whole, and others do not. Method: a partial block of an image
// with a snapshot.
func TestReferences_ChangedEntry(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newOrdinaryRun(t, false)
		f, sent := r.create(r.vol, "f"), r.countReferences(2, nil)
		r.doWithin(time.Second, 2, r.vol, writeOp(f, 0, pattern(1)))
		r.doWithin(time.Second, 2, r.vol, volume.Op{Kind: volume.Snapshot, Name: "s", Files: []volume.FileRef{{File: f.File, Gen: f.Gen, Path: "f"}}})
		r.doWithin(time.Second, 2, r.vol, writeOp(f, 512, bytes.Repeat([]byte{2}, 8192)))
		if sent.Load() != 1 {
			t.Errorf("%d references were sent, and one is expected", sent.Load())
		}
		r.equalDigests(r.vol)
	})
}

// Goal: a node of an older release gets no reference, and is asked to keep no copy.
func TestReferences_OlderNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newOrdinaryRun(t, false)
		r.Net.SetOlder(3, true)
		r.Restart(3)
		r.waitUpToDate(r.vol)
		r.Net.setPortSpeed(gigabit / 10)
		r.Net.Listen(listener{call: func(_, to uint64, request []byte) {
			if to == 3 && request[0] == callKeep {
				t.Error("a write is pushed to the older node")
			}
		}})
		stop := r.startWriters(64<<10, 8, 1, 2, 3)
		time.Sleep(500 * time.Millisecond)
		sent := r.countReferences(3, nil)
		time.Sleep(200 * time.Millisecond)
		if stop(); sent.Load() > 0 {
			t.Errorf("the older node got %d references", sent.Load())
		}
		r.equalDigests(r.vol)
	})
}

// Goal: the third replica stays close, although the origin of the writes acknowledges them first. But one
// that is far slower does not slow the guest down to its speed, and then the origin has no advantage over it.
func TestReferences_SlowThirdReplica(t *testing.T) {
	t.Parallel()
	const port = gigabit / 20
	run := func(t *testing.T, thirdPort int) (share float64, lag time.Duration, references int64) {
		r := newOrdinaryRun(t, false)
		r.Net.setPortSpeed(port)
		r.Net.SetPort(3, Port{BytesPerSecond: thirdPort})
		stop := r.startWriters(64<<10, 8, 2)
		time.Sleep(2 * time.Second)
		sent := r.countReferences(2, nil)
		share, lag = r.speed(3*time.Second)/port, r.lagOf(3)
		stop()
		return share, lag, sent.Load()
	}
	synctest.Test(t, func(t *testing.T) {
		if share, lag, _ := run(t, port/2); share < 0.4 || lag > time.Second {
			t.Errorf("with half the speed, the third replica lags by %s, and the guest gets %.2f of a port", lag, share)
		}
	})
	synctest.Test(t, func(t *testing.T) {
		if share, _, references := run(t, port/10); share < 0.4 || references > 0 {
			t.Errorf("with a tenth of the speed, the guest gets %.2f of a port, and its node %d references", share, references)
		}
	})
}

// Goal: no write waits long for a push to a node that has frozen.
func TestReferences_ThirdFreezes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newOrdinaryRun(t, false)
		r.Net.setPortSpeed(gigabit / 10)
		f := r.create(r.vol, "f")
		defer r.startWriters(64<<10, 8, 1)()
		pushed := r.countReferences(3, nil)
		write := func(limit time.Duration) { r.doWithin(limit, 2, r.vol, writeOp(f, 0, pattern(1))) }
		for range 20 {
			write(time.Second)
		}
		if pushed.Load() == 0 {
			t.Fatal("no write was pushed")
		}
		r.Net.Hang(3)
		defer r.Net.WakeUp(3)
		for range 20 {
			write(150 * time.Millisecond)
		}
	})
}

// Goal: a third replica that is late but keeps up does not slow a guest down. One that cannot keep up does, and health
// names it meanwhile.
func TestReferences_LateThirdReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const port = gigabit / 20
		r := newOrdinaryRun(t, false)
		r.Net.setPortSpeed(port)
		named := func() bool {
			return slices.ContainsFunc(r.Node(1).Known().Health.Problems, func(p replica.Problem) bool {
				return p.Check == "replica-slow" && p.Object.Nodes == "node3"
			})
		}
		stop := r.startWriters(64<<10, 8, 2)
		r.slowDisk(3, 120*time.Millisecond)
		time.Sleep(3 * time.Second)
		if share := r.speed(5*time.Second) / port; share < 0.9 || named() {
			t.Errorf("beside a late replica, the guest gets %.2f of a port; health names it: %t", share, named())
		}
		r.slowDisk(3, 0)
		r.Net.SetPort(3, Port{BytesPerSecond: port / 2})
		// The backlog may grow by almost two seconds of writes, so a short measurement would be too high.
		if share := r.speed(30*time.Second) / port; share < 0.4 || share > 0.6 || !named() {
			t.Errorf("beside a slow replica, the guest gets %.2f of a port; health names it: %t", share, named())
		}
		stop()
		if time.Sleep(6 * time.Second); named() {
			t.Error("health still names it")
		}
	})
}
