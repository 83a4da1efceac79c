package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"trinas/replica/internal/quorum"
	"trinas/replica/internal/verify"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// This file decides which members of a group count towards its majority. In its functions, a nil
// *VolumeStatus stands for the cluster group.

// fault says why a group cannot rely on a member. The zero value means that it can.
type fault struct {
	brief    string // for the margin's line
	sentence string // for ok-to-stop and for health
	// onlyFull means that the member has every write and votes, but cannot store new data.
	onlyFull bool
}

// faultOf returns the reason why a member does not count towards the majority that has to store the
// next write. It is the only place that decides this. Every answer about failures or stops follows
// from it, through tally.
func (st *Status) faultOf(v *VolumeStatus, n *NodeStatus) fault {
	is := func(state string) fault { return fault{brief: n.Name + " " + state, sentence: n.Name + " " + state} }
	switch {
	case !n.Connected:
		return fault{brief: n.Name + " is not connected", sentence: n.Name + " is unreachable"}
	case n.Diskless != "":
		return is("runs without its data disk")
	case n.restored:
		return is("has a new disk or was restored from a backup, and has no vote yet")
	case v == nil && n.clusterFailed && n.Witness:
		return is("cannot store its votes")
	case v == nil && n.clusterFailed:
		return is("has a failed copy of the cluster's state")
	case v == nil && !st.cluster.Voters.Contains(n.ID):
		return is("has no vote yet")
	case v == nil && slices.Contains(st.cluster.Lagging, n.ID):
		return is("is not up to date with the cluster's state")
	case v == nil:
		return fault{}
	}
	r := v.replicaOn(n.Name)
	current := r.State == UpToDate && v.voters.Contains(n.ID)
	subject := fmt.Sprintf("the replica of volume %s on %s", v.Name, n.Name)
	switch {
	case current && (r.Reason == "" || n.Witness): // a witness needs no space for a write
		return fault{}
	case n.Witness:
		return fault{brief: n.Name + " does not vote for " + v.Name, sentence: fmt.Sprintf("the witness %s does not vote for volume %s", n.Name, v.Name)}
	case r.State == Failed:
		return fault{brief: n.Name + " has a failed replica of " + v.Name, sentence: subject + " has failed"}
	case r.Reason != "":
		f := is("is out of space")
		f.onlyFull = current
		return f
	case r.Resync != nil:
		left := text.Bytes(r.Resync.TotalBytes - min(r.Resync.DoneBytes, r.Resync.TotalBytes))
		return fault{brief: n.Name + " is behind by " + left, sentence: subject + " is resyncing, with " + left + " left"}
	case r.LagBytes > 0:
		return fault{brief: n.Name + " is behind by " + text.Bytes(r.LagBytes), sentence: subject + " is not up to date"}
	}
	return fault{brief: n.Name + " is not known to have all of " + v.Name, sentence: subject + " is not up to date"}
}

// replicaAt names a volume's replica on one node.
type replicaAt struct {
	volume volume.ID
	node   uint64
}

// damageOf returns the known damage that makes it unsafe to rely on a member, or "". Such a member still
// stores writes. But it may not come back after a restart, it lacks data that others have, or its disk may be dead.
func (st *Status) damageOf(v *VolumeStatus, n *NodeStatus) string {
	switch {
	case n.Damage != "":
		return fmt.Sprintf("%s may not start again, because %s", n.Name, n.Damage)
	case v == nil:
	case slices.Contains(st.lostData, replicaAt{v.ID, n.ID}), v.Verify != nil && verify.LacksGoodCopy(v.Verify, n.Name):
		return fmt.Sprintf("%s has damaged data of %s", n.Name, v.Name)
	default:
		if p, _ := n.Pool(v.replicaOn(n.Name).Pool); p.Stalled {
			return fmt.Sprintf("the disk of pool %s on %s %s", p.Name, n.Name, p.Slow)
		}
	}
	return ""
}

// tally is the result of counting a group's members.
type tally struct {
	voters  quorum.Voters
	members []uint64 // the voters, and the nodes that are to become voters
	current []uint64 // the counted voters that have every write; some may be out of space
	spare   int      // how many more may fail; negative if no majority can store a write
	faults  []fault  // why spare is not higher
	safe    int      // like spare, without the members that have known damage
	damage  []string // why safe is less than spare
}

// tally counts the members of a group as if the absent nodes had stopped.
func (st *Status) tally(v *VolumeStatus, absent ...uint64) tally {
	t := tally{voters: st.cluster.Voters, members: st.clusterMembers}
	if v != nil {
		t.voters, t.members = v.voters, nil
		for _, r := range v.Replicas {
			if id := st.node(r.Node).ID; id != 0 {
				t.members = append(t.members, id)
			}
		}
	}
	t.members = quorum.Of(slices.Concat(t.members, t.voters.All())).All()
	var writable, intact []uint64
	var ofVoters []fault
	for _, id := range slices.DeleteFunc(slices.Clone(t.members), func(id uint64) bool { return slices.Contains(absent, id) }) {
		f := st.faultOf(v, st.nodeByID(id))
		if f == (fault{}) || f.onlyFull {
			t.current = append(t.current, id)
		}
		if f == (fault{}) {
			writable = append(writable, id)
			if damage := st.damageOf(v, st.nodeByID(id)); damage != "" {
				t.damage = append(t.damage, damage)
			} else {
				intact = append(intact, id)
			}
			continue
		}
		if t.faults = append(t.faults, f); t.voters.Contains(id) {
			ofVoters = append(ofVoters, f)
		}
	}
	t.spare, t.safe = t.voters.Spare(writable, st.brokenLinks), t.voters.Spare(intact, st.brokenLinks)
	if t.spare > 0 && v != nil && len(v.Leaving) > 0 {
		t.faults = ofVoters // the target of a move is not missed while its source still votes
	}
	for i, l := range st.brokenLinks {
		if earlier := st.brokenLinks[:i]; l.Within(writable) && !slices.Contains(earlier, l) && !slices.Contains(earlier, quorum.BrokenLink{l[1], l[0]}) {
			why := st.nodeByID(l[0]).Name + " does not reach " + st.nodeByID(l[1]).Name
			t.faults = append(t.faults, fault{brief: why, sentence: why})
		}
	}
	return t
}

// briefly lists the faults and the damage in the wording of the margin's line.
func (t tally) briefly() string {
	var parts []string
	for _, f := range t.faults {
		parts = append(parts, f.brief)
	}
	return strings.Join(append(parts, t.damage...), ", ")
}

// explain lists the faults in the wording of ok-to-stop and health.
func (t tally) explain() string {
	var parts []string
	for _, f := range t.faults {
		parts = append(parts, f.sentence)
	}
	return strings.Join(parts, ", and ")
}

// IsFailingOver reports whether a volume lacks a majority that is known to have every write, but can soon have
// one: enough of its voters are reachable, and have neither failed nor need a resync.
func IsFailingOver(st *Status, id volume.ID) bool {
	v := st.volume(id)
	ready := slices.DeleteFunc(v.voters.All(), func(id uint64) bool {
		n := st.nodeByID(id)
		r := v.replicaOn(n.Name)
		return !n.Connected || n.Diskless != "" || r.State == Failed || r.Resync != nil
	})
	return v.voters.HasMajority(ready) && !v.voters.HasMajority(st.tally(v).current)
}

// NextUpToDate is the next step after a refusal because too few replicas are UpToDate.
const NextUpToDate = "start the nodes that are down, and wait until trinas status shows their replicas UpToDate"

// CheckRebuild returns an error unless a majority of a volume's voters has every write without the
// replica on node.
func CheckRebuild(st *Status, v *VolumeStatus, node uint64) error {
	t := st.tally(v, node)
	if t.voters.HasMajority(t.current) {
		return nil
	}
	return fmt.Errorf("volume %q would be left without a majority that has everything: %d of its other replicas are UpToDate (%s), and %d are needed; "+
		NextUpToDate, v.Name, len(t.current), cmp.Or(strings.Join(st.namesOf(t.current), ", "), "none"), quorum.Majority(len(t.voters.All())))
}
