package sim

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

// This file sends the requests of the mixed simulation, and checks that each one ends.

// returnLimit is how long a request may outlast its context.
const returnLimit = 2 * time.Second

// request calls do with a deadline. If do outlasts that, it fails the test and closes the node.
func (m *mixed) request(id uint64, what string, wait time.Duration, do func(context.Context, *replica.Node) error) error {
	n := m.c.Node(id)
	if n == nil {
		return ErrTimeout
	}
	ctx, cancel := context.WithTimeout(context.Background(), wait)
	defer cancel()
	running, returned := context.WithCancel(context.Background())
	defer returned()
	defer context.AfterFunc(ctx, func() {
		m.watch.reached(requestAbandoned)
		for sleep(running, returnLimit) == nil {
			if time.Now().Add(-returnLimit).UnixNano() > m.slowDiskUntil[id-1].Load() {
				m.t.Errorf("no progress: a request outlasts its context by %s: %s through node %d", returnLimit, what, id)
				n.Close()
				return
			}
		}
	})()
	return do(ctx, n)
}

// excuseDisk lets requests on a node outlast their contexts for a time, because a system call cannot
// be cancelled.
func (m *mixed) excuseDisk(id uint64, length time.Duration) {
	until := &m.slowDiskUntil[id-1]
	until.Store(max(until.Load(), time.Now().Add(length).UnixNano()))
}

// startCallers has a caller on each data node that gives its requests up after a short time, as
// commands and monitoring do. Any answer is right.
func (m *mixed) startCallers(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	for _, id := range nodesUpTo(m.dataNodes) {
		name := fmt.Sprint("caller", id)
		calls, rng := m.calls(name), m.scenario.random(name)
		running.Go(func() {
			for sleep(ctx, upTo(rng, 4*time.Second)) == nil && !m.t.Failed() {
				c := calls[rng.IntN(len(calls))]
				_ = m.request(id, c.name, upTo(rng, time.Second), c.do)
			}
		})
	}
	return func() { cancel(); running.Wait() }
}

type namedCall struct {
	name string
	do   func(context.Context, *replica.Node) error
}

// calls creates a file, and returns what a caller may do with it and with the cluster.
func (m *mixed) calls(file string) []namedCall {
	f := m.c.create(m.vol, file)
	return []namedCall{
		{"a write", func(ctx context.Context, n *replica.Node) error {
			return n.Do(ctx, m.vol, new(writeOp(f, 0, make([]byte, blockBytes))), new(volume.Result))
		}},
		{"a read", func(ctx context.Context, n *replica.Node) error {
			return n.Do(ctx, m.vol, new(readOp(f, 0, blockBytes)), new(volume.Result))
		}},
		{"an activation", func(ctx context.Context, n *replica.Node) error { return n.Activate(ctx, "v", file) }},
		{"a new token", func(ctx context.Context, n *replica.Node) error { _, err := n.NewToken(ctx, ""); return err }},
		{"the status", func(ctx context.Context, n *replica.Node) error { n.Status(ctx); return nil }},
	}
}

// try repeats an operation until it is answered, which has it take effect once. False: the workload
// has ended. Beside lasting faults it sends the operation once and waits, as a guest does: a timeout
// would break a deadlock up.
func (w *workload) try(op volume.Op) (volume.Result, bool) { return w.tryThrough(w.home, op) }

// tryThrough is try through one node, or through all in turn if that is 0.
func (w *workload) tryThrough(only uint64, op volume.Op) (volume.Result, bool) {
	if op.Kind.Mutates() && op.ID == (volume.RequestID{}) {
		op.ID = volume.RequestID{Client: 1, XID: w.xid.Add(1)}
	}
	wait := 5 * time.Second
	if w.lasting.begun {
		wait = progressLimit
	}
	for began, turn := time.Now(), op.ID.XID; w.ctx.Err() == nil && !w.t.Failed(); turn++ {
		node, res := only, volume.Result{}
		if node == 0 && turn == op.ID.XID {
			node = w.firstTry
		}
		if serving := w.serving(); node == 0 {
			node = serving[int(turn)%len(serving)]
		}
		err := w.request(node, fmt.Sprint("operation ", op.Kind), wait, func(ctx context.Context, n *replica.Node) error {
			return n.Do(ctx, w.vol, new(op), &res)
		})
		switch {
		case err == nil && (res.Err == volume.OK || res.Err == volume.EFENCED && w.mayBeFenced):
			return res, true
		case err == nil && res.Err == volume.ENOSPC && w.guests.wasFull.Load() && time.Since(began) < 5*time.Minute:
		case err == nil && res.Err == volume.EIO && w.touchesLoss(op):
			return res, true
		case err == nil && res.Err == volume.EIO && w.lasting.begun:
			w.t.Errorf("no progress: blocks with a good copy fail: operation %d at byte %d through node %d", op.Kind, op.Offset, node)
		case err == nil && res.Err == volume.EIO && w.damaged.Load() && time.Since(began) < time.Minute: // the good copy's node may be down
		case err == nil && res.Err == volume.ENOENT && w.mayBeGone && w.wasShort.Load():
			return res, true
		case err == nil:
			w.t.Errorf("operation %d through node %d: errno %d", op.Kind, node, res.Err)
		case w.lasting.begun && time.Since(began) >= progressLimit || time.Since(began) > 5*time.Minute:
			w.t.Errorf("no progress: operation %d has no answer after %s: %v", op.Kind, time.Since(began), err)
		}
		time.Sleep(50 * time.Millisecond)
	}
	return volume.Result{}, false
}

// do is try that ends its goroutine with the workload.
func (w *workload) do(op volume.Op) volume.Result {
	res, ok := w.try(op)
	if !ok {
		runtime.Goexit()
	}
	return res
}
