package sim

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"trinas/replica"
)

// Goal: saturated CPUs are the one problem that health names, and the chosen primary stays. The same delays with idle
// CPUs are faults of the link and the log. Method: node 1 gets a slow port and a slow log, and reports its waits.
func TestCPU_SaturatedIsNoFault(t *testing.T) {
	t.Parallel()
	var saturated atomic.Bool
	var ran, waited time.Duration
	withPools(t, 1, 3, func(t *testing.T, c *poolCase) {
		c.must(c.Node(1).ChoosePrimary(t.Context(), "bulk", "node1"))
		defer c.scatter(2)()
		saturated.Store(true)
		c.Net.SetPort(1, Port{BytesPerSecond: 2 << 20})
		c.slowDisk(1, 300*time.Millisecond)
		time.Sleep(20 * time.Second)
		c.gather()
		if got, v := c.problems(1), c.bulkStatus(1); !slices.Equal(got, []string{"cpu-saturated"}) || v.PrimaryReason != "chosen" {
			t.Errorf("the problems are %v, and the primary is %s because %s", got, v.Primary, v.PrimaryReasonText)
		}
		saturated.Store(false)
		time.Sleep(25 * time.Second)
		c.gather()
		got, v := c.problems(2), c.bulkStatus(2)
		if slices.Contains(got, "cpu-saturated") || !slices.Contains(got, "link-faulty") || !slices.Contains(got, "log-slow") ||
			v.PrimaryReasonText != "the log of node1 was slow, which ended the admin's choice of node1" {
			t.Errorf("with idle CPUs, the problems are %v, and the primary is %s because %s", got, v.Primary, v.PrimaryReasonText)
		}
	}, func(o *replica.Options) {
		if o.Advertise != "node1:7370" {
			return
		}
		o.CPUTimes = func() (time.Duration, time.Duration) {
			if ran += 10 * time.Millisecond; saturated.Load() {
				waited += 500 * time.Millisecond
			}
			return ran, waited
		}
	})
}
