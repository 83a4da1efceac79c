package sim

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

// withSlowVerification has a volume with 20 MiB, which takes 20 s to verify. Node 1 is its primary.
func withSlowVerification(t *testing.T, interval time.Duration, play func(t *testing.T, c *Cluster, vol volume.ID, f volume.Attr)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 87, 3, wideLog, func(o *replica.Options) {
			o.VerifyBytesPerSecond, o.VerifyInterval, o.VerifyRepair, o.CheckpointInterval = mib, interval, true, 2*time.Second
		})
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.writeSlots(1, vol, f, 320, 0)
		c.Transfer(vol, 1)
		time.Sleep(5 * time.Second) // no replay repairs the test's damage
		play(t, c, vol, f)
	})
}

// Goal: a request that was accepted survives the immediate loss of all nodes.
func TestVerify_RequestIsDurable(t *testing.T) {
	withSlowVerification(t, 0, func(t *testing.T, c *Cluster, vol volume.ID, _ volume.Attr) {
		c.must(c.Node(2).Verify(t.Context(), "v", replica.VerifyRequest{Repair: true}))
		for _, id := range nodesUpTo(3) {
			c.Crash(id)
		}
		for _, id := range nodesUpTo(3) {
			c.Start(id)
		}
		if st := c.verified(vol, replica.VerifyStatus{}); st.State != replica.VerifyDone || !st.Repair {
			t.Errorf("%+v", st)
		}
	})
}

// Goal: a request for a repair replaces a verification that only reports, and covers what that has passed.
// A request without repair follows it.
func TestVerify_RepairReplaces(t *testing.T) {
	withSlowVerification(t, 0, func(t *testing.T, c *Cluster, vol volume.ID, f volume.Attr) {
		c.damage(3, vol, f, 10, "early damage")
		var began []time.Time
		for _, repair := range []bool{false, true, false, true} {
			c.must(c.Node(2).Verify(t.Context(), "v", replica.VerifyRequest{Repair: repair}))
			began = append(began, *c.verifyStatus(vol).Began)
			time.Sleep(4 * time.Second)
		}
		if began = slices.CompactFunc(began, time.Time.Equal); len(began) != 2 {
			t.Errorf("the verifications began at %v", began)
		}
		if st := c.verified(vol, replica.VerifyStatus{}); len(st.Findings) != 1 || st.Damaged() != 0 {
			t.Errorf("%+v", st)
		}
	})
}

// Goal: a verification repairs damage while a node is down, and its result names that node.
func TestVerify_WithoutNode(t *testing.T) {
	withSlowVerification(t, 0, func(t *testing.T, c *Cluster, vol volume.ID, f volume.Attr) {
		c.Crash(3)
		c.damage(2, vol, f, 7*mib, "damage")
		st := c.verify(1, vol, true)
		if len(st.Findings) != 1 || st.Damaged() != 0 || fmt.Sprint(st.Unverified) != "[node3]" || st.Verified != nil {
			t.Errorf("%+v", st)
		}
	})
}

// Goal: a verification returns to the range that a node has missed, and only to that.
func TestVerify_ReturnsToGap(t *testing.T) {
	withSlowVerification(t, 0, func(t *testing.T, c *Cluster, vol volume.ID, f volume.Attr) {
		c.Crash(3)
		c.damage(3, vol, f, 10, "early damage")
		c.must(c.Node(1).Verify(t.Context(), "v", replica.VerifyRequest{Repair: true}))
		time.Sleep(15 * time.Second)
		c.Start(3)
		st := c.verified(vol, replica.VerifyStatus{})
		if len(st.Findings) != 1 || st.Damaged() != 0 || st.Unverified != nil || !st.Verified.Equal(*st.Began) {
			t.Errorf("%+v", st)
		}
		if took := st.Ended.Sub(*st.Began); took > 45*time.Second { // 10 s of waiting, 20 s for all, and the gap
			t.Errorf("it took %v", took)
		}
	})
}

// Goal: health warns when a replica has not been verified for two intervals. That ends without an admin
// once its node is back.
func TestVerify_Overdue(t *testing.T) {
	const interval = 2 * time.Minute
	withSlowVerification(t, interval, func(t *testing.T, c *Cluster, vol volume.ID, _ volume.Attr) {
		isOverdue := func() bool {
			return slices.ContainsFunc(c.status(2).Health.Problems, func(p replica.Problem) bool { return p.Check == "verify-overdue" })
		}
		complete := c.verify(1, vol, true)
		c.Crash(3)
		if time.Sleep(time.Until(complete.Began.Add(2*interval - 5*time.Second))); isOverdue() {
			t.Error("it is overdue before two intervals have passed")
		}
		if time.Sleep(50 * time.Second); !isOverdue() {
			t.Fatalf("no warning: %+v", c.verifyStatus(vol))
		}
		c.Start(3)
		if time.Sleep(40 * time.Second); isOverdue() {
			t.Errorf("the warning stays: %+v", c.verifyStatus(vol))
		}
	})
}
