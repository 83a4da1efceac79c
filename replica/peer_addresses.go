package replica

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
)

// A node may have another address at each start, and so may all of them at once. An address is a hint and no more: who answers there shows a
// certificate of the cluster. So this node takes hints from everybody, and goes where they lead while it cannot reach the node in question:
//   - each node tells those that it reaches where it is itself, and where others are that have told it so (callAddress);
//   - an admin names one (SetAddress), and the program around may know some (Options.Locate);
//   - where this node has come to another network, the others may have come along, with the same last bytes (movedAlong).
//
// What a node tells of itself, and is found at, goes into the cluster's log (peer_readdress.go).
//
//	address | kind 1 | JSON, addressesTold |  ->  JSON, addressesTold

const (
	addressesEvery = time.Second      // how often this node looks whom it has to tell, and whom it misses
	locateAfter    = 5 * time.Second  // that a node is out of touch, before the program is asked for it
	reachAgain     = 10 * time.Second // between two tries of an address that a node tells and is not reached at
)

// addressesTold is what nodes tell each other of addresses.
type addressesTold struct {
	Own    string            `json:"own"`
	Others map[uint64]string `json:"others,omitempty"` // of nodes that have told it themselves

	// Versions up to daec1dc send neither.
	Probes    bool     `json:"probes,omitempty"`    // it answers probes of links
	Fallbacks []string `json:"fallbacks,omitempty"` // its further addresses, in order of preference
}

// followAddresses tells others where nodes are, and looks for those that are missing.
func (n *Node) followAddresses() {
	ctx, cancel := n.whileOpen()
	defer cancel()
	tick := time.NewTicker(addressesEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-n.addresses.wake:
		case <-n.closing:
			return
		}
		n.tellAddresses(ctx)
		n.followTold(ctx)
		n.locate(ctx)
		if err := n.addresses.save(); err != nil {
			n.log.Debug("cannot keep where other nodes may be; retrying", "err", err)
		}
	}
}

// untold has nodes told what this one knows.
func (n *Node) untold(nodes ...uint64) {
	n.addresses.mu.Lock()
	for _, id := range nodes {
		n.addresses.untold[id] = true
	}
	n.addresses.mu.Unlock()
	signal(n.addresses.wake)
}

func (n *Node) tellAddresses(ctx context.Context) {
	a := &n.addresses
	a.mu.Lock()
	untold := slices.Collect(maps.Keys(a.untold))
	clear(a.untold)
	a.mu.Unlock()
	var telling sync.WaitGroup
	for _, id := range untold {
		if !n.net.Connected(id) {
			continue // PeerUp has it told
		}
		telling.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, gatherWait)
			defer cancel()
			answer, err := n.net.Call(ctx, id, n.knownAddresses([]byte{callAddress}))
			if err == nil {
				err = n.hearAddresses(id, answer)
			}
			a.mu.Lock()
			defer a.mu.Unlock()
			if isRemote(err) { // older versions do not know the call
				a.noteLinks(id, false, nil)
			} else if err != nil {
				a.untold[id] = true
			}
		})
	}
	telling.Wait()
}

// answerAddress takes what another node tells of addresses, and tells what this one knows.
func (n *Node) answerAddress(from uint64, req, reply []byte) ([]byte, error) {
	if err := n.hearAddresses(from, req[1:]); err != nil {
		return nil, err
	}
	return n.knownAddresses(reply), nil
}

func (n *Node) knownAddresses(b []byte) []byte {
	known := addressesTold{Own: n.Address(), Others: map[uint64]string{}, Probes: true}
	n.addresses.mu.Lock()
	known.Fallbacks = n.addresses.fallbacks
	for id, f := range n.addresses.found {
		known.Others[id] = f.at
	}
	n.addresses.mu.Unlock()
	raw, err := json.Marshal(known)
	if err != nil {
		panic("encode addresses: " + err.Error()) // strings and numbers only
	}
	return append(b, raw...)
}

func (n *Node) hearAddresses(from uint64, raw []byte) error {
	var heard addressesTold
	if err := json.Unmarshal(raw, &heard); err != nil {
		return fmt.Errorf("decode addresses: %w", err)
	}
	good := func(addr string) bool { return checkAdvertise(addr) == nil }
	peers := n.peers()
	a := &n.addresses
	a.mu.Lock()
	defer a.mu.Unlock()
	fallbacks := slices.DeleteFunc(heard.Fallbacks, func(addr string) bool { return !good(addr) })
	a.noteLinks(from, heard.Probes, fallbacks[:min(len(fallbacks), MaxFallbacks)])
	if good(heard.Own) && a.told[from] != heard.Own {
		a.told[from] = heard.Own
		delete(a.refused, from)
		signal(a.wake)
	}
	for id, addr := range heard.Others {
		if at, member := peers[id]; member && good(addr) && at != addr && a.told[id] != addr {
			a.hint(id, addr)
		}
	}
	return nil
}

// followTold goes over to the addresses that nodes tell of themselves. A connection is given up for one only where that can be reached.
func (n *Node) followTold(ctx context.Context) {
	a := &n.addresses
	s := n.cluster.State()
	for id, addr := range n.peers() {
		a.mu.Lock()
		told, refused := a.told[id], a.refused[id]
		a.mu.Unlock()
		m := s.Node(id)
		if told == "" || told == addr || m == nil || !refused.IsZero() && time.Since(refused) < reachAgain {
			continue
		}
		if at := n.net.Address(id); n.net.Connected(id) && at != told {
			if err := n.answersAt(ctx, told); err != nil {
				a.mu.Lock()
				a.refused[id] = time.Now()
				a.mu.Unlock()
				if refused.IsZero() && ctx.Err() == nil {
					n.log.Warn("a node tells an address at which it cannot be reached; it stays connected at the one before",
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
		n.log.Info("a node has another address now", "event", "node-moved", "peer", m.Name, "address", told, "before", addr)
		n.untold(slices.Collect(maps.Keys(n.peers()))...)
		signal(a.moved)
	}
}

// answersAt finds out whether anything listens at addr.
func (n *Node) answersAt(ctx context.Context, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()
	return n.opt.Reach(ctx, addr)
}

// locate asks the program around for nodes that are out of touch.
func (n *Node) locate(ctx context.Context) {
	now := n.opt.Clock()
	missing := func(id uint64) bool { return !n.net.Connected(id) && n.sessions.age(id, now) >= locateAfter }
	if n.opt.Locate == nil || !slices.ContainsFunc(slices.Collect(maps.Keys(n.peers())), missing) {
		return
	}
	located := map[string]string{}
	for name, host := range n.opt.Locate(ctx) {
		if net.ParseIP(host) != nil {
			located[strings.ToLower(name)] = host
		}
	}
	n.addresses.mu.Lock()
	defer n.addresses.mu.Unlock()
	if !maps.Equal(located, n.addresses.located) {
		n.addresses.located = located
		signal(n.addresses.moved)
	}
}
