package check

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"syscall"
	"time"

	"trinas/replica"
)

// Bounds of the checks between nodes.
const (
	connectTimeout   = 2 * time.Second
	roundTripWarning = 5 * time.Millisecond
)

// eachPeer looks at all other nodes at once and keeps their order.
func eachPeer(s Subject, look func(replica.Member, *replica.PeerProbe) []Finding) []Finding {
	found := make([][]Finding, len(s.Peers))
	var all sync.WaitGroup
	for i, m := range s.Peers {
		all.Go(func() { found[i] = look(m, s.probeOf(m.Name)) })
	}
	all.Wait()
	var out []Finding
	for _, f := range found {
		out = append(out, f...)
	}
	return out
}

// probeOf is what the agent found out about a node; nil when it could not be asked.
func (s Subject) probeOf(name string) *replica.PeerProbe {
	if s.Probe == nil {
		return nil
	}
	for i := range s.Probe.Peers {
		if s.Probe.Peers[i].Node == name {
			return &s.Probe.Peers[i]
		}
	}
	return nil
}

// checkNetwork connects to every other node's agent, and has it connect back.
func checkNetwork(ctx context.Context, s Subject, h Host) []Finding {
	if len(s.Peers) == 0 {
		return []Finding{networkCheck.ok("no other node is known yet")}
	}
	return eachPeer(s, func(m replica.Member, p *replica.PeerProbe) []Finding {
		name := fmt.Sprintf("%s (%s)", m.Name, m.Address)
		dialing, cancel := context.WithTimeout(ctx, connectTimeout)
		defer cancel()
		start := time.Now()
		c, err := h.Dial(dialing, "tcp", m.Address)
		took := time.Since(start)
		if err != nil {
			return []Finding{networkCheck.error(fmt.Sprintf("%s cannot be connected to: %v", name, err), connectRemedy(err, m))}
		}
		c.Close()
		witness := m.Witness || s.isWitness()
		switch {
		case p == nil:
			return []Finding{roundTrip(name+" accepts connections; the reverse direction is not tested, because the agent here is not running", took, witness)}
		case p.Error != "":
			return []Finding{networkCheck.error(fmt.Sprintf("%s accepts connections, but the agents are not connected: %s", name, p.Error),
				"journalctl -u trinas says why, on both nodes")}
		case p.BackError != "":
			return []Finding{networkCheck.error(fmt.Sprintf("%s cannot connect back to this node at %s: %s", name, s.Address, p.BackError),
				"open that port here in the firewall (nft list ruleset; on Proxmox the node's firewall), or correct peer.advertise")}
		}
		return []Finding{roundTrip(name+" accepts connections, and connects back", p.RoundTrip, witness)}
	})
}

func connectRemedy(err error, m replica.Member) string {
	if errors.Is(err, syscall.ECONNREFUSED) {
		return fmt.Sprintf("start the agent on %s (systemctl start trinas), or see whether its firewall rejects", m.Name)
	}
	return fmt.Sprintf("check that %s is up, that the address is its own, and that no firewall drops TCP to it", m.Name)
}

func roundTrip(text string, took time.Duration, witness bool) Finding {
	f := networkCheck.ok("%s; a round trip takes %s", text, took.Round(time.Microsecond))
	f.Level, f.Do = JudgeRoundTrip(took, witness)
	return f
}

// JudgeRoundTrip rates the latency between two nodes, of which one may be a witness. do is the next
// step, unless level is OK.
func JudgeRoundTrip(took time.Duration, witness bool) (level Level, do string) {
	switch {
	case witness && took > witnessRoundTrip:
		return Warning, "a failover takes three round trips: give the witness a nearer or less busy network"
	case !witness && took > roundTripWarning:
		return Warning, "every write waits for a round trip: give the nodes a nearer or less busy network"
	}
	return OK, ""
}
