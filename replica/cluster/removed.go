package cluster

import "slices"

// Removal is a node that is no member any more.
type Removal struct {
	ID   uint64 `json:"id"`
	Name string `json:"name"`
	At   int64  `json:"at"`             // nanoseconds since 1970; 0: not known
	By   string `json:"by,omitempty"`   // the node that was asked for it
	Lost bool   `json:"lost,omitempty"` // the others went on without it
}

// maxRemoved bounds State.Removed.
const maxRemoved = MaxNodes

// remember notes that a node is no member any more.
func (s *State) remember(m *Member, now int64) {
	s.Removed = append(s.Removed, s.RemovalOf(m, now))
	s.Removed = s.Removed[max(0, len(s.Removed)-maxRemoved):]
}

func (s *State) RemovalOf(m *Member, now int64) Removal {
	r := Removal{ID: m.ID, Name: m.Name, At: now}
	if by := s.Node(m.LeftBy); by != nil {
		r.By = by.Name
	}
	if m.Lost != 0 {
		r.At, r.Lost = m.Lost, true
	}
	return r
}

// Former returns the removal of a node that is no member any more; ok is false for members, and for nodes that
// this state may not know yet. Node numbers are never used again, so every member can tell.
func (s *State) Former(id uint64) (r Removal, ok bool) {
	if s.NextNode == 0 || s.IsAhead(id) {
		return r, false
	}
	if m := s.Node(id); m != nil {
		return s.RemovalOf(m, m.Lost), m.Lost != 0
	}
	if i := slices.IndexFunc(s.Removed, func(r Removal) bool { return r.ID == id }); i >= 0 {
		return s.Removed[i], true
	}
	return Removal{ID: id}, true
}
