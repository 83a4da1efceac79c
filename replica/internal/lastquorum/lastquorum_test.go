package lastquorum

import (
	"testing"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/parttest"
)

// The time of the last contact is durable as soon as the majority is lost, and is never too late.
func TestTimes_SurvivePowerLoss(t *testing.T) {
	parttest.Run(t, parttest.Members(3, cluster.Volume{ID: 7, Name: "vms"}), func(t *testing.T, n *parttest.Node) {
		const deleted = 8
		times := Open(n.Env, n.Cluster, time.Second)
		time.Sleep(time.Minute)
		contact := time.Now().UnixNano()
		times.Note([]uint64{cluster.Group, 7, deleted}, nil)
		time.Sleep(time.Second)
		times.Note(nil, []uint64{cluster.Group, 7})

		n.Mem.Crash()
		n.Disk = n.Mem.FS()
		times = Open(n.Env, n.Cluster, time.Second)
		if got := times.Noted(7); got != contact {
			t.Errorf("the last contact was at %d, want %d", got, contact)
		}
		if got := times.AtLeast(7); got == 0 || got > contact-int64(2*time.Second) {
			t.Errorf("the lower bound %d does not allow for two election timeouts before %d", got, contact)
		}
		if got := times.AtLeast(deleted); got != 0 {
			t.Errorf("a deleted volume has the time %d", got)
		}
		if !times.HadMajorityAfter(contact-1) || times.HadMajorityAfter(contact) {
			t.Error("HadMajorityAfter disagrees with the last contact")
		}
	})
}
