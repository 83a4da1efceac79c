package status

import (
	"strings"
	"testing"
)

// Goal: the next step for a bad block is the best one that exists.
func TestBadBlockProblems(t *testing.T) {
	const point = "point=100-20261224T090000Z-1a2b3c4d"
	for name, tt := range map[string]struct {
		r        BadRange
		away     bool
		severity Verdict
		next     string
	}{
		"a restore point has it": {BadRange{Live: true, IntactIn: point}, false, Critical, "trinas points mount 100 DIRECTORY --at " + point},
		"a snapshot has it":      {BadRange{Live: true, IntactIn: "monday"}, false, Critical, "snapshot monday has an earlier version of byte 0: copy it with trinas image clone vms PATH NEW --snapshot monday;"},
		"nothing has it":         {BadRange{Live: true}, false, Critical, "trinas image export vms PATH FILE --skip-bad-blocks"},
		"only in a snapshot":     {BadRange{Snapshots: []string{"monday"}}, false, Warning, "delete those snapshots"},
		"a replica is away":      {BadRange{Live: true}, true, Critical, "bring back the replica on n3"},
	} {
		tt.r.Guest, tt.r.Path, tt.r.Bytes = "100", "images/100/a\nb.raw", 4096
		v := VolumeStatus{Name: "vms", BadBlocks: &BadBlocks{Ranges: []BadRange{tt.r}}}
		if tt.away {
			v.Replicas = []ReplicaStatus{{Node: "n3", State: Outdated}}
		}
		got := v.BadBlockProblems()
		if len(got) != 1 || got[0].Severity != tt.severity || got[0].Guests != "100" || !strings.Contains(got[0].Next, tt.next) || strings.Contains(got[0].Text, "\n") {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
