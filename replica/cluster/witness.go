package cluster

import "slices"

// A witness is among a volume's replicas as any node is, in the place of the third one. It has a vote in the cluster's group while that has
// an even number of other voters.

// IsWitness reports whether a member is one.
func (s *State) IsWitness(id uint64) bool {
	m := s.Node(id)
	return m != nil && m.Witness
}

// DataNodes are those of some nodes that are no witnesses.
func (s *State) DataNodes(ids []uint64) []uint64 {
	return slices.DeleteFunc(slices.Clone(ids), s.IsWitness)
}

// TakesWitness reports whether a witness may be the next one beside these nodes: they are two with data.
func (s *State) TakesWitness(beside []uint64) bool {
	return len(beside) == ReplicasPerVolume-1 && !slices.ContainsFunc(beside, s.IsWitness)
}

// Witness is the one that has arrived and stays; nil: there is none.
func (s *State) Witness() *Member {
	for i := range s.Nodes {
		if m := &s.Nodes[i]; m.Witness && m.Pending == 0 && !m.Leaving {
			return m
		}
	}
	return nil
}

// HadWitness reports whether one was ever admitted, or the state has a later format. Versions that
// know no witness cannot take part since.
func (s *State) HadWitness() bool { return s.Format >= witnessFormat }
