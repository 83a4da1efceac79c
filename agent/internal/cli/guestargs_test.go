package cli

import (
	"regexp"
	"strings"
	"testing"

	"trinas/agent/internal/cli/clitest"
	"trinas/test/need"
)

// Goal: ls, events, mirror status and image deactivate take a guest's number, and leave other guests alone.
// protect list lists the schedules, unless a volume has that name. Method: two real sites.
func TestConventions_GuestArguments(t *testing.T) {
	need.LongRun(t) // two agents
	home, far := clitest.NewGuestSite(t), clitest.NewGuestSite(t)
	home.AddGuest(100, "shop", "vm", "bulk")
	home.AddGuest(1001, "mail", "vm")
	home.Says("points create 100", "point=")
	home.MirrorTo(far)
	far.Says("restore office/100 --as 9100", "9100")
	for _, disk := range []string{"vm:vm-100-disk-0.raw", "bulk:vm-100-disk-1.raw", "vm:vm-1001-disk-0.raw"} {
		home.Says("image activate "+disk, "is active")
	}
	for _, step := range []struct {
		site             *clitest.Site
		line, has, lacks string
	}{
		{home, "ls 100", `^Volume bulk:.*100-disk-1.*Volume vm:.*100-disk-0`, "vm-1001"},
		{home, "ls 555", "555 is neither a volume nor a guest", ""},
		{home, "ls vm images --guest 100", "no PATH", ""},
		{home, "events 100", `100-disk-0.*100-disk-1.*snapshot-made`, "vm-1001"},
		{home, "events 555 --json", `"events": \[\]`, ""},
		{home, "events shop", "not a guest's number", ""},
		{far, "events office/100", "guest-restored", "volume-created"},
		{far, "events 9100", "guest-restored", ""},
		{far, "events other/100", "^$", ""},
		{home, "mirror status 100", `mirrored at.*100 +shop`, "mail"},
		{home, "mirror status 1001", `NOT MIRRORED.*mail`, "shop"},
		{far, "mirror status 100", `^Mirror office.*100 +shop`, ""},
		{far, "mirror status office/100", `100 +shop`, ""},
		{far, "mirror status other/100", "No mirror and no offer has guest other/100", ""},
		{home, "image deactivate vm", "missing argument PATH", ""},
		{home, "image deactivate vm:vm-1001-disk-0.raw --guest 100", "^error: ", ""},
		{home, "image deactivate 100", `disk-1.raw is no longer active.*disk-0.raw is no longer active`, "error"},
		{home, "image deactivate 100", "was not active on this node", "no longer"},
		{home, "image list 100", "100-disk-0", "n1"},
		{home, "image list 1001", "n1", ""},
		{home, "protect list", `bulk +all +off`, "error"},
		{home, "protect list --keep last=2", "^error: ", ""},
		{home, "volume create list", "is created", ""},
		{home, "protect list", `list +all +off`, "bulk"},
		{home, "protect ls", `bulk +all +off`, "error"},
	} {
		out := step.site.Run(step.line)
		if !regexp.MustCompile("(?s)"+step.has).MatchString(out) || step.lacks != "" && strings.Contains(out, step.lacks) {
			t.Errorf("trinas %s:\n%s\nwant %q, and not %q", step.line, out, step.has, step.lacks)
		}
	}
}
