package placement

import (
	"fmt"
	"time"

	"trinas/replica/internal/status"
	"trinas/replica/text"
)

// AdviseMoves adds a next step to the problem of a node or a pool whose replicas are out of service, if
// other nodes could take some of them. It does not wait until the outage is long: an alert is sent when
// a problem begins, and only the admin knows how long the repair will take.
func AdviseMoves(st *status.Status, replaceAfter time.Duration) {
	for i := range st.Health.Problems {
		p := &st.Health.Problems[i]
		if !status.NodeUnreachable.Matches(*p) && !status.NodeDiskless.Matches(*p) && !status.PoolFailed.Matches(*p) {
			continue
		}
		scope := RebalanceScope{From: p.Object.Nodes, Pool: p.Object.Pool}
		if plan, err := PlanRebalance(st, scope); err != nil || scope.From == "" || len(plan.Moves) == 0 {
			continue
		}
		command := "trinas volume rebalance --from " + scope.From
		if scope.Pool != "" {
			command += " --pool " + scope.Pool
		}
		if replaceAfter > 0 {
			p.Next += fmt.Sprintf("; its replicas move to other nodes after %s (placement.replace_after), or now with %s --apply", text.ExactDuration(replaceAfter), command)
		} else {
			p.Next += fmt.Sprintf("; if the outage is long, restore the redundancy on other nodes with %s --apply", command)
		}
	}
}
