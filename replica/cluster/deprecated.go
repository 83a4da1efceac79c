package cluster

// This file keeps the exported names of earlier releases.

// Deprecated: Use IsRebuilding.
func (v *Volume) Short() bool { return v.IsRebuilding() }

// Deprecated: Use UnderReplicated.
func (v *Volume) Lacks() bool { return v.UnderReplicated() }

// Deprecated: Use DataNodes.
func (s *State) Keepers(ids []uint64) []uint64 { return s.DataNodes(ids) }

// Deprecated: Use Joined.
func (s *State) Seated() []Member { return s.Joined() }

// Deprecated: Use CompleteJoin.
const SeatNode = CompleteJoin
