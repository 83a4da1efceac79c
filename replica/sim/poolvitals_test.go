package sim

import (
	"testing"
	"time"

	"trinas/replica"
)

// Goal: a loop that waits for a pool's disk never looks hung, because the agent's watchdog would then end
// the other pools too. The node names the pool for as long as its disk owes an answer.
func TestPool_HangSparesTheWatchdog(t *testing.T) {
	t.Parallel()
	withPools(t, 1, 3, func(t *testing.T, c *poolCase) {
		stop := c.scatter(1)
		c.hdd(1).Stall()
		time.Sleep(time.Second)
		last := map[string]replica.LoopProgress{}
		for range 10 {
			time.Sleep(time.Second)
			for _, v := range c.Node(1).Vitals() {
				if v.Busy && v == last[v.Name] {
					t.Errorf("%s looks hung", v.Name)
				}
				last[v.Name] = v
			}
		}
		during := c.Node(1).HangingPool()
		c.hdd(1).Resume()
		stop()
		c.eventually("no pool hangs", func() bool { return c.Node(1).HangingPool() == "" })
		if during != "hdd" {
			t.Errorf("the hanging pool is %q", during)
		}
	})
}
