package peers

import (
	"encoding/json"
	"testing"

	"trinas/replica/internal/status"
)

// Goal: this version shows every feature, also after the trip over the wire, and a node that reports
// nothing shows none.
func TestFeatures(t *testing.T) {
	own := status.Report{Keys: map[uint64]string{7: "key"}}
	AnnounceFeatures(&own)
	raw, err := json.Marshal(own)
	if err != nil {
		t.Fatal(err)
	}
	var received status.Report
	if err := json.Unmarshal(raw, &received); err != nil {
		t.Fatal(err)
	}
	for f := range featureCount {
		if features[f].name == "" || features[f].inReport == nil {
			t.Fatalf("feature %d has no row in the table", f)
		}
		if !f.ShownBy(7, received) {
			t.Errorf("this version does not announce %s", features[f].name)
		}
		if f.ShownBy(7, status.Report{}) {
			t.Errorf("an empty report shows %s", features[f].name)
		}
	}
}
