package check

import (
	"context"
	"fmt"

	"trinas/agent/internal/pathmtu"
	"trinas/replica"
)

// PathMTU is what came of sending packets that may not be split.
type PathMTU struct {
	Bytes   int  // the largest packet that this node sends on that way
	Small   bool // a small packet was answered
	Large   bool // one of Bytes was answered
	Shorter bool // this node, or a router, says that Bytes do not fit
}

const mtuBlackHole = "set the same MTU on all nodes' interfaces, on switches at least as much (ip link shows it)"

// pathMTU sends a small packet to a node, and one as large as this node sends them. A firewall may
// drop both, and then nothing is known.
func pathMTU(ctx context.Context, addr string) (out PathMTU, err error) {
	small, err := pathmtu.Dial(ctx, addr)
	if err != nil {
		return out, err
	}
	defer small.Close()
	out.Bytes = small.Bytes
	if out.Small, _, err = small.Try(0); err != nil {
		return out, err
	}
	large, err := pathmtu.Dial(ctx, addr)
	if err != nil {
		return out, err
	}
	defer large.Close()
	out.Large, out.Shorter, err = large.Try(out.Bytes)
	return out, err
}

// checkMTU looks whether packets as large as this node sends them arrive at the others. Smaller ones
// that do, and these that do not, are a cluster that connects and then hangs.
func checkMTU(ctx context.Context, s Subject, h Host) []Finding {
	return eachPeer(s, func(m replica.Member, p *replica.PeerProbe) []Finding {
		got, err := h.PathMTU(ctx, m.Address)
		return []Finding{judgeMTU(m.Name, got, err, p)}
	})
}

func judgeMTU(node string, got PathMTU, err error, p *replica.PeerProbe) Finding {
	talks := p != nil && p.Error == ""
	switch {
	case talks && p.LargeError != "":
		return mtuCheck.error(fmt.Sprintf("a round trip of 64 KiB to %s fails: %s", node, p.LargeError), mtuBlackHole)
	case err == nil && got.Large:
		return mtuCheck.ok("packets of %d bytes reach %s without fragmentation", got.Bytes, node)
	case err == nil && (got.Shorter || got.Small):
		return mtuCheck.error(fmt.Sprintf("packets of %d bytes, as this node sends them, do not arrive at %s", got.Bytes, node), mtuBlackHole)
	case talks:
		return mtuCheck.ok("a round trip of 64 KiB to %s works over the agents' connection", node)
	case err != nil:
		return mtuCheck.warning(fmt.Sprintf("not tested to %s: %v", node, err), "see the network's line for "+node)
	}
	return mtuCheck.warning(fmt.Sprintf("not tested to %s: it answers no UDP, and the agents are not connected", node),
		"see the network's line for "+node+", then check again")
}
