package replica

import (
	"slices"
	"testing"
)

// Goal: a node that shuts down counts only on those that have answered that they stay.
func TestNotStaying(t *testing.T) {
	nodes := []NodeStatus{{ID: 1, Connected: true}, {ID: 2, Connected: true}, {ID: 3, Connected: true}}
	if got := notStaying(nodes, map[uint64]shutdownState{2: {ShuttingDown: true}, 3: {}}); !slices.Equal(got, []uint64{1, 2}) {
		t.Errorf("the nodes %d do not count", got)
	}
}
