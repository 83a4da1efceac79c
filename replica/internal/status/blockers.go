package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"trinas/replica/internal/quorum"
	"trinas/replica/volume"
)

// Blocker is a volume, or the cluster state, that would be unavailable if a node stopped now.
type Blocker struct {
	// Volume is "" for the cluster state, without which a restarted agent cannot serve.
	Volume string `json:"volume,omitempty"`
	Reason string `json:"reason"`
	// Permanent means that waiting does not help, because there are too few replicas or nodes.
	Permanent bool `json:"permanent,omitempty"`
	// AtRisk means that a majority would remain, but that it relies on files that are known to be damaged.
	AtRisk bool `json:"at_risk,omitempty"`
}

// String describes the blocker in one sentence.
func (b Blocker) String() string {
	switch {
	case b.AtRisk && b.Volume == "":
		return "the cluster would be at risk: " + b.Reason
	case b.AtRisk:
		return fmt.Sprintf("volume %s would be at risk: %s", b.Volume, b.Reason)
	case b.Volume == "":
		return "the cluster's state would have no majority: " + b.Reason
	}
	return fmt.Sprintf("volume %s would be blocked: %s", b.Volume, b.Reason)
}

// StopBlockers lists the groups in which a node votes, and which have no intact majority
// without it. A node with damaged files must not stop either, because only its memory has their content.
func StopBlockers(st *Status, stopping uint64) []Blocker {
	blockers := []Blocker{}
	if damage := st.damageOf(nil, st.nodeByID(stopping)); damage != "" {
		blockers = append(blockers, Blocker{Reason: damage, AtRisk: true})
	}
	check := func(name string, t tally) {
		switch {
		case t.safe >= 0 || !t.voters.Contains(stopping):
		case t.spare >= 0:
			blockers = append(blockers, Blocker{Volume: name, Reason: strings.Join(t.damage, ", and "), AtRisk: true})
		// There would be no majority even if all other members were well and had their votes.
		case !quorum.Of(t.members).HasMajority(quorum.Without(t.members, stopping)):
			blockers = append(blockers, Blocker{Volume: name, Reason: "it needs all of its nodes: " + strings.Join(st.namesOf(t.members), ", "), Permanent: true})
		default:
			blockers = append(blockers, Blocker{Volume: name, Reason: cmp.Or(t.explain(), "its voters are changing")})
		}
	}
	for i := range st.Volumes {
		check(st.Volumes[i].Name, st.tally(&st.Volumes[i], stopping))
	}
	if t := st.tally(nil, stopping); len(t.members) > 1 { // in a single-node cluster no other node is affected
		check("", t)
	}
	return blockers
}

// CheckSwitch returns an error unless a volume's replica on a node may stop briefly, to continue in another pool.
// StopBlockers decides, except for a volume that is full already. That only has to keep a majority with every
// write, because the move is its way to more space.
func CheckSwitch(st *Status, id volume.ID, node uint64) error {
	v := st.volume(id)
	without := st.tally(v, node)
	undamaged := slices.DeleteFunc(without.current, func(id uint64) bool { return st.damageOf(v, st.nodeByID(id)) != "" })
	if st.tally(v).spare < 0 && without.voters.Spare(undamaged, st.brokenLinks) >= 0 {
		return nil
	}
	for _, b := range StopBlockers(st, node) {
		if b.Volume == v.Name {
			return fmt.Errorf("the volume cannot spare this replica for the switch: %s", b.Reason)
		}
	}
	return nil
}

// NeedsVote reports whether a volume needs a node that is about to stop. going lists all such nodes, none of which
// counts. A volume whose connected voters are no majority anyway gains nothing from the node.
// A nil volume stands for the cluster group.
func NeedsVote(st *Status, v *VolumeStatus, node uint64, going []uint64) bool {
	t := st.tally(v, going...)
	connected := slices.DeleteFunc(t.voters.All(), func(id uint64) bool { return !st.nodeByID(id).Connected })
	if !t.voters.Contains(node) || !t.voters.HasMajority(connected) {
		return false
	}
	return t.spare < 0
}
