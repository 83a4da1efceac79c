// Package netcheck measures and judges the links from one node to another, for trinas check
// --network.
//
// It must never send enough data to delay heartbeats, its own or corosync's. It must never load a
// fallback link or a link to a witness.
//
// Floor 6.
package netcheck

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"trinas/agent/internal/ask"
	"trinas/agent/internal/pathmtu"
	"trinas/replica"
)

// Topic asks an agent to measure its links to another node.
const Topic ask.Topic[Request, []Link] = "measure-links"

// Register adds Topic, with a Meter of its own. node returns the agent's node, or why it has none.
func Register(handlers ask.Handlers, node func() (*replica.Node, error)) {
	var meter Meter
	Topic.Handle(handlers, func(ctx context.Context, _ string, req Request) ([]Link, error) {
		n, err := node()
		if err != nil {
			return nil, err
		}
		return meter.Measure(ctx, n, req.To)
	})
}

// Timeout bounds the measurement of all links from one node to another.
const Timeout = 40 * time.Second

const (
	pings       = 21
	pingsWithin = time.Second // a distant node gets fewer
	pingTimeout = 2 * time.Second
)

// Request names the node whose links are to be measured.
type Request struct {
	To string `json:"to"`
}

// Link is the result for one address of a node, in one direction. A figure that was not measured is
// zero. Its JSON is an interface for programs.
type Link struct {
	From     string `json:"from"`
	To       string `json:"to"`
	Address  string `json:"address"`
	Fallback bool   `json:"fallback"`
	InUse    bool   `json:"in_use"`
	Witness  bool   `json:"witness"` // one of the two nodes is a witness
	State    string `json:"state"`   // as in trinas status

	RoundTrip      time.Duration `json:"round_trip_ns,omitempty"`    // the median
	BytesPerSecond int64         `json:"bytes_per_second,omitempty"` // of data, over TLS
	LocalMTU       int           `json:"local_mtu,omitempty"`        // the largest packet sent
	PathMTU        int           `json:"path_mtu,omitempty"`         // the largest that arrives
	Error          string        `json:"error,omitempty"`            // why the measurement stopped
}

// Node is what a Meter needs of *replica.Node.
type Node interface {
	Known() replica.Status
	Ping(ctx context.Context, node uint64, address string, padding []byte) error
}

// Meter runs one measurement at a time. The zero value is ready for use.
type Meter struct{ busy sync.Mutex }

// Measure measures the links from node to the node named to, one after the other.
func (m *Meter) Measure(ctx context.Context, node Node, to string) ([]Link, error) {
	st := node.Known()
	i := slices.IndexFunc(st.Nodes, func(n replica.NodeStatus) bool { return n.Name == to && n.ID != st.Node.ID })
	if i < 0 {
		return nil, fmt.Errorf("%s knows no other node named %q; see trinas status", st.Node.Name, to)
	}
	if !m.busy.TryLock() {
		return nil, fmt.Errorf("%s is busy with another trinas check --network; try again when that has finished", st.Node.Name)
	}
	defer m.busy.Unlock()
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	peer := st.Nodes[i]
	links := linksTo(st.Node, peer)
	for i := range links {
		l := &links[i]
		ping := func(ctx context.Context, padding []byte) error {
			ctx, cancel := context.WithTimeout(ctx, pingTimeout)
			defer cancel()
			return node.Ping(ctx, peer.ID, l.Address, padding)
		}
		if err := l.measure(ctx, ping); errors.Is(err, context.DeadlineExceeded) {
			l.Error = "no answer in time"
		} else if err != nil {
			l.Error = err.Error()
		}
	}
	return links, nil
}

// The states of a link that matter here (replica.LinkStatus).
const (
	stateDown       = "down"
	stateRefused    = "refused"
	stateLosesLarge = "loses large packets"
	stateUnknown    = "unknown"
)

// linksTo lists the links to a peer. An older agent answers no probes, and has only one.
func linksTo(self, peer replica.NodeStatus) (links []Link) {
	known := peer.LinkList()
	if len(known) == 0 {
		known = []replica.LinkStatus{{Address: peer.Address, State: stateUnknown, InUse: true}}
		if !peer.Connected {
			known[0].State = stateDown
		}
	}
	for _, l := range known {
		links = append(links, Link{From: self.Name, To: peer.Name, Address: l.Address, Fallback: l.Fallback,
			InUse: l.InUse, Witness: self.Witness || peer.Witness, State: string(l.State)})
	}
	return links
}

// pingFunc sends padding over one link, and waits for the reply.
type pingFunc func(ctx context.Context, padding []byte) error

func (l *Link) isDown() bool { return l.State == stateDown || l.State == stateRefused }

// mayLoad reports whether the bandwidth may be measured. Corosync may depend on a fallback link,
// and a witness on a thin one. On a link that loses large packets, the connection would get stuck.
func (l *Link) mayLoad() bool {
	return l.InUse && !l.Fallback && !l.Witness && l.State != stateLosesLarge
}

// measure fills in the statistics, until it meets an error.
func (l *Link) measure(ctx context.Context, ping pingFunc) (err error) {
	if l.isDown() {
		return nil
	}
	// A firewall may reject UDP. That leaves the MTU unknown, and is no fault of the link.
	l.LocalMTU, l.PathMTU, _ = pathmtu.Measure(ctx, l.Address)
	if l.RoundTrip, err = roundTrip(ctx, ping); err != nil || !l.mayLoad() {
		return err
	}
	l.BytesPerSecond, err = bandwidth(ctx, ping, l.RoundTrip)
	return err
}

// roundTrip returns the median time of some pings without padding.
func roundTrip(ctx context.Context, ping pingFunc) (time.Duration, error) {
	var times []time.Duration
	for began := time.Now(); len(times) == 0 || len(times) < pings && time.Since(began) < pingsWithin; {
		sent := time.Now()
		if err := ping(ctx, nil); err != nil {
			return 0, err
		}
		times = append(times, time.Since(sent))
	}
	slices.Sort(times)
	return times[len(times)/2], nil
}
