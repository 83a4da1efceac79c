// Package mirror keeps copies of another cluster's guests, and lets another cluster keep copies of
// this one's. DESIGN.md explains how.
//
// It must never list a copy that differs from its source, never trust what the other cluster sends,
// and never let that cluster delete or change a copy.
//
// Floor 8.
package mirror

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"trinas/agent/control"
	"trinas/agent/internal/protect"
	"trinas/agent/internal/store"
	"trinas/agent/pve"
	"trinas/replica"
)

// Options has what a Service needs of its agent.
type Options struct {
	Node    *replica.Node
	Protect *protect.Service
	Proxmox pve.Dir
	Log     *slog.Logger

	// Address is where the node listens while the cluster has an offer; "": nowhere.
	Address string
	Listen  func(address string) (net.Listener, error)
	Dial    func(ctx context.Context, address string) (net.Conn, error)

	TableBytes int64 // the node's memory for the volumes' tables; 0: no limit
	// HasBridge reports whether this machine has a network bridge. nil: it has all.
	HasBridge func(name string) bool
}

// Service implements control.Mirrorer on any data node. Run does the work.
type Service struct {
	Options
	store   *store.Client
	codec   *codec
	started time.Time
	// These are maxGuests and maxCopiedDisks, except in tests.
	maxGuests, maxDisks int

	changes *rate.Limiter
	streams chan struct{} // one element for each stream that this node sends

	mu          sync.Mutex
	pullers     map[string]*puller // by pair; those of the volumes that this node leads
	removing    map[string]bool    // pairs that must have no puller now
	ledOffers   []control.Offer    // as of their last report
	listenError error
	newsUntil   time.Time // until when activations wait for news of a takeover; zero before the first
}

// New returns the service of a node.
func New(opt Options) *Service {
	return &Service{Options: opt, store: store.NewClient(opt.Node, "mirror"), codec: newCodec(), started: time.Now(),
		maxGuests: maxGuests, maxDisks: maxCopiedDisks,
		changes: rate.NewLimiter(changesPerSecond, changesPerSecond), streams: make(chan struct{}, maxStreams),
		pullers: map[string]*puller{}, removing: map[string]bool{}}
}

const (
	tickEvery = time.Second
	// requestLimit bounds what a node does for one request, except for a stream.
	requestLimit = 20 * time.Second
)

// Run serves the cluster's offers, and pulls for the mirrors in the volumes that this node leads,
// until ctx ends.
func (s *Service) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { s.maintainOffers(ctx) })
	var listener *server
	defer func() { listener.close() }()
	tick := time.NewTicker(tickEvery)
	defer tick.Stop()
	for {
		listener = s.updateListener(listener)
		s.updatePullers(ctx, &running)
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// updatePullers starts and stops pullers, and gives them their current settings.
func (s *Service) updatePullers(ctx context.Context, running *sync.WaitGroup) {
	led := slices.DeleteFunc(s.mirrors(), func(m mirror) bool { return !m.Leads() })
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, p := range s.pullers {
		if !slices.ContainsFunc(led, func(m mirror) bool { return m.id == id }) {
			p.cancel()
		}
	}
	for _, m := range led {
		if p := s.pullers[m.id]; p != nil {
			p.configure(m.settings)
		} else if !s.removing[m.id] {
			pulling, cancel := context.WithCancel(ctx)
			p := s.newPuller(m, cancel)
			s.pullers[m.id] = p
			running.Go(func() {
				p.run(pulling)
				s.mu.Lock()
				defer s.mu.Unlock()
				delete(s.pullers, m.id)
				close(p.ended)
			})
		}
	}
}

// currentPullers sorts them by their pairs' IDs.
func (s *Service) currentPullers() []*puller {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.SortedFunc(maps.Values(s.pullers), func(a, b *puller) int { return cmp.Compare(a.id, b.id) })
}

// acquire takes one of a channel's places.
func acquire(ctx context.Context, places chan struct{}) (release func(), err error) {
	select {
	case places <- struct{}{}:
		return sync.OnceFunc(func() { <-places }), nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
