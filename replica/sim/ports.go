package sim

import (
	"context"
	"iter"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"trinas/replica/transport"
)

// This file is the half-broken network: faults of a node's switch port, as TCP shows them to the nodes. They hit the preferred network only.
// A node that advertises Fallback(address) is also on a second network, which has no such faults.

// Port is what is wrong with one; the zero Port is fine.
type Port struct {
	Down           bool
	MaxBytes       int     // larger packets are lost, each time they are sent; 0: none is
	Loss           float64 // the chance that a packet is lost and sent again
	BytesPerSecond int     // 0: no bound
}

// As in replica/transport, and in Linux' TCP.
const (
	unackedTimeout = 2 * time.Second
	retransmit     = 200 * time.Millisecond // doubles with each try
	lossBytes      = 64 << 10               // TCP repairs all but about one loss in so many bytes without a timeout
	headerBytes    = 64
)

// lane is one TCP connection. What is sent on it keeps its order.
type lane struct {
	from, to uint64
	kind     laneKind
}

type laneKind int

const (
	beatLane laneKind = iota
	bulkLane
	callLane
	probeLane
)

// portQueue is one direction of a node's port. Ethernet is full duplex, so the two do not wait for each other.
type portQueue struct {
	node    uint64
	inbound bool
}

// ports is part of Network, and guarded by its lock.
type ports struct {
	faults   map[uint64]Port
	portBusy map[portQueue]time.Time // until when a slow port carries what it was given
	laneBusy map[lane]time.Time      // when the last thing that was sent arrives
	jammed   map[lane]time.Time      // when a lane breaks whose packet never arrives
	told     map[lane]time.Duration  // the queue delays in the answers to probes
}

const fallbackPrefix = "fallback."

// Fallback is a node's address on the second network.
func Fallback(address string) string { return fallbackPrefix + address }

// SetPort changes the fault of a node's port.
func (n *Network) SetPort(node uint64, p Port) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.ports.faults[node] = p; p == (Port{}) {
		delete(n.ports.faults, node)
		delete(n.ports.portBusy, portQueue{node, false})
		delete(n.ports.portBusy, portQueue{node, true})
	}
}

// portDown reports whether the traffic of a node for another one meets a port that is down. mu is held.
func (n *Network) portDown(from, to uint64) bool {
	return (n.ports.faults[from].Down || n.ports.faults[to].Down) && (n.ends[from] == nil || !n.ends[from].onFallback[to])
}

// transit is how much longer bytes take through the faulty ports of two nodes; ok is false if they never arrive. mu is held.
func (n *Network) transit(l lane, bytes int) (took time.Duration, ok bool) {
	now, slowest := time.Now(), time.Duration(0) // the two ports work at the same time
	for _, node := range []uint64{l.from, l.to} {
		p := n.ports.faults[node]
		if p.Down || p.MaxBytes > 0 && bytes > p.MaxBytes {
			return 0, false
		}
		for sent := 0; p.Loss > 0 && sent < bytes; sent += lossBytes {
			stall := time.Duration(0)
			for wait := retransmit; n.rand.Float64() < p.Loss; wait *= 2 {
				if stall += wait; stall > unackedTimeout {
					return 0, false
				}
			}
			took += stall
		}
		if p.BytesPerSecond == 0 {
			continue
		}
		passes := time.Duration(bytes) * time.Second / time.Duration(p.BytesPerSecond)
		if l.kind == bulkLane || l.kind == callLane { // small flows get their share at once
			queue := portQueue{node, node == l.to}
			passes += max(0, n.ports.portBusy[queue].Sub(now))
			n.ports.portBusy[queue] = now.Add(passes)
		}
		slowest = max(slowest, passes)
	}
	return took + slowest, true
}

// impaired reports whether traffic for a node meets a faulty port.
func (e *endpoint) impaired(to uint64) bool {
	e.net.mu.Lock()
	defer e.net.mu.Unlock()
	return !e.onFallback[to] && (e.net.ports.faults[e.self] != Port{} || e.net.ports.faults[to] != Port{})
}

// pass is when bytes that are sent now get through an impaired lane. If they never do (ok is false), it is when the connection breaks:
// until then nothing else passes either.
func (e *endpoint) pass(to uint64, kind laneKind, bytes int) (at time.Time, ok bool) {
	n, l, now := e.net, lane{e.self, to, kind}, time.Now()
	n.mu.Lock()
	defer n.mu.Unlock()
	if breaks := n.ports.jammed[l]; breaks.After(now) {
		return breaks, false
	}
	took, ok := n.transit(l, bytes)
	if !ok {
		n.ports.jammed[l] = now.Add(unackedTimeout)
		time.AfterFunc(unackedTimeout, func() { e.reconnect(to) })
		return n.ports.jammed[l], false
	}
	if at = now.Add(took); at.Before(n.ports.laneBusy[l]) {
		at = n.ports.laneBusy[l]
	}
	n.ports.laneBusy[l] = at
	return at, true
}

// reconnect tells the handler of a connection that breaks and is dialled again.
func (e *endpoint) reconnect(to uint64) {
	e.net.mu.Lock()
	defer e.net.mu.Unlock()
	if e.up[to] {
		e.tell(func() {
			e.handler.PeerDown(to, false)
			e.handler.PeerUp(to)
		})
	}
}

// byLane divides messages between the lanes, as the transport does.
func byLane(ms []transport.Message) iter.Seq2[laneKind, []transport.Message] {
	return func(yield func(laneKind, []transport.Message) bool) {
		for _, kind := range []laneKind{beatLane, bulkLane} {
			part := slices.DeleteFunc(slices.Clone(ms), func(m transport.Message) bool { return transport.IsBulk(m) != (kind == bulkLane) })
			if len(part) > 0 && !yield(kind, part) {
				return
			}
		}
	}
}

// sendImpaired is Send through a faulty port.
func (e *endpoint) sendImpaired(to uint64, ms []transport.Message, delay time.Duration) (dropped bool) {
	for kind, part := range byLane(ms) {
		bytes := 0
		for _, m := range part {
			bytes += headerBytes
			for _, entry := range m.Raft.GetEntries() {
				bytes += len(entry.GetData())
			}
		}
		if at, ok := e.pass(to, kind, bytes); ok {
			dropped = !e.enqueue(lane{e.self, to, kind}, delivery{at: at.Add(delay), ms: cloned(part)}) || dropped
		}
	}
	return dropped
}

// carryCall waits while a request or an answer gets through, and reports whether it does.
func (e *endpoint) carryCall(ctx context.Context, to uint64, bytes int) bool {
	if !e.impaired(to) {
		return true
	}
	at, ok := e.pass(to, callLane, bytes)
	return sleep(ctx, time.Until(at)) == nil && ok
}

// Probe is one exchange on a connection of its own.
func (e *endpoint) Probe(ctx context.Context, to uint64, _ int, addr string, padBytes int) error {
	if hear := e.net.listener().probe; hear != nil {
		hear(e.self, to, padBytes)
	}
	took, err := e.probeTime(to, addr, padBytes)
	if err == os.ErrDeadlineExceeded {
		<-ctx.Done()
		return err
	}
	if ended := sleep(ctx, took); ended != nil {
		return ended
	}
	return err
}

func (e *endpoint) probeTime(to uint64, addr string, padBytes int) (time.Duration, error) {
	n := e.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cut[[2]uint64{e.self, to}] || n.cut[[2]uint64{to, e.self}] || n.hung[to] || n.hung[e.self] || n.paused[to] != nil || n.paused[e.self] != nil {
		return 0, os.ErrDeadlineExceeded
	}
	took := 2 * (n.far[e.self] + n.far[to] + n.steady)
	address, fallback := strings.CutPrefix(addr, fallbackPrefix)
	for way := 0; way < 2 && !fallback; way++ {
		more, ok := n.transit(lane{e.self, to, probeLane}, headerBytes+padBytes)
		if took += more; !ok {
			return 0, os.ErrDeadlineExceeded
		}
	}
	if o := n.ends[to]; o == nil || o.address != address || !e.connectsTo(o) || n.ends[e.self] != e {
		return took, syscall.ECONNREFUSED
	}
	if padBytes == 0 {
		n.ends[to].unpaddedProbes.Add(1)
	}
	return took, nil
}

// UnpaddedProbes returns how many probes without padding this node has received.
func (e *endpoint) UnpaddedProbes() uint64 { return e.unpaddedProbes.Load() }

// SetQueueDelayFor sets what this node's answers to probes tell another, on all links.
func (e *endpoint) SetQueueDelayFor(to uint64, _ int, delay time.Duration) {
	e.net.mu.Lock()
	defer e.net.mu.Unlock()
	e.net.ports.told[lane{e.self, to, probeLane}] = delay
}

// QueueDelayOf returns what another node tells this one.
func (e *endpoint) QueueDelayOf(from uint64, _ int) time.Duration {
	e.net.mu.Lock()
	defer e.net.mu.Unlock()
	return e.net.ports.told[lane{from, e.self, probeLane}]
}

// Use moves the traffic for a node to one of the networks.
func (e *endpoint) Use(to uint64, addr string) {
	n, fallback := e.net, strings.HasPrefix(addr, fallbackPrefix)
	n.mu.Lock()
	moved := e.onFallback[to] != fallback
	e.onFallback[to] = fallback
	n.mu.Unlock()
	if moved {
		e.reconnect(to)
	}
}

func sleep(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return ctx.Err()
	}
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
