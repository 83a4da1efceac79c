package placement

import (
	"time"

	"trinas/replica/internal/local"
)

// A primary does more work than a secondary, and sends each write twice. After a reboot, one node may
// be the primary of every volume. This file spreads the primaries of busy volumes over the nodes.
// A volume that one node uses most keeps its primary there (group/senders.go).

const (
	spreadEvery = 10 * time.Second
	// busyEntries is how many entries a volume must apply in that time to count as busy.
	busyEntries = 200
)

// spreader holds the previous measurement.
type spreader struct {
	at      time.Duration     // by the node's clock
	applied map[uint64]uint64 // by group, at that time
}

// spreadPrimaries hands one volume over to a node that leads at least two busy volumes fewer than this
// one. Each such move makes the numbers more even, so the moves end.
func (p *Planner) spreadPrimaries() {
	s, now := &p.spreader, p.Clock()
	if now-s.at < spreadEvery {
		return
	}
	applied, led := map[uint64]uint64{}, map[uint64]int{}
	var movable []*local.Replica
	for _, v := range p.Cluster.State().Volumes {
		g := p.Replicas.Get(uint64(v.ID))
		if g == nil { // it may be busy, and any of its replicas may lead it
			for _, node := range v.Replicas {
				if node != p.Self {
					led[node]++
				}
			}
			continue
		}
		before, known := s.applied[g.ID]
		if applied[g.ID] = g.Applied(); known && applied[g.ID] >= before+busyEntries {
			led[g.Leader()]++
			if g.IsUsedEvenly() {
				movable = append(movable, g)
			}
		}
	}
	s.at, s.applied = now, applied
	if len(movable) > 0 {
		// The choice varies, because the other nodes may have no replica of some volumes.
		movable[int(now/spreadEvery)%len(movable)].Spread(func(node uint64) bool { return led[node]+2 <= led[p.Self] })
	}
}
