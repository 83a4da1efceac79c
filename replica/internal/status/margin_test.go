package status

import (
	"fmt"
	"slices"
	"testing"
	"unicode"

	"trinas/replica/cluster"
	"trinas/replica/internal/quorum"
)

// statusOf builds a status with the volume v and one node per letter. A lower-case node has no replica.
//
//	U  UpToDate        W  witness            X  not connected       B  behind
//	S  out of space    F  failed replica     R  restored backup     L  learner that is behind
//	C  failed copy of the cluster state      G  lags in the cluster group
func statusOf(nodes string) *Status {
	st := &Status{Volumes: []VolumeStatus{{Name: "v", Primary: "n1"}}}
	v := &st.Volumes[0]
	var s cluster.State
	for i, letter := range nodes {
		id, name, kind := uint64(i+1), fmt.Sprint("n", i+1), unicode.ToUpper(letter)
		s.Nodes = append(s.Nodes, cluster.Member{ID: id, Witness: kind == 'W'})
		st.Nodes = append(st.Nodes, NodeStatus{ID: id, Name: name, Connected: kind != 'X', Witness: kind == 'W', restored: kind == 'R', clusterFailed: kind == 'C'})
		r := ReplicaStatus{Node: name, State: UpToDate}
		switch kind {
		case 'B', 'L':
			r.State, r.LagBytes = SyncTarget, 3<<30
		case 'S':
			r.Reason = "its disk is full"
		case 'F':
			r.State, r.Reason = Failed, "input/output error"
		case 'G':
			st.cluster.Lagging = append(st.cluster.Lagging, id)
		}
		if kind == letter {
			v.Replicas = append(v.Replicas, r)
		}
		if kind == letter && kind != 'L' {
			v.voters.Incoming = append(v.voters.Incoming, id)
		}
	}
	st.clusterMembers = ExpectedVoters(&s, cluster.Group)
	st.cluster.Voters = quorum.Of(st.clusterMembers)
	return st
}

// Goal: the margin is never too high and names the cause, and it is zero exactly if ok-to-stop
// refuses some node.
func TestMargin(t *testing.T) {
	for nodes, want := range map[string]string{
		"UUU":   "one more node may fail",
		"UUW":   "one more node may fail",
		"UUUUU": "2 more nodes may fail",
		"UUUUX": "one more node may fail: n5 is not connected",
		"UBW":   "no node may fail: n2 is behind by 3.0 GiB",
		"UUS":   "no node may fail: n3 is out of space",
		"UUUs":  "one more node may fail",
		"UUF":   "no node may fail: n3 has a failed replica of v",
		"UUR":   "no node may fail: n3 has a new disk or was restored from a backup, and has no vote yet",
		"UUC":   "no node may fail: n3 has a failed copy of the cluster's state",
		"UUG":   "no node may fail: n3 is not up to date with the cluster's state",
		"UUL":   "no node may fail: n3 is behind by 3.0 GiB",
		"UUUuu": "one more node may fail",
		"UUUxx": "no node may fail: n4 is not connected, n5 is not connected",
		"UUUw":  "one more node may fail",
		"UWu":   "no node may fail: volume v lacks a replica; see trinas volume rebuild",
		"Uuu":   "no node may fail: volume v is on n1 alone; see trinas volume replicas",
	} {
		st := statusOf(nodes)
		if st.findMargins(); st.Margin.String() != want {
			t.Errorf("%s: %q, want %q", nodes, st.Margin, want)
		}
		refused := slices.ContainsFunc(st.Nodes, func(n NodeStatus) bool { return len(StopBlockers(st, n.ID)) > 0 })
		if refused != (st.Margin.MayFail == 0) {
			t.Errorf("%s: %q, but ok-to-stop refuses a node: %t", nodes, st.Margin, refused)
		}
	}
}

// Goal: the target of a move neither adds to the margin nor lowers it while it has no vote.
func TestMargin_Move(t *testing.T) {
	for nodes, want := range map[string]string{
		"UUULu": "one more node may fail",
		"UUXLu": "no node may fail: n3 is not connected, n4 is behind by 3.0 GiB",
	} {
		st := statusOf(nodes)
		st.Volumes[0].Leaving = []string{"n3"}
		if st.findMargins(); st.Margin.String() != want {
			t.Errorf("%s: %q, want %q", nodes, st.Margin, want)
		}
	}
}

// Goal: a blocker is permanent only if waiting cannot help, so ok-to-stop --wait waits for a learner.
func TestStopBlockers_Permanent(t *testing.T) {
	for nodes, want := range map[string]Blocker{
		"Uuu": {Volume: "v", Reason: "it needs all of its nodes: n1", Permanent: true},
		"UUL": {Volume: "v", Reason: "the replica of volume v on n3 is not up to date"},
		"UUS": {Volume: "v", Reason: "n3 is out of space"},
	} {
		if got := StopBlockers(statusOf(nodes), 1); !slices.Equal(got, []Blocker{want}) {
			t.Errorf("%s: %#v, want %#v", nodes, got, want)
		}
	}
}

// Goal: a full replica stores no write, but it still has the data that a rebuild copies.
func TestTally_FullReplicaIsCurrent(t *testing.T) {
	st := statusOf("FUS")
	if got := st.tally(&st.Volumes[0], 1); got.spare >= 0 || !slices.Equal(got.current, []uint64{2, 3}) {
		t.Errorf("%+v", got)
	}
}
