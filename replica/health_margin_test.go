package replica

import (
	"fmt"
	"testing"
	"unicode"
)

// Goal: the line never says that more may fail than may, and names what is in the way. Nodes are letters: U is UpToDate, W a witness,
// B behind, X not connected; lower case keeps no replica.
func TestMargin(t *testing.T) {
	for nodes, want := range map[string]string{
		"UUU":   "one more node may fail",
		"UUW":   "one more node may fail",
		"UUUUU": "2 more nodes may fail",
		"UUUUX": "one more node may fail: n5 is not connected",
		"UBW":   "no node may fail: n2 is behind by 3.0 GiB",
		"UUUuu": "one more node may fail",
		"UUUxx": "no node may fail: n4 is not connected, n5 is not connected",
		"UUUw":  "one more node may fail",
		"UWu":   "no node may fail: volume v lacks a replica; see trinas volume rebuild",
		"Uuu":   "no node may fail: volume v is on n1 alone; see trinas volume replicas",
	} {
		st := Status{Volumes: []VolumeStatus{{Name: "v", Primary: "n1"}}}
		for i, letter := range nodes {
			name, kind := fmt.Sprint("n", i+1), unicode.ToUpper(letter)
			st.Nodes = append(st.Nodes, NodeStatus{Name: name, Connected: kind != 'X', Witness: kind == 'W'})
			r := ReplicaStatus{Node: name, State: UpToDate}
			if kind == 'B' {
				r.State, r.LagBytes = SyncTarget, 3<<30
			}
			if kind == letter {
				st.Volumes[0].Replicas = append(st.Volumes[0].Replicas, r)
			}
		}
		if st.findMargins(nil); st.Margin.String() != want {
			t.Errorf("%s: %q, want %q", nodes, st.Margin, want)
		}
	}
}
