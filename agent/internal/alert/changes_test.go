package alert

import (
	"slices"
	"testing"
	"time"

	"trinas/replica"
)

// Goal: the cluster log gets the beginning and the end of a lasting problem once, also when the node that would
// have recorded it has restarted. It gets no blips.
func TestRecord_OnceEach(t *testing.T) {
	simulate(t, "a b c", func(c *testCluster) {
		expect := func(want ...string) {
			t.Helper()
			c.take(2 * testDelay)
			c.set("a", func(*testNode) {
				if !slices.Equal(c.recorded, want) {
					t.Errorf("the cluster log has %q, want %q", c.recorded, want)
				}
				c.recorded = nil
			})
		}
		c.setFault("a b c", replica.Warning)
		time.Sleep(testDelay / 2)
		c.setFault("a b c", "")
		expect()

		c.kill("a")
		expect("b +a is unreachable")
		c.start("a")
		expect("b -a is unreachable")
	})
}
