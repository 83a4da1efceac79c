package replica

import (
	"context"
	"slices"
	"strings"
	"time"

	"trinas/replica/cluster"

	"trinas/replica/volume"
)

// A volume lacks a replica when one left it to be made anew (placement_rebuild.go) and its node was lost before it came again. The
// cluster's primary gives the volume another one, on a healthy node that has none: at once when no member can be at it any more,
// and after Options.ReplaceAfter when one that may be is out of touch. A node that comes back too late finds its place
// taken and clears up. Whatever is decided wrongly costs a copy, and no more: an odd number of replicas lacks none.
const (
	lackEvery = time.Second     // how often the nodes are asked who is at it
	lackGrace = 5 * time.Second // how long nobody must have been: a node that has just started does not know it yet
)

// missingReplica is what the cluster's primary knows of a volume that lacks a replica.
type missingReplica struct {
	looked time.Duration // by the node's clock
	since  time.Duration // nobody was at it from then on
	told   string        // what the journal was told last
}

// fillLacks looks after the volumes that lack a replica. The cluster's primary does it. For maintain only.
func (n *Node) fillLacks(ctx context.Context, s cluster.State) {
	now := n.opt.Clock()
	lacking := map[volume.ID]*missingReplica{}
	var due []*cluster.Volume
	for i := range s.Volumes {
		v := &s.Volumes[i]
		if !v.UnderReplicated() || len(v.Leaving) > 0 {
			continue
		}
		l := n.lacks[v.ID]
		if l == nil {
			l = &missingReplica{looked: now - lackEvery, since: now}
		}
		lacking[v.ID] = l
		if now-l.looked >= lackEvery {
			l.looked = now
			due = append(due, v)
		}
	}
	n.lacks = lacking
	if len(due) == 0 {
		return
	}
	fresh := n.gatherReports(ctx, leaderWait, leaderWait)
	for _, v := range due {
		n.fillLack(ctx, s, v, fresh)
	}
}

func (n *Node) fillLack(ctx context.Context, s cluster.State, v *cluster.Volume, fresh map[uint64]report) {
	l, now := n.lacks[v.ID], n.opt.Clock()
	busy, away := n.atLack(s, v, fresh)
	if busy {
		l.since, l.told = now, ""
		return
	}
	if now-l.since < lackGrace {
		return
	}
	for _, id := range away {
		if since, noted := n.away[id]; !noted || n.opt.ReplaceAfter <= 0 || now-since < n.opt.ReplaceAfter {
			n.tellLack(v, l, "start node "+strings.Join(n.names(ids16(away)), ", ")+
				", which is unreachable and may be rebuilding it, or rebuild it on another node: trinas volume rebuild "+v.Name+" NODE")
			return
		}
	}
	fit := n.fit(s, v)
	if len(fit) == 0 {
		n.tellLack(v, l, "join another node, which then gets it (trinas token): every healthy node with enough space already has a replica")
		return
	}
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	errno, err := n.resize(ctx, v, append(slices.Clone(v.Replicas), fit[0]))
	if err != nil || errno != volume.OK {
		n.log.Debug("cannot give a volume the replica that it lacks; retrying", "volume", v.Name, "errno", errno, "err", err)
		return
	}
	n.log.Info("a missing replica is being created on another node", "event", "replica-added", "volume", v.Name, "to", n.nameOf(fit[0]))
}

// atLack tells whether a member is making the replica that v lacks, or may be and has not answered (busy), and which
// members that once kept one are out of touch.
func (n *Node) atLack(s cluster.State, v *cluster.Volume, fresh map[uint64]report) (busy bool, away []uint64) {
	for _, m := range s.Seated() {
		if slices.Contains(v.Replicas, m.ID) || m.Witness {
			continue
		}
		if m.ID == n.id {
			_, anew := n.rebuildOf(v.ID)
			busy = busy || anew
			continue
		}
		r, answered := fresh[m.ID]
		_, failed := r.Failed[v.ID]
		switch kept := slices.Contains(v.Founders, m.ID) || slices.Contains(v.Joined, m.ID); {
		case failed || n.net.Connected(m.ID) && !answered:
			busy = true
		case !answered && kept:
			away = append(away, m.ID)
		}
	}
	return busy, away
}

// fit are the nodes that are fit for one more replica of v and have room, the best first.
func (n *Node) fit(s cluster.State, v *cluster.Volume) []uint64 {
	need := n.usedBytes(v.ID)
	return slices.DeleteFunc(n.placementCandidates(s, v, 0), func(id uint64) bool {
		room, known := n.roomOn(id)
		health, _ := n.healthOf(s.Node(id))
		return health == Unfit || known && room <= need && !s.IsWitness(id)
	})
}

// tellLack has the journal say that a volume lacks a replica, once for each next step. With ReplaceAfter 0
// nothing happens by itself while a node that may be at it is away: the line (replica-missing) has the command.
func (n *Node) tellLack(v *cluster.Volume, l *missingReplica, next string) {
	if l.told == next {
		return
	}
	l.told = next
	n.log.Warn("a volume lacks a replica", "event", "replica-missing", "volume", v.Name,
		"replicas", strings.Join(n.names(ids16(v.Replicas)), ","), "next", next)
}
