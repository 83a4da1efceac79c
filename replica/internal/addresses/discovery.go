package addresses

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"trinas/replica/internal/call"
	"trinas/replica/internal/env"
	"trinas/replica/internal/peers"
)

// ReachTimeout bounds an attempt to connect to an address that a node has announced.
const ReachTimeout = 3 * time.Second

const (
	addressesEvery = time.Second      // interval for sending updates and finding missing nodes
	locateAfter    = 5 * time.Second  // time a node is unreachable before Options.Locate is called
	reachAgain     = 10 * time.Second // retry interval for an announced address that is unreachable
)

// addressMessage is the message in which nodes exchange addresses.
type addressMessage struct {
	Own    string            `json:"own"`
	Others map[uint64]string `json:"others,omitempty"` // as announced by those nodes themselves

	// Releases up to 0.2.0 send neither of these fields.
	Probes    bool     `json:"probes,omitempty"`    // the sender answers link probes
	Fallbacks []string `json:"fallbacks,omitempty"` // its other addresses, in order of preference
}

// Run sends known addresses to the other nodes, and searches for unreachable nodes.
func (a *Book) Run() {
	ctx := a.Context()
	tick := time.NewTicker(addressesEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-a.wake:
		case <-a.Closing():
			return
		}
		a.tellAddresses(ctx)
		a.adoptAnnouncedAddresses(ctx)
		a.locate(ctx)
		if err := a.save(); err != nil {
			a.Log.Debug("cannot keep where other nodes may be; retrying", "err", err)
		}
	}
}

// Announce schedules sending this node's known addresses to the given nodes.
func (a *Book) Announce(nodes ...uint64) {
	a.mu.Lock()
	for _, id := range nodes {
		a.untold[id] = true
	}
	a.mu.Unlock()
	env.Signal(a.wake)
}

func (a *Book) tellAddresses(ctx context.Context) {
	a.mu.Lock()
	untold := slices.Collect(maps.Keys(a.untold))
	clear(a.untold)
	a.mu.Unlock()
	var telling sync.WaitGroup
	for _, id := range untold {
		if !a.Net.Connected(id) {
			continue // PeerUp schedules it again
		}
		telling.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, peers.PatientWait)
			defer cancel()
			answer, err := a.Net.Call(ctx, id, a.knownAddresses([]byte{call.Address}))
			if err == nil {
				err = a.hearAddresses(id, answer)
			}
			a.mu.Lock()
			defer a.mu.Unlock()
			if call.IsRemote(err) { // older versions do not know the call
				a.noteLinks(id, false, nil)
			} else if err != nil {
				a.untold[id] = true
			}
		})
	}
	telling.Wait()
}

// Answer records the addresses that another node sent, and replies with those that this node
// knows.
func (a *Book) Answer(from uint64, req, reply []byte) ([]byte, error) {
	if err := a.hearAddresses(from, req[1:]); err != nil {
		return nil, err
	}
	return a.knownAddresses(reply), nil
}

func (a *Book) knownAddresses(b []byte) []byte {
	known := addressMessage{Own: a.Own(), Others: map[uint64]string{}, Probes: true}
	a.mu.Lock()
	known.Fallbacks = a.fallbacks
	for id, f := range a.found {
		known.Others[id] = f.at
	}
	a.mu.Unlock()
	raw, err := json.Marshal(known)
	if err != nil {
		panic("encode addresses: " + err.Error()) // strings and numbers only
	}
	return append(b, raw...)
}

func (a *Book) hearAddresses(from uint64, raw []byte) error {
	var heard addressMessage
	if err := json.Unmarshal(raw, &heard); err != nil {
		return fmt.Errorf("decode addresses: %w", err)
	}
	good := func(addr string) bool { return Check(addr) == nil }
	peers := a.OfPeers()
	a.mu.Lock()
	defer a.mu.Unlock()
	fallbacks := slices.DeleteFunc(heard.Fallbacks, func(addr string) bool { return !good(addr) })
	a.noteLinks(from, heard.Probes, fallbacks[:min(len(fallbacks), MaxFallbacks)])
	if good(heard.Own) && a.told[from] != heard.Own {
		a.told[from] = heard.Own
		delete(a.refused, from)
		env.Signal(a.wake)
	}
	for id, addr := range heard.Others {
		if at, member := peers[id]; member && good(addr) && at != addr && a.told[id] != addr {
			a.hint(id, addr)
		}
	}
	return nil
}

// adoptAnnouncedAddresses switches to the addresses that nodes have announced for themselves. It gives up an
// existing connection only if the new address is reachable.
func (a *Book) adoptAnnouncedAddresses(ctx context.Context) {
	s := a.Cluster.State()
	for id, addr := range a.OfPeers() {
		a.mu.Lock()
		told, refused := a.told[id], a.refused[id]
		a.mu.Unlock()
		m := s.Node(id)
		if told == "" || told == addr || m == nil || !refused.IsZero() && time.Since(refused) < reachAgain {
			continue
		}
		if at := a.Net.Address(id); a.Net.Connected(id) && at != told {
			if err := a.answersAt(ctx, told); err != nil {
				a.mu.Lock()
				a.refused[id] = time.Now()
				a.mu.Unlock()
				if refused.IsZero() && ctx.Err() == nil {
					a.Log.Warn("a node advertises an unreachable address; it stays connected at its previous one",
						"event", "address-unreachable", "peer", m.Name, "address", told, "before", at, "err", err)
				}
				continue
			}
		}
		a.mu.Lock()
		delete(a.refused, id)
		a.found[id] = foundAt{at: told, instead: m.Address}
		a.hint(id, told) // for the next start
		a.mu.Unlock()
		a.Log.Info("a node has another address now", "event", "node-moved", "peer", m.Name, "address", told, "before", addr)
		a.Announce(a.Peers.IDs()...)
		a.Moved()
	}
}

// answersAt returns an error unless something is listening at addr.
func (a *Book) answersAt(ctx context.Context, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, ReachTimeout)
	defer cancel()
	return a.Reach(ctx, addr)
}

// locate asks the embedding program (Options.Locate) for the hosts of unreachable nodes.
func (a *Book) locate(ctx context.Context) {
	missing := func(id uint64) bool { return !a.Net.Connected(id) && a.Peers.Absence(id) >= locateAfter }
	if a.Locate == nil || !slices.ContainsFunc(a.Peers.IDs(), missing) {
		return
	}
	located := map[string]string{}
	for name, host := range a.Locate(ctx) {
		if net.ParseIP(host) != nil {
			located[strings.ToLower(name)] = host
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if !maps.Equal(located, a.located) {
		a.located = located
		a.Moved()
	}
}
