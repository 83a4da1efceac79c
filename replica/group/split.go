package group

import "time"

// When the link between two nodes with data is cut and both reach the witness, either can continue. If each primary kept its volume, both nodes
// would have guests that wait, and Proxmox could fence the only node with a volume's newest writes. So all groups choose the same node: the
// one that Host.WinsSplit. On the other one a primary does not open the mark, and steps down. So does one whose link to the witness is
// faulty too, whichever node it is on.
//
// It has to know that the winner is alive, because the loss of a node must not cost any time. The witness states the nodes that it
// reaches in each answer, in a field that Raft does not use there. A witness up to daec1dc states none, and primaries stay where they are.
//
//	answer of a witness, to a heartbeat or with a vote   RejectHint: a NodeSet

// NodeSet holds node IDs modulo 64. A wrong member only delays an election.
type NodeSet uint64

// With adds a node.
func (s NodeSet) With(node uint64) NodeSet { return s | 1<<(node%64) }

func (s NodeSet) has(node uint64) bool { return s.With(node) == s }

// splitElections is for how many election timeouts after the last contact a primary yields. A node that returns later and finds the link cut
// takes nothing away from the one that has served meanwhile. Corosync's QDevice decides alike (keep_active_partition_tie_breaker).
const splitElections = 10

// losesSplit reports whether this primary should leave the group to the only other member with data.
func (g *Group) losesSplit(now time.Duration) bool {
	k := &g.witnessTracker
	if len(k.witnesses) != 1 || len(k.pursuits) != 1 || k.mark.Open || now < g.links.stayUntil {
		return false
	}
	witness := k.witnesses[0]
	for other, p := range k.pursuits {
		atFault := g.linkFaulty(witness) || !g.witnessReaches.has(g.self) // both of this node's links are bad, if that to other is
		if !g.witnessReaches.has(other) || !atFault && !g.host.WinsSplit(other) {
			return false
		}
		// A member is also out for a slow disk. Then large probes still pass.
		verified := g.host.LinkVerified(other)
		cut := !g.net.Connected(other) || now-verified > 5*g.election/2 || p.out && verified < p.outSince-g.election/2 ||
			atFault && g.linkFaulty(other)
		if !cut || now-verified > splitElections*g.election {
			return false
		}
		pr := g.progress()[other]
		return !pr.IsLearner && (k.mark.Number == 0 || k.mark.admits(other, k.mark.Term, pr.Match))
	}
	return false
}

// mayOpenMark reports whether this primary may begin to write without the other members with data. An open mark locks them out, so one that
// cannot hear the witness, and will get no use of it, must not send it.
func (g *Group) mayOpenMark(now time.Duration) bool {
	for _, id := range g.witnessTracker.witnesses {
		if at, ever := g.heard[id]; ever && now-at < g.election/2 {
			return !g.losesSplit(now)
		}
	}
	return false
}
