package clustercmd

import (
	"testing"

	"trinas/agent/internal/cli/clitest"
	"trinas/test/need"
)

// Goal: volume delete names the guests whose points and copies in other volumes end too. It still warns if
// it cannot find them. Method: two real sites.
func TestVolumeDelete_LossInOtherVolumes(t *testing.T) {
	need.LongRun(t) // two agents
	home, far := clitest.NewGuestSite(t), clitest.NewGuestSite(t)
	home.AddGuest(100, "shop", "vm", "bulk")
	home.AddGuest(101, "mail", "vm")
	home.Says("points create 101", "point=")
	home.Says("volume delete bulk", "error: volume bulk and everything in it would be gone on every node: add --yes")
	home.Says("points create 100", "point=")
	home.MirrorTo(far)
	const warning = "error: volume bulk and everything in it would be gone on every node, along with the restore points and " +
		"mirror copies that use it, including their disks in other volumes"
	far.Says("volume delete bulk", warning+" (guest office/100): add --yes")
	home.Says("volume delete bulk", warning+" (guest 100): add --yes")
	home.Says("volume delete bulk --yes", "in other volumes (guest 100).")
	if err := far.Stop(); err != nil {
		t.Fatal(err)
	}
	far.Says("volume delete bulk", warning+": add --yes")
}
