package base

import (
	"strings"
	"testing"

	"trinas/replica"
)

// Goal: a node that runs on two machines is named with both addresses, and which one is to be repaired how.
func TestStatusText_Twice(t *testing.T) {
	got := PlaceText([]replica.NodeStatus{{Name: "a"}, {Name: "b", Twice: &replica.Twice{Older: "192.0.2.2", Younger: "192.0.2.9"}}})
	for _, want := range []string{"\nb runs twice: the one at 192.0.2.2 continues", "at 192.0.2.9 was started later", "trinas wipe"} {
		if !strings.Contains(got, want) || strings.Contains(got, "a runs") {
			t.Errorf("%q does not say %q", got, want)
		}
	}
}
