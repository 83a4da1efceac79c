package cluster

import (
	"slices"

	"trinas/replica/volume"
)

// Authority is what signs nodes' certificates, and what the members are known by when it begins to.
type Authority struct {
	CA    string            `json:"ca"`     // PEM
	CAKey string            `json:"ca_key"` // PEM
	Keys  map[uint64]string `json:"keys"`   // by node
}

// renewAuthority switches to another certificate authority. Members are identified by their keys, so those
// with a certificate from the old one keep their access. Unused tokens are removed: they name the old
// authority, and the thief of a node may have created some.
func (s *State) renewAuthority(a *Authority) volume.Errno {
	for _, m := range s.Nodes {
		if a.Keys[m.ID] == "" {
			return volume.EINVAL
		}
	}
	s.CA, s.CAKey, s.Keys = a.CA, a.CAKey, a.Keys
	s.Tokens = slices.DeleteFunc(s.Tokens, func(t Token) bool { return t.Node == 0 })
	return volume.OK
}
