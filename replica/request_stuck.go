package replica

import (
	"slices"
	"strings"

	"trinas/replica/internal/quorum"
)

// Stuck describes a volume that this node is cut off from (Service.CutOff) while local requests
// wait for it.
type Stuck struct {
	Volume   string
	Reason   string
	Replicas []string // the volume's voters; a majority of them could serve it
	// Paths are the files that requests wait for, relative to the volume's root. For a request that
	// names a file in a directory, the path is that of the directory, and "" for the root. Paths is
	// nil if this node has no replica in which to look them up.
	Paths []string
	// Diskless lists those of Replicas that are known to run without their data disk.
	Diskless []string
}

// CouldServe reports whether the nodes for which up returns true are a majority of Replicas. A
// diskless node does not count.
func (s Stuck) CouldServe(up func(node string) bool) bool {
	count := 0
	for _, node := range s.Replicas {
		if up(node) && !slices.Contains(s.Diskless, node) {
			count++
		}
	}
	return count >= quorum.Majority(len(s.Replicas))
}

// Stuck returns the volumes that are stuck on this node, sorted by name. It never blocks.
func (n *Node) Stuck() []Stuck {
	state := n.cluster.State()
	var out []Stuck
	for i := range state.Volumes {
		v := &state.Volumes[i]
		files := n.requests.Blocked.Files(v.ID, n.opt.Clock())
		if len(files) == 0 {
			continue
		}
		var s Service
		if n.service.Check(&s, v); !s.CutOff {
			continue
		}
		voters := n.service.ReachOf(uint64(v.ID)).Voters
		stuck := Stuck{Volume: v.Name, Reason: s.Reason, Replicas: n.cluster.NodeNames(voters)}
		for _, id := range voters {
			if n.peers.IsDiskless(id) {
				stuck.Diskless = append(stuck.Diskless, n.cluster.NodeName(id))
			}
		}
		if g := n.replicas.OfVolume(v.ID); g != nil {
			paths := g.Volume.Paths(files...)
			stuck.Paths = []string{}
			for _, id := range files {
				if path, there := paths[id]; there {
					stuck.Paths = append(stuck.Paths, path)
				}
			}
		}
		out = append(out, stuck)
	}
	slices.SortFunc(out, func(a, b Stuck) int { return strings.Compare(a.Volume, b.Volume) })
	return out
}
