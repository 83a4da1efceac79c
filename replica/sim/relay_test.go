package sim

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/volume"
	"trinas/test/need"
)

const (
	relayPort, relayBytes = gigabit / 10, 64 << 10
	// directWrite is what a write takes at depth 8 without relays.
	directWrite = 8 * 2 * relayBytes * time.Second / relayPort
)

// countRelays counts the relays that begin from now on.
func (c *Cluster) countRelays() *atomic.Int64 {
	count := new(atomic.Int64)
	c.Net.Listen(listener{call: func(_, _ uint64, request []byte) {
		if request[0] == callRelay {
			count.Add(1)
		}
	}})
	return count
}

// startCopy has a guest on the primary write at a depth. stop returns the duration of its longest write.
func (r *ordinaryRun) startCopy(depth uint64) (stop func() time.Duration) {
	ctx, cancel := context.WithCancel(r.t.Context())
	image, data := r.create(r.vol, fmt.Sprint("copy", r.written.Load())), pattern(1)
	var running sync.WaitGroup
	longest := make([]time.Duration, depth)
	for i := range depth {
		running.Go(func() {
			for ctx.Err() == nil {
				began := time.Now()
				r.doWithin(mostWait, 1, r.vol, writeOp(image, i*relayBytes, data))
				longest[i] = max(longest[i], time.Since(began))
				r.written.Add(relayBytes)
			}
		})
	}
	return func() time.Duration { cancel(); running.Wait(); return slices.Max(longest) }
}

// startRelays is startCopy that returns once the writes go through node 2 to node 3.
func (r *ordinaryRun) startRelays() (stop func() time.Duration) {
	r.Net.setPortSpeed(relayPort)
	stop = r.startCopy(8)
	time.Sleep(time.Second)
	if share := r.speed(time.Second) / relayPort; share < 0.95 {
		r.t.Errorf("the guest gets %.2f of a port", share)
	}
	return stop
}

// Goal: nothing is relayed where that cannot help, or where a node would not understand it.
func TestRelay_Unused(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		witness, older bool
		port           int
		depth          uint64
	}{
		"fast network": {port: 10 * gigabit, depth: 8},
		"depth 1":      {port: relayPort, depth: 1},
		"depth 2":      {port: relayPort, depth: 2},
		"witness":      {witness: true, port: relayPort, depth: 8},
		"older node":   {older: true, port: relayPort, depth: 8},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newOrdinaryRun(t, c.witness)
				r.Net.SetOlder(3, c.older)
				r.Net.setPortSpeed(c.port)
				r.Net.SetDelay(3 * time.Millisecond) // keeps the run small
				relays, stop := r.countRelays(), r.startCopy(c.depth)
				time.Sleep(1500 * time.Millisecond)
				if stop(); relays.Load() > 0 {
					t.Errorf("%d writes were relayed", relays.Load())
				}
			})
		})
	}
}

// Goal: after a copy, single writes are not relayed, and the next burst is from its start.
func TestRelay_Bursts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newOrdinaryRun(t, false)
		r.startRelays()()
		for _, depth := range []uint64{1, 8} {
			time.Sleep(time.Second)
			relays, stop := r.countRelays(), r.startCopy(depth)
			time.Sleep(time.Millisecond)
			if stop(); (relays.Load() > 0) != (depth > 1) {
				t.Errorf("at depth %d, %d writes were relayed", depth, relays.Load())
			}
		}
	})
}

// Goal: a fault on the route lets no write take more than three times what it takes without relays, and the guest keeps
// about the speed that it has without them. Relays resume after the fault.
func TestRelay_Faults(t *testing.T) {
	need.LongRun(t)
	t.Parallel()
	for name, begin := range map[string]func(r *ordinaryRun, node uint64) (end func()){
		"dead":   func(r *ordinaryRun, node uint64) func() { r.stop(node); return func() { r.Start(node) } },
		"frozen": func(r *ordinaryRun, node uint64) func() { r.Net.Hang(node); return func() { r.Net.WakeUp(node) } },
		"cut": func(r *ordinaryRun, node uint64) func() {
			r.Net.Cut(node, 5-node)
			return func() { r.Net.Heal(node, 5-node) }
		},
		"slow port": func(r *ordinaryRun, node uint64) func() {
			r.Net.SetPort(node, Port{BytesPerSecond: relayPort / 20})
			return func() {
				r.Net.SetPort(node, Port{})
				// The model carries the entries that are in flight at the old speed, so the fault ends only after them.
				time.Sleep(20 * time.Second)
				r.waitUpToDate(r.vol)
			}
		},
		"late within the timeout": func(r *ordinaryRun, node uint64) func() {
			r.Net.SetFar(node, time.Duration(node-1)*13*time.Millisecond) // the route passes node 2 twice
			return func() { r.Net.SetFar(node, 0) }
		},
		"slow log": func(r *ordinaryRun, node uint64) func() {
			r.slowDisk(node, 300*time.Millisecond)
			return func() { r.slowDisk(node, 0) }
		},
	} {
		for node, place := range map[uint64]string{2: "first", 3: "second"} {
			t.Run(name+","+place, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := newOrdinaryRun(t, false)
					stop := r.startRelays()
					end := begin(r, node)
					share, longest := r.speed(3*time.Second)/relayPort, stop()
					t.Logf("%.2f of a port; the longest write takes %s, and %s without relays", share, longest, directWrite)
					if share < 0.4 || longest > 3*directWrite {
						t.Error("the fault costs too much")
					}
					end()
					time.Sleep(30 * time.Second)
					r.startRelays()()
					r.equalDigests(r.vol)
				})
			})
		}
	}
}

// Goal: a quiet guest waits no longer beside relays than for the two large writes that are always admitted, and a
// second image gets its turns.
func TestRelay_OtherGuests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newOrdinaryRun(t, false)
		r.Net.setPortSpeed(relayPort)
		other := r.create(r.vol, "other")
		defer r.startCopy(64)()
		time.Sleep(3 * time.Second)
		relays := r.countRelays()
		if longest := r.longestWrite(1, r.vol, other, time.Second); longest > directWrite/3 || relays.Load() == 0 {
			t.Errorf("beside %d relays, a small write takes up to %s", relays.Load(), longest)
		}
		for range 10 {
			r.doWithin(directWrite, 1, r.vol, writeOp(other, 0, pattern(2)))
		}
	})
}

// Goal: a write whose relay is late is not overtaken by a later one, and has no effect if it is cancelled meanwhile.
func TestRelay_OrderAndCancellation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newOrdinaryRun(t, false)
		f := r.create(r.vol, "f")
		r.startRelays()() // the route stays until the next tick
		relays := r.countRelays()
		var running sync.WaitGroup
		r.Net.SetFar(2, 20*time.Millisecond)
		running.Go(func() { r.doWithin(time.Second, 1, r.vol, writeOp(f, 0, pattern(1))) })
		synctest.Wait()
		r.Net.SetFar(2, 0)
		began := time.Now()
		if _, err := r.Do(1, r.vol, writeOp(f, relayBytes, pattern(2)), time.Millisecond); err == nil || time.Since(began) > time.Millisecond {
			t.Errorf("the cancelled write ends after %s: %v", time.Since(began), err)
		}
		r.doWithin(time.Second, 1, r.vol, writeOp(f, 0, pattern(3)))
		running.Wait()
		res, err := r.Do(1, r.vol, readOp(f, 0, 2*relayBytes), time.Second)
		if err != nil || res.Err != volume.OK || !bytes.Equal(res.Data, pattern(3)) || relays.Load() != 3 {
			t.Errorf("after %d relays, the image has %d bytes that are not those of the last write: %v", relays.Load(), len(res.Data), err)
		}
	})
}
