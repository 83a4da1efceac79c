package cluster

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"trinas/replica/volume"
)

// Command is one entry of the cluster group's log, in JSON: they are rare, and an admin
// can read them. Unknown fields of a newer version are refused, since state must not diverge.
type Command struct {
	Do     string   `json:"do"`
	Time   int64    `json:"time"` // nanoseconds since 1970, by the proposer's clock
	Node   *Member  `json:"node,omitempty"`
	Volume *Volume  `json:"volume,omitempty"`
	Token  *Token   `json:"token,omitempty"`
	From   []uint64 `json:"from,omitempty"` // place-volume, redirect-volume: the replicas that are to be changed; leave-node: who was asked

	Rule    *volume.Rule `json:"rule,omitempty"`
	Setting *Setting     `json:"setting,omitempty"`

	Authority *Authority `json:"authority,omitempty"`
}

// Commands.
const (
	AddNode      = "add-node"      // Node (name, address), Token: admits a node, pending; EACCES, EEXIST, ENOSPC
	CompleteJoin = "seat-node"     // Node (id): a pending node has arrived; ENOENT
	DropNode     = "drop-node"     // Node (id): a pending node has not arrived in time; ENOENT
	AddToken     = "add-token"     // Token
	AddVolume    = "add-volume"    // Volume (name, replicas), From: not empty when it is to grow; EEXIST, ENOSPC
	DeleteVolume = "delete-volume" // Volume (id); ENOENT
	Allow        = "allow"         // Volume (id), Rule: replaces the one for its client; ENOENT, EINVAL, ENOSPC
	Deny         = "deny"          // Volume (id), Rule (client); ENOENT

	// SetQuota has Volume (id, quota); ENOENT. It is proposed only if all members know it.
	SetQuota = "set-quota"
	// ChangeSetting has Volume (id) and Setting; ENOENT, ENOSPC. It is proposed as SetQuota is.
	ChangeSetting = "change-setting"

	PlaceVolume = "place-volume" // Volume (id, replicas), From; ENOENT, EINVAL, EEXIST: another change is in flight
	// As place-volume, of one for which a change is in flight; EEXIST: none is. Those who were to leave and stay have all they had. Not
	// proposed while a node is connected that does not know it (report.Redirects).
	RedirectVolume = "redirect-volume"

	SettleVolume = "settle-volume" // Volume (id, replicas): those who leave have left; ENOENT
	LeaveNode    = "leave-node"    // Node (id; leaving: it is lost, and not waited for), From: it is to be emptied and removed; ENOENT
	AddressNode  = "address-node"  // Node (id, address): where it is now; ENOENT. Not proposed while a node is connected that does not know it (report.Addresses)
	RemoveNode   = "remove-node"   // Node (id); ENOENT, ENOTEMPTY: it still has replicas

	// Authority: signs from now on. EINVAL: it lacks a member's key. Not proposed while there is a member that does not know it (RenewKeys).
	RenewAuthority = "renew-authority"
)

// Encode returns a command as every version reads it. 3a326a4 refuses fields that it does not know, and would not continue; so what nodes and volumes have
// got since then is never in a command, but follows from it. Member.Witness, the quota of SetQuota and the settings of AddVolume are, once all nodes know them.
func (c Command) Encode() ([]byte, error) {
	if c.Node != nil {
		m := *c.Node
		m.LeftBy, m.Lost = 0, 0
		c.Node = &m
	}
	if c.Volume != nil {
		v := *c.Volume
		v.Grows, v.Bereft = false, false
		if c.Do != AddVolume {
			v.Settings = nil
		}
		if c.Do != SetQuota {
			v.QuotaBytes = 0
		}
		c.Volume = &v
	}
	return json.Marshal(c)
}

func (s *State) apply(index uint64, c *Command) (known bool, errno volume.Errno) {
	switch {
	case c.Do == AddNode && c.Node != nil && c.Token != nil:
		return true, s.addNode(c)
	case c.Do == CompleteJoin && c.Node != nil:
		return true, s.completeJoin(c.Node.ID)
	case c.Do == DropNode && c.Node != nil:
		if m := s.Node(c.Node.ID); m == nil || m.Pending == 0 {
			return true, volume.ENOENT
		}
		s.dropPending(c.Node.ID)
		return true, volume.OK
	case c.Do == AddToken && c.Token != nil:
		return true, s.addToken(*c.Token, c.Time)
	case c.Do == AddVolume && c.Volume != nil:
		if s.Volume(c.Volume.Name) != nil {
			return true, volume.EEXIST
		}
		if len(s.Volumes) >= MaxVolumes {
			return true, volume.ENOSPC
		}
		v := *c.Volume
		v.ID, v.Created, v.Grows = volume.ID(index), c.Time, len(c.From) > 0
		s.Volumes = append(s.Volumes, v)
		return true, volume.OK
	case c.Do == DeleteVolume && c.Volume != nil:
		i := slices.IndexFunc(s.Volumes, func(v Volume) bool { return v.ID == c.Volume.ID })
		if i < 0 {
			return true, volume.ENOENT
		}
		s.Volumes = slices.Delete(slices.Clone(s.Volumes), i, i+1)
		return true, volume.OK
	case (c.Do == Allow || c.Do == Deny) && c.Volume != nil && c.Rule != nil:
		i := slices.IndexFunc(s.Volumes, func(v Volume) bool { return v.ID == c.Volume.ID })
		if i < 0 {
			return true, volume.ENOENT
		}
		if c.Do == Allow {
			return true, s.allow(&s.Volumes[i], *c.Rule)
		}
		return true, s.Volumes[i].deny(c.Rule.Client)
	case c.Do == SetQuota && c.Volume != nil:
		v := s.VolumeByID(c.Volume.ID)
		if v == nil {
			return true, volume.ENOENT
		}
		v.QuotaBytes, s.Format = c.Volume.QuotaBytes, max(s.Format, quotaFormat)
		return true, volume.OK
	case c.Do == ChangeSetting && c.Volume != nil && c.Setting != nil:
		return true, s.changeSetting(c.Volume.ID, *c.Setting)
	case (c.Do == PlaceVolume || c.Do == RedirectVolume) && c.Volume != nil:
		return true, s.placeVolume(c)
	case c.Do == SettleVolume && c.Volume != nil:
		v := s.VolumeByID(c.Volume.ID)
		if v == nil || !slices.Equal(v.Replicas, c.Volume.Replicas) {
			return true, volume.ENOENT
		}
		v.Leaving = nil
		return true, volume.OK
	case c.Do == LeaveNode && c.Node != nil:
		m := s.Node(c.Node.ID)
		if m == nil {
			return true, volume.ENOENT
		}
		m.Leaving = true
		if len(c.From) == 1 {
			m.LeftBy = c.From[0]
		}
		if c.Node.Leaving && m.Lost == 0 {
			m.Lost = max(c.Time, 1)
			s.Forked = m.Lost
		}
		return true, volume.OK
	case c.Do == AddressNode && c.Node != nil:
		m := s.Node(c.Node.ID)
		if m == nil {
			return true, volume.ENOENT
		}
		m.Address = c.Node.Address
		return true, volume.OK
	case c.Do == RemoveNode && c.Node != nil:
		return true, s.removeNode(c.Node.ID, c.Time)
	case c.Do == RenewAuthority && c.Authority != nil:
		return true, s.renewAuthority(c.Authority)
	}
	return false, volume.OK
}

// allow puts a rule into a volume's allow list.
func (s *State) allow(v *Volume, r volume.Rule) volume.Errno {
	if r.Check() != nil {
		return volume.EINVAL
	}
	rules := volume.WithRule(v.Clients, r)
	if len(rules) > volume.MaxRules {
		return volume.ENOSPC
	}
	v.Clients, s.Format = rules, max(s.Format, rulesFormat)
	return volume.OK
}

// deny takes the rule for client from a volume's allow list.
func (v *Volume) deny(client netip.Prefix) volume.Errno {
	rules := volume.WithoutRule(v.Clients, client)
	if len(rules) == len(v.Clients) {
		return volume.ENOENT
	}
	v.Clients = rules
	return volume.OK
}

// placeVolume gives a volume other replicas. Every node that may have its data or a vote stays in Replicas or
// Leaving.
func (s *State) placeVolume(c *Command) volume.Errno {
	v, redirect := s.VolumeByID(c.Volume.ID), c.Do == RedirectVolume
	switch {
	case v == nil:
		return volume.ENOENT
	case len(v.Leaving) > 0 != redirect || !slices.Equal(v.Replicas, c.From):
		return volume.EEXIST
	case len(c.Volume.Replicas) == 0 || redirect && (v.IsRebuilding() || len(c.Volume.Replicas) != len(v.Replicas)):
		return volume.EINVAL
	}
	for i, id := range c.Volume.Replicas {
		if s.Node(id) == nil || slices.Contains(c.Volume.Replicas[:i], id) {
			return volume.EINVAL
		}
	}
	if len(s.DataNodes(c.Volume.Replicas)) == 0 {
		return volume.EINVAL
	}
	if v.Founders == nil {
		v.Founders = v.Replicas
	}
	for _, id := range c.Volume.Replicas {
		if !slices.Contains(v.Replicas, id) && !slices.Contains(v.Joined, id) {
			v.Joined = append(slices.Clone(v.Joined), id)
		}
	}
	v.Leaving = slices.DeleteFunc(slices.Concat(v.Leaving, v.Replicas), func(id uint64) bool { return slices.Contains(c.Volume.Replicas, id) })
	v.Grows = v.Grows && len(c.Volume.Replicas) == 1 // who takes it back to one wants that
	lost := func(id uint64) bool { m := s.Node(id); return m != nil && m.Lost != 0 }
	v.Bereft = (v.Bereft || slices.ContainsFunc(v.Replicas, lost)) && len(c.Volume.Replicas) < ReplicasPerVolume &&
		!slices.Equal(c.Volume.Replicas, v.Replicas) // who asks for what there is wants no more
	v.Replicas = slices.Clone(c.Volume.Replicas)
	return volume.OK
}

// removeNode ends a node's membership.
func (s *State) removeNode(id uint64, now int64) volume.Errno {
	i := slices.IndexFunc(s.Nodes, func(m Member) bool { return m.ID == id })
	if i < 0 {
		return volume.ENOENT
	}
	for _, v := range s.Volumes {
		if slices.Contains(v.Replicas, id) || slices.Contains(v.Leaving, id) {
			return volume.ENOTEMPTY
		}
	}
	s.remember(&s.Nodes[i], now)
	s.Nodes = slices.Delete(slices.Clone(s.Nodes), i, i+1)
	return volume.OK
}

// addNode admits a node: pending, under a number of its own. Pending nodes whose name or address
// it takes are dropped: most often it is the same node's earlier attempt. A token that has admitted
// a pending node admits nobody but that node again.
func (s *State) addNode(c *Command) volume.Errno {
	s.dropTokens(c.Time)
	t := s.Token(c.Token.Hash)
	if t == nil || !s.Good(t, c.Time) || t.For != "" && !strings.EqualFold(t.For, c.Node.Name) {
		return volume.EACCES
	}
	same := func(m *Member) bool { return strings.EqualFold(m.Name, c.Node.Name) || m.Address == c.Node.Address }
	if m := s.Node(t.Node); m != nil && !same(m) {
		return volume.EACCES
	}
	fits := len(s.Nodes) < MaxNodes
	var dropped []uint64
	for i := range s.Nodes {
		switch m := &s.Nodes[i]; {
		case !same(m):
		case m.ID == t.Replaces:
		case m.Pending == 0:
			return volume.EEXIST
		default:
			dropped, fits = append(dropped, m.ID), true
		}
	}
	if !fits {
		return volume.ENOSPC
	}
	for _, id := range dropped {
		s.dropPending(id)
	}
	m := *c.Node
	m.ID, m.Pending, m.Replaces = s.NextNode, max(c.Time, 1), t.Replaces
	s.NextNode++
	s.Nodes = append(s.Nodes, m)
	t.Node = m.ID
	if m.Witness {
		s.Format = max(s.Format, witnessFormat)
	}
	return volume.OK
}

// completeJoin notes that a pending node has arrived. The one whose place it takes leaves, and is known by
// its name and number from now on if the new one has its name.
func (s *State) completeJoin(id uint64) volume.Errno {
	m := s.Node(id)
	if m == nil {
		return volume.ENOENT
	}
	m.Pending = 0
	if old := s.Node(m.Replaces); old != nil {
		old.Leaving = true
		if strings.EqualFold(old.Name, m.Name) {
			old.Name = fmt.Sprintf("%.50s-old%d", old.Name, old.ID)
		}
	}
	return volume.OK
}

// dropPending forgets a node that has not arrived; its token can admit again.
func (s *State) dropPending(id uint64) {
	s.Nodes = slices.DeleteFunc(slices.Clone(s.Nodes), func(m Member) bool { return m.ID == id })
	for i := range s.Tokens {
		if s.Tokens[i].Node == id {
			s.Tokens[i].Node = 0
		}
	}
}
