package replica

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/addresses"
	"trinas/replica/internal/call"
)

// Probe is the result of an on-demand check of a node's connections to the other nodes.
type Probe struct {
	CertificateEnds time.Time   `json:"certificate_ends"` // expiry of this node's certificate
	Peers           []PeerProbe `json:"peers"`            // ordered by node ID
}

// PeerProbe is the result of probing one other node over the agents' own connection.
type PeerProbe struct {
	Node    string `json:"node"`
	Address string `json:"address"`
	Error   string `json:"error,omitempty"` // why the probe failed; the fields below are then empty

	// RoundTrip is the shortest of several round trips.
	RoundTrip time.Duration `json:"round_trip_ns"`
	// ClockAhead is the peer's clock minus this node's, accurate to half a round trip.
	ClockAhead time.Duration `json:"clock_ahead_ns"`
	// Version is the version of the peer's program.
	Version string `json:"version"`
	// Level is the peer's capability level (Options.Level), or 0 if it reports none.
	Level           int       `json:"level"`
	CertificateEnds time.Time `json:"certificate_ends"`
	BackError       string    `json:"back_error,omitempty"`  // why it cannot connect to this node
	LargeError      string    `json:"large_error,omitempty"` // why a 64 KiB round trip failed
}

// The kinds of probe call.
const (
	probeTime  = 0 // reply with the clock immediately
	probeBack  = 1 // connect to the caller's address
	probeLarge = 2 // reply with as many bytes as the request has
)

const (
	probeRounds     = 5
	probeLargeBytes = 64 << 10
	probeTimeout    = 4 * time.Second // for the whole probe of one node
	presentTimeout  = 2 * time.Second // for Present
)

type probeAnswer struct {
	Time            int64     `json:"time"` // nanoseconds since 1970
	Version         string    `json:"version"`
	Level           int       `json:"level"`
	CertificateEnds time.Time `json:"certificate_ends"`
	BackError       string    `json:"back_error,omitempty"`
}

// Probe asks every other node for its clock and its version, and whether it can connect back to
// this node. It takes at most probeTimeout.
func (n *Node) Probe(ctx context.Context) Probe {
	return Probe{CertificateEnds: n.keys.CertificateEnds(), Peers: n.askPeers(ctx, probeTimeout, n.probe)}
}

// Present pings every other member, including joining ones. It fills in each member's Version and
// Level, or Error, and leaves the measurements empty. It takes at most presentTimeout.
func (n *Node) Present(ctx context.Context) []PeerProbe {
	return n.askPeers(ctx, presentTimeout, func(ctx context.Context, id uint64, p *PeerProbe) error {
		a, err := n.callProbe(ctx, id, []byte{probeTime})
		p.Version, p.Level = a.Version, a.Level
		return err
	})
}

// askPeers calls ask for all other members concurrently, within timeout. The results are ordered by
// node ID.
func (n *Node) askPeers(ctx context.Context, timeout time.Duration,
	ask func(ctx context.Context, id uint64, p *PeerProbe) error) []PeerProbe {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	members := slices.DeleteFunc(slices.Clone(n.cluster.State().Nodes), func(m cluster.Member) bool { return m.ID == n.id })
	out := make([]PeerProbe, len(members))
	var asking sync.WaitGroup
	for i, m := range members {
		p := &out[i]
		*p = PeerProbe{Node: m.Name, Address: m.Address}
		asking.Go(func() {
			if err := ask(ctx, m.ID, p); err != nil {
				*p = PeerProbe{Node: p.Node, Address: p.Address, Error: err.Error()}
			}
		})
	}
	asking.Wait()
	return out
}

func (n *Node) probe(ctx context.Context, id uint64, p *PeerProbe) error {
	for round := range probeRounds {
		sent := n.opt.WallClock()
		a, err := n.callProbe(ctx, id, []byte{probeTime})
		if err != nil {
			return err
		}
		trip := n.opt.WallClock().Sub(sent)
		if round == 0 || trip < p.RoundTrip {
			p.RoundTrip = trip
			p.ClockAhead = time.Unix(0, a.Time).Sub(sent.Add(trip / 2).Round(0))
		}
		p.Version, p.Level, p.CertificateEnds = a.Version, a.Level, a.CertificateEnds
	}
	large := make([]byte, probeLargeBytes)
	large[0] = probeLarge
	if _, err := n.callProbe(ctx, id, large); err != nil {
		p.LargeError = err.Error()
	}
	a, err := n.callProbe(ctx, id, []byte{probeBack})
	if err != nil {
		a.BackError = err.Error()
	}
	p.BackError = a.BackError
	return nil
}

func (n *Node) callProbe(ctx context.Context, id uint64, what []byte) (a probeAnswer, err error) {
	raw, err := n.net.Call(ctx, id, []byte{call.Probe}, what)
	if err != nil {
		return a, err
	}
	raw, _, _ = bytes.Cut(raw, []byte{0}) // a large answer is followed by its padding
	if err := json.Unmarshal(raw, &a); err != nil {
		return a, fmt.Errorf("decode its answer: %w", err)
	}
	return a, nil
}

// answerProbe answers a probe of node from.
func (n *Node) answerProbe(ctx context.Context, from uint64, req, reply []byte) ([]byte, error) {
	if len(req) < 2 || len(req) > 1+probeLargeBytes {
		return nil, errors.New("call has the wrong length")
	}
	a := probeAnswer{Version: n.opt.Version, Level: n.opt.Level, CertificateEnds: n.keys.CertificateEnds()}
	if req[1] == probeBack {
		a.BackError = n.reachBack(ctx, from)
	}
	a.Time = n.opt.WallClock().UnixNano()
	raw, err := json.Marshal(a)
	if err != nil {
		return nil, err
	}
	reply = append(reply, raw...)
	if req[1] == probeLarge {
		reply = append(reply, make([]byte, len(req))...)
	}
	return reply, nil
}

func (n *Node) reachBack(ctx context.Context, node uint64) string {
	s := n.cluster.State()
	m := s.Node(node)
	if m == nil {
		return "this node is not a member"
	}
	ctx, cancel := context.WithTimeout(ctx, addresses.ReachTimeout)
	defer cancel()
	if err := n.opt.Reach(ctx, m.Address); err != nil {
		return err.Error()
	}
	return ""
}
