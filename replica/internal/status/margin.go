package status

import (
	"cmp"
	"fmt"
	"slices"
)

// Margin is the remaining fault tolerance. Any MayFail more nodes can fail, and guests continue
// without losing acknowledged writes.
type Margin struct {
	MayFail int    `json:"may_fail"`
	Reason  string `json:"reason,omitempty"` // why MayFail is not higher; "" at full redundancy
}

// String describes the margin in one line.
func (m Margin) String() string {
	line := fmt.Sprintf("%d more nodes may fail", m.MayFail)
	switch m.MayFail {
	case 0:
		line = "no node may fail"
	case 1:
		line = "one more node may fail"
	}
	if m.Reason != "" {
		line += ": " + m.Reason
	}
	return line
}

// Known reports whether the margin is set. It is not set in the status of an older agent.
func (m Margin) Known() bool { return m != Margin{} }

// findMargins computes how many more nodes may fail: for each volume, and for the cluster, which
// gets the minimum over the volumes and the cluster group. Without the cluster group no guest disk
// can be created, and an agent that starts cannot serve.
func (st *Status) findMargins() {
	t := st.tally(nil)
	st.Margin = Margin{MayFail: max(0, t.safe), Reason: cmp.Or(t.briefly(), st.tooFew())}
	for i := range slices.Backward(st.Volumes) { // backward, so that the first volume wins a tie
		v := &st.Volumes[i]
		v.Margin = st.marginOf(v)
		if m := v.Margin; m.MayFail < st.Margin.MayFail || m.MayFail == st.Margin.MayFail && m.Reason != "" {
			st.Margin = m
		}
	}
}

// tooFew describes the nodes that must join before the cluster can tolerate a failure. It returns
// "" if there are enough.
func (st *Status) tooFew() string {
	dataNodes, witness := 0, false
	for _, n := range st.Nodes {
		switch {
		case n.Joining || n.Lost:
		case n.Witness:
			witness = true
		default:
			dataNodes++
		}
	}
	switch {
	case dataNodes == 1 && witness:
		return "a second node with data has to join (trinas token)"
	case dataNodes == 1:
		return "a second node has to join, and a third one or a witness (trinas token)"
	case dataNodes == 2 && !witness:
		return "two nodes need each other until a third one or a witness has joined (trinas token)"
	}
	return ""
}

func (st *Status) marginOf(v *VolumeStatus) Margin {
	switch {
	case v.Newest != "":
		return Margin{Reason: fmt.Sprintf("volume %s waits for %s, which alone has its newest writes", v.Name, v.Newest)}
	case v.Primary == "":
		return Margin{Reason: fmt.Sprintf("volume %s has no primary", v.Name)}
	case len(v.Replicas) == 1:
		return Margin{Reason: fmt.Sprintf("volume %s is on %s alone; %s", v.Name, v.Primary, cmp.Or(st.tooFew(), "see trinas volume replicas"))}
	}
	t := st.tally(v)
	m := Margin{MayFail: max(0, t.safe), Reason: t.briefly()}
	if m.Reason == "" && m.MayFail == 0 {
		m.Reason = fmt.Sprintf("volume %s lacks a replica; %s", v.Name, cmp.Or(st.tooFew(), "see trinas volume rebuild"))
	}
	return m
}
