package status

import (
	"fmt"
	"slices"
	"time"
)

// clockTolerance is how far a node's wall clock may differ from the others' before the status and
// the journal report it. Clocks matter because file timestamps come from whichever node is primary.
const clockTolerance = 5 * time.Second

// WrongClocks returns the nodes whose clocks are wrong, and how far each is ahead of the median
// clock. With only two nodes, it blames the other node. ahead holds each peer's offset from this
// node's clock, and self is this node's ID.
func WrongClocks(ahead map[uint64]time.Duration, self uint64) map[uint64]time.Duration {
	right := time.Duration(0)
	if len(ahead) > 1 {
		all := []time.Duration{0}
		for _, d := range ahead {
			all = append(all, d)
		}
		slices.Sort(all)
		right = all[len(all)/2]
	}
	wrong := map[uint64]time.Duration{}
	if right.Abs() > clockTolerance {
		wrong[self] = -right
	}
	for node, d := range ahead {
		if d -= right; d.Abs() > clockTolerance {
			wrong[node] = d
		}
	}
	return wrong
}

// ClockText formats a clock's offset from the time that most nodes show.
func ClockText(off time.Duration) string {
	way := "ahead"
	if off < 0 {
		way = "behind"
	}
	if days := off.Abs().Round(24*time.Hour) / (24 * time.Hour); days >= 2 {
		return fmt.Sprintf("%d days %s", days, way)
	}
	return fmt.Sprintf("%s %s", off.Abs().Round(time.Second), way)
}
