package peers

import (
	"cmp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"trinas/replica/group"
	"trinas/replica/internal/link"
)

// Links holds the state of the node's network links. Groups use it to place their leaders
// (group/links.go, group/split.go).
type Links struct {
	*link.Monitor
	table     *Table
	heartbeat time.Duration

	Opened time.Duration     // when the node started, by its clock
	Pace   group.RateLimiter // limits resyncs over fallback links

	peers      atomic.Pointer[[]uint64]
	faults     atomic.Pointer[[]group.LinkFault] // as of the last tick
	splitOrder atomic.Pointer[[]string]          // SetSplitOrder
}

// probeInterval returns the time between two probes of a link. It equals the heartbeat interval of
// an idle group.
func (l *Links) probeInterval() time.Duration { return group.RestBeat * l.heartbeat }

// NewLinks returns the links to the members of a table. It probes none before Follow.
func NewLinks(t *Table, net link.Network, heartbeat, election time.Duration) *Links {
	l := &Links{table: t, heartbeat: heartbeat, Opened: t.Clock()}
	l.peers.Store(new([]uint64))
	l.faults.Store(new([]group.LinkFault))
	l.Monitor = link.NewMonitor(link.Config{Net: net, Clock: t.Clock, Interval: l.probeInterval(), Timeout: election * 3 / 2, Changed: l.linkChanged})
	return l
}

// Follow sets the links to probe. probed holds the addresses of each member that answers probes,
// with the preferred one first.
func (l *Links) Follow(probed map[uint64][]string) {
	targets := map[uint64]link.Peer{}
	for id, addresses := range probed {
		targets[id] = link.Peer{Addresses: addresses, SmallOnly: l.table.Witness || l.table.IsWitness(id)}
	}
	l.peers.Store(new(l.table.IDs()))
	l.SetPeers(targets)
}

// linkChanged logs a change of the link to a node. A node that does not answer at all is logged
// through separate events.
func (l *Links) linkChanged(node uint64, before, now link.Status) {
	log := l.table.Log.With("peer", l.table.Cluster.NodeName(node), "address", now.Address)
	switch {
	case now.Address != before.Address && now.Fallback:
		log.Warn("traffic has moved to a fallback link", "event", "link-fallback", "before", before.Address, "reason", string(before.State))
	case now.Address != before.Address:
		log.Info("traffic has moved back to the preferred link", "event", "link-restored")
	case now.State == link.Slow || now.State == link.LosesLarge:
		log.Warn("the link to a node is faulty", "event", "link-faulty", "reason", string(now.State))
	}
}

// FindFaults recomputes the result of Faults. The node's tick calls it.
func (l *Links) FindFaults() {
	var faults []group.LinkFault
	for _, id := range *l.peers.Load() {
		if used := l.Monitor.InUse(id); used.State.Faulty() || !l.table.Net.Connected(id) {
			faults = append(faults, group.LinkFault{Node: id})
		} else if used.Fallback {
			faults = append(faults, group.LinkFault{Node: id, Fallback: true})
		}
	}
	if !slices.Equal(faults, l.Faults()) {
		l.faults.Store(&faults)
	}
}

// Faults returns the faulty links and those that use a fallback, as of the last tick. The caller
// must not modify the slice.
func (l *Links) Faults() []group.LinkFault { return *l.faults.Load() }

// Impaired returns the nodes whose current link carries heartbeats but is unusable for data.
func (l *Links) Impaired() []uint64 {
	return slices.DeleteFunc(slices.Clone(*l.peers.Load()), func(id uint64) bool {
		state := l.Monitor.InUse(id).State
		return state != link.LosesLarge && state != link.Slow
	})
}

// Verified returns when a link to a node was last seen to carry data. The start of this node
// counts as such a time, and so does a small probe of a good link while the cluster is idle.
func (l *Links) Verified(node uint64) time.Duration {
	probed := l.Monitor.Links(node)
	if len(probed) == 0 {
		return l.table.Clock() - l.table.Absence(node)
	}
	at := l.Opened
	for _, p := range probed {
		at = max(at, p.Verified)
	}
	return at
}

// ReachedNow returns the nodes that have answered one of the last two probes over a good link.
func (l *Links) ReachedNow() (nodes group.NodeSet) {
	since := l.table.Clock() - 2*l.probeInterval()
	for _, id := range *l.peers.Load() {
		if used := l.Monitor.InUse(id); used.State == link.Good && used.Heard >= since && l.table.Net.Connected(id) {
			nodes = nodes.With(id)
		}
	}
	return nodes
}

// SetSplitOrder sets which node serves when two data nodes lose contact with each other and both
// reach the witness: the one that comes first in names. See replica.Node.SetSplitOrder.
func (l *Links) SetSplitOrder(names []string) { l.splitOrder.Store(new(slices.Clone(names))) }

// SplitWinner returns the one of two nodes that comes first in the split order.
func (l *Links) SplitWinner(a, b uint64) uint64 {
	order := l.splitOrder.Load()
	if order == nil || len(*order) == 0 {
		return min(a, b)
	}
	rank := func(id uint64) int {
		name := l.table.Cluster.NodeName(id)
		if i := slices.IndexFunc(*order, func(other string) bool { return strings.EqualFold(other, name) }); i >= 0 {
			return i
		}
		return len(*order)
	}
	if cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a, b)) < 0 {
		return a
	}
	return b
}
