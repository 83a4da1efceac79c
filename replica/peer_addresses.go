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

	"trinas/replica/internal/call"
	"trinas/replica/internal/env"
	"trinas/replica/internal/peers"
)

// This file discovers the addresses of other nodes. A node may have a different address at each
// start, and all nodes may change theirs at once. An address is only a hint, because the peer there
// must present a certificate of the cluster. This node therefore accepts hints from any source, and
// tries them while it cannot reach the node in question. There are three sources:
//   - Each node sends its peers its own address and the addresses that other nodes have announced
//     to it (call.Address).
//   - An admin can supply an address (SetAddress), and so can the embedding program
//     (Options.Locate).
//   - If this node has moved to another network, the others may have moved with it and kept the
//     last bytes of their addresses (guessMovedAddress).
//
// Once a node is reached at the address that it announced, that address is recorded in the cluster
// log (peer_readdress.go).
//
//	address | kind 1 | JSON, addressMessage |  ->  JSON, addressMessage

const (
	addressesEvery = time.Second      // interval for sending updates and finding missing nodes
	locateAfter    = 5 * time.Second  // time a node is unreachable before Options.Locate is called
	reachAgain     = 10 * time.Second // retry interval for an announced address that is unreachable
)

// addressMessage is the message in which nodes exchange addresses.
type addressMessage struct {
	Own    string            `json:"own"`
	Others map[uint64]string `json:"others,omitempty"` // as announced by those nodes themselves

	// Versions up to daec1dc send neither of these fields.
	Probes    bool     `json:"probes,omitempty"`    // the sender answers link probes
	Fallbacks []string `json:"fallbacks,omitempty"` // its other addresses, in order of preference
}

// followAddresses sends known addresses to the other nodes, and searches for unreachable nodes.
func (n *Node) followAddresses() {
	ctx := n.env.Context()
	tick := time.NewTicker(addressesEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-n.addresses.wake:
		case <-n.env.Closing():
			return
		}
		n.tellAddresses(ctx)
		n.adoptAnnouncedAddresses(ctx)
		n.locate(ctx)
		if err := n.addresses.save(); err != nil {
			n.log.Debug("cannot keep where other nodes may be; retrying", "err", err)
		}
	}
}

// scheduleAddressUpdate schedules sending this node's known addresses to the given nodes.
func (n *Node) scheduleAddressUpdate(nodes ...uint64) {
	n.addresses.mu.Lock()
	for _, id := range nodes {
		n.addresses.untold[id] = true
	}
	n.addresses.mu.Unlock()
	env.Signal(n.addresses.wake)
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
			continue // PeerUp schedules it again
		}
		telling.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, peers.PatientWait)
			defer cancel()
			answer, err := n.net.Call(ctx, id, n.knownAddresses([]byte{call.Address}))
			if err == nil {
				err = n.hearAddresses(id, answer)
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

// answerAddress records the addresses that another node sent, and replies with those that this node
// knows.
func (n *Node) answerAddress(from uint64, req, reply []byte) ([]byte, error) {
	if err := n.hearAddresses(from, req[1:]); err != nil {
		return nil, err
	}
	return n.knownAddresses(reply), nil
}

func (n *Node) knownAddresses(b []byte) []byte {
	known := addressMessage{Own: n.Address(), Others: map[uint64]string{}, Probes: true}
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
	var heard addressMessage
	if err := json.Unmarshal(raw, &heard); err != nil {
		return fmt.Errorf("decode addresses: %w", err)
	}
	good := func(addr string) bool { return checkAdvertise(addr) == nil }
	peers := n.peerAddresses()
	a := &n.addresses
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
func (n *Node) adoptAnnouncedAddresses(ctx context.Context) {
	a := &n.addresses
	s := n.cluster.State()
	for id, addr := range n.peerAddresses() {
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
					n.log.Warn("a node advertises an unreachable address; it stays connected at its previous one",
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
		n.scheduleAddressUpdate(n.peers.IDs()...)
		env.Signal(a.moved)
	}
}

// answersAt returns an error unless something is listening at addr.
func (n *Node) answersAt(ctx context.Context, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()
	return n.opt.Reach(ctx, addr)
}

// locate asks the embedding program (Options.Locate) for the hosts of unreachable nodes.
func (n *Node) locate(ctx context.Context) {
	missing := func(id uint64) bool { return !n.net.Connected(id) && n.peers.Absence(id) >= locateAfter }
	if n.opt.Locate == nil || !slices.ContainsFunc(n.peers.IDs(), missing) {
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
		env.Signal(n.addresses.moved)
	}
}
