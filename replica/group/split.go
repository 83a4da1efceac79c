package group

import "time"

// This file chooses the leader when two data nodes lose each other but both reach the witness.
//
// Either node could then continue. If each leader kept its volume, both nodes would have blocked
// guests, and Proxmox could fence the only node that has a volume's newest writes. So all groups
// choose the same node, the one for which Host.WinsSplit is true. A leader on the other node does
// not open the witness position, and steps down. So does a leader whose link to the witness is also
// faulty, whichever node it is on.
//
// The leader yields only if it knows that the winner is alive, because the failure of a node must
// not cause any extra delay. For this purpose the witness lists the nodes that it reaches in each
// heartbeat response and granted vote (sparefields.go). Witnesses up to release 0.2.0 list none, and
// leaders then stay where they are.

// NodeSet is a bit set of node IDs modulo 64. A false positive only delays an election.
type NodeSet uint64

// With returns s with node added.
func (s NodeSet) With(node uint64) NodeSet { return s | 1<<(node%64) }

func (s NodeSet) has(node uint64) bool { return s.With(node) == s }

// splitElections is the number of election timeouts after the last contact during which a leader
// yields. A node that returns later and finds the link cut does not displace the node that has
// served in the meantime. Corosync's QDevice makes the same choice
// (keep_active_partition_tie_breaker).
const splitElections = 10

// losesSplit reports whether this leader should leave the group to the only other data member.
func (k *witnessTracker) losesSplit(now time.Duration) bool {
	if len(k.witnesses) != 1 || len(k.lags) != 1 || k.mark.Open || now < k.links.stayUntil {
		return false
	}
	witness := k.witnesses[0]
	for other, p := range k.lags {
		// atFault: if the link to other is bad too, then both of this node's links are bad.
		atFault := isLinkFaulty(k.host, witness) || !k.reaches.has(k.self)
		if !k.reaches.has(other) || !atFault && !k.host.WinsSplit(other) {
			return false
		}
		// A member can also be excluded for a slow disk. In that case large probes still pass.
		verified := k.host.LinkVerified(other)
		cut := !k.net.Connected(other) || now-verified > 5*k.election/2 || p.out && verified < p.outSince-k.election/2 ||
			atFault && isLinkFaulty(k.host, other)
		if !cut || now-verified > splitElections*k.election {
			return false
		}
		if k.members.get(witness).heardAt < verified-k.election {
			return false // the witness fell silent first, so its list is older than the fault
		}
		pr := progressOf(k.raft)[other]
		return !pr.IsLearner && (k.mark.Number == 0 || k.mark.admits(other, k.mark.Term, pr.Match))
	}
	return false
}

// mayOpenMark reports whether this leader may open the witness position, and so begin to commit
// without the other data members. An open position keeps them from being elected. A leader that
// does not hear the witness could not use it, and therefore must not send it.
func (k *witnessTracker) mayOpenMark(now time.Duration) bool {
	for _, id := range k.witnesses {
		if k.members.get(id).heardWithin(k.election/2, now) {
			return !k.retired && !k.losesSplit(now)
		}
	}
	return false
}
