package sim

import (
	"strings"
	"testing"

	"trinas/replica"
)

// Goal: when a pool fails and another node has that pool, health names the command whose moves restore the
// redundancy. They leave the node's other replicas alone.
func TestRebalance_FailedPool(t *testing.T) {
	t.Parallel()
	withPools(t, 1, 4, func(t *testing.T, c *poolCase) {
		advised := func() bool {
			return strings.Contains(c.Node(1).Status(t.Context()).Health.Problems[0].Next, "trinas volume rebalance --from node3 --pool hdd --apply")
		}
		c.mount(3, "hdd", nil)
		if c.awaitProblems("pool-failed"); advised() {
			t.Error("a move is advised, and no other node has the pool")
		}
		c.AddPool(4, "hdd")
		c.eventually("the advice", advised)
		st := c.Node(1).Status(t.Context())
		plan, err := replica.PlanRebalance(&st, replica.RebalanceScope{From: "node3", Pool: "hdd"})
		if c.must(err); len(plan.Moves) != 1 {
			t.Fatalf("the plan is %+v", plan)
		}
		c.must(c.Node(1).MoveVolume(t.Context(), plan.Moves[0].Volume, plan.Moves[0].From, plan.Moves[0].To))
		c.eventually("full redundancy", func() bool { return len(c.bulkStatus(1).Leaving) == 0 && c.bulkStatus(1).Margin.MayFail == 1 })
		if c.readImage(4); advised() || !c.has(4, "hdd", c.bulk) {
			t.Error("the move is still advised, or node4 lacks the replica")
		}
	})
}
