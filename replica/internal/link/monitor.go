// Package link probes the network links to the other nodes, judges them, and chooses the one that carries each node's traffic.
//
// Heartbeats are small, so they pass on links that are useless for data. The probes here are as large as data. Their verdict only
// decides where traffic goes and which node should be a primary: no guarantee about data may depend on it.
//
// Floor 0.
package link

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Network is what a Monitor needs of the transport.
type Network interface {
	LoadReporter
	ProbeCounter
	// Probe sends padBytes to a node over one of its links, and returns when as many have come back.
	Probe(ctx context.Context, node uint64, link int, addr string, padBytes int) error
	// Use moves all traffic for a node to an address, unless it is there.
	Use(node uint64, addr string)
}

// Config configures a Monitor.
type Config struct {
	Net      Network
	Clock    func() time.Duration
	Interval time.Duration // between two rounds of probes on a link; every second round has a large probe, unless idle
	Timeout  time.Duration // of a round, without the delay that load excuses

	// Changed is told when a node's traffic has moved to another link, or the state of the link in use is another. It must not block.
	Changed func(node uint64, before, now Status)
}

// Peer is another node.
type Peer struct {
	Addresses []string // in order of preference
	SmallOnly bool     // no data goes there or comes from there, so it gets no large probes
}

// Status is one link.
type Status struct {
	Address  string `json:"address"`
	State    State  `json:"state"`
	InUse    bool   `json:"in_use"`
	Fallback bool   `json:"fallback,omitempty"` // it is not the preferred one

	// By Config.Clock; 0: never.
	Heard    time.Duration `json:"-"` // when the last probe was answered
	Verified time.Duration `json:"-"` // when the last probe of full size began that was answered; on an idle link, of any size
}

// unusedEvery is how often a spare link is probed that has never worked. A witness at another site cannot reach most of them.
const unusedEvery = 10 * time.Second

// Monitor watches the links to the peers. Its methods may be called concurrently.
type Monitor struct {
	Config
	CPU     CPUWatch
	running sync.WaitGroup

	activityNoted atomic.Bool // since the last round

	mu       sync.RWMutex
	peers    map[uint64]*peer
	ports    map[string]port // by the interface's name
	activity activity
	closed   bool
}

type peer struct {
	Peer
	stop context.CancelFunc

	// Guarded by Monitor.mu.
	links    []*history
	current  int
	responds context.Context // ends when a probe of the link in use gets no answer, and is replaced then
	silence  context.CancelFunc
}

// NewMonitor makes a Monitor without peers.
func NewMonitor(c Config) *Monitor {
	return &Monitor{Config: c, peers: map[uint64]*peer{}, ports: map[string]port{}}
}

// SetPeers names the nodes that answer probes. What is known of a node is forgotten when its addresses change.
func (m *Monitor) SetPeers(peers map[uint64]Peer) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id, p := range m.peers {
		if !slices.Equal(p.Addresses, peers[id].Addresses) {
			p.stop()
			delete(m.peers, id)
		}
	}
	for id, given := range peers {
		if m.peers[id] != nil || m.closed {
			continue
		}
		ctx, stop := context.WithCancel(context.Background())
		p := &peer{Peer: given, stop: stop}
		p.responds, p.silence = context.WithCancel(context.Background())
		for i := range p.Addresses {
			p.links = append(p.links, &history{state: Unknown})
			m.running.Go(func() { m.watch(ctx, id, p, i) })
		}
		m.peers[id] = p
	}
}

// Close ends all probes.
func (m *Monitor) Close() {
	m.mu.Lock()
	m.closed = true
	m.mu.Unlock()
	m.SetPeers(nil)
	m.running.Wait()
}

// Links returns a node's links in order of preference; none for a node that is not probed.
func (m *Monitor) Links(node uint64) (links []Status) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if p := m.peers[node]; p != nil {
		for i := range p.links {
			links = append(links, p.status(i))
		}
	}
	return links
}

// InUse returns the link that carries a node's traffic. Its State is Unknown for a node that is not probed.
func (m *Monitor) InUse(node uint64) Status {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if p := m.peers[node]; p != nil {
		return p.status(p.current)
	}
	return Status{State: Unknown}
}

// Responds returns a context that ends when the node next fails to answer a probe. The kernel keeps the connections of a frozen process
// open, so a call to it would not fail otherwise.
func (m *Monitor) Responds(node uint64) context.Context {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if p := m.peers[node]; p != nil {
		return p.responds
	}
	return context.Background()
}

func (p *peer) status(i int) Status {
	h := p.links[i]
	return Status{Address: p.Addresses[i], State: h.state, InUse: i == p.current, Fallback: i > 0, Heard: h.heard, Verified: h.verified}
}

// watch probes one link until ctx ends.
func (m *Monitor) watch(ctx context.Context, node uint64, p *peer, link int) {
	tick := time.NewTicker(m.Interval)
	defer tick.Stop()
	var last round
	for ctx.Err() == nil {
		if m.isDue(p, link, last) {
			last = m.probe(ctx, node, p, link, !last.hadLarge || last.err != nil)
			if ctx.Err() == nil {
				m.note(node, p, link, last)
			}
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
	}
}

func (m *Monitor) isDue(p *peer, link int, last round) bool {
	m.mu.RLock()
	defer m.mu.RUnlock()
	useless := link > 0 && p.links[link].state == Down && p.links[link].verified == 0 && p.links[p.current].state == Good
	return !useless || m.Clock()-last.ended >= unusedEvery
}

// probe runs one round.
func (m *Monitor) probe(ctx context.Context, node uint64, p *peer, link int, large bool) round {
	send := func(padBytes int, timeout time.Duration) error {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return m.Net.Probe(ctx, node, link, p.Addresses[link], padBytes)
	}
	padBytes, idle := m.pace(p, link)
	smallOnly := idle || p.SmallOnly
	r := round{began: m.Clock()}
	r.err = send(padBytes, m.Timeout+m.cpuExcuse(node, link))
	r.ended = m.Clock()
	if r.small = r.ended - r.began; r.err != nil {
		return r
	}
	if r.excused = m.excusedDelay(node, p, link, r.small); large && !smallOnly {
		began := m.Clock()
		r.err = send(largeBytes, m.Timeout-r.small+r.excused)
		r.ended = m.Clock()
		r.large, r.hadLarge = r.ended-began, true
	}
	r.complete = r.err == nil && (large || smallOnly)
	return r
}

// note records a round, and moves the traffic if another link is better now.
func (m *Monitor) note(node uint64, p *peer, link int, r round) {
	m.mu.Lock()
	before := p.status(p.current)
	h := p.links[link]
	was := h.state
	if h.note(r); h.state != was || !p.SmallOnly && h.isSuspect() {
		m.NoteActivity()
	}
	if link == p.current && h.state == Down {
		p.silence()
		p.responds, p.silence = context.WithCancel(context.Background())
	}
	p.current = choose(p.links, p.current)
	now := p.status(p.current)
	m.mu.Unlock()

	moved := now.Address != before.Address
	if moved || r.err == nil && now.Address == p.Addresses[link] { // the transport may have found the node elsewhere meanwhile
		m.Net.Use(node, now.Address)
	}
	if moved || now.State != before.State {
		m.Changed(node, before, now)
	}
}
