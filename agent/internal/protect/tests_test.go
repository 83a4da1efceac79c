package protect

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"trinas/agent/control"
	"trinas/agent/pve"
)

// Goal: a test without a verdict is shown and warned of, but hides no failure. Release 0.4.0, which
// decodes the setting as a control.Test, sees only verdicts. A copy that is left is a problem too.
func TestRestoreTests_Health(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, 1, true)
		s.write(diskPath(100, 0), "data")
		s.writeProxmox(confFile, "scsi0: fast:100/vm-100-disk-0.raw\n")
		s.protect(control.ProtectRequest{Keep: "daily=3"})
		time.Sleep(time.Minute)
		point := s.guest("100").Points[0].ID
		for _, step := range []struct{ result, shown, shownBefore, problem string }{
			{control.TestUntested, control.TestUntested, "", "guest-untested"},
			{control.TestPassed, control.TestPassed, control.TestPassed, ""},
			{control.TestUntested, control.TestUntested, control.TestPassed, "guest-untested"},
			{control.TestFailed, control.TestFailed, control.TestFailed, "test-failed"},
			{control.TestUntested, control.TestFailed, control.TestFailed, "test-failed"},
			{control.TestStarted, control.TestStarted, control.TestStarted, ""},
		} {
			test := control.Test{Result: step.result, Point: point, Time: time.Now()}
			if step.problem != "" {
				test.Error = strings.Repeat("<", 500) // the longest in JSON
			}
			s.must(s.service(1).RecordTest(t.Context(), control.TestedGuest{Guest: "100", Volume: "vms", Test: test}))
			time.Sleep(time.Minute)
			var before control.Test
			s.must(json.Unmarshal([]byte(s.Node(2).Settings(s.vol)["test/100"]), &before))
			problem := ""
			for _, p := range s.service(s.Primary(s.vol)).Problems() {
				problem += p.Check
			}
			if shown := s.guest("100").LastTest.Result; shown != step.shown || before.Result != step.shownBefore || problem != step.problem {
				t.Errorf("%+v: got %q, %q and %q", step, shown, before.Result, problem)
			}
		}

		s.must(os.Mkdir(filepath.Join(s.proxmox.String(), "priv"), 0o700))
		note := func(c pve.TestCopy, want ...string) {
			t.Helper()
			s.must(s.proxmox.SetTestCopy(s.Node(s.Primary(s.vol)).Name(), c))
			time.Sleep(time.Minute)
			s.expectTroubled("test-copy-left", want...)
		}
		note(pve.TestCopy{VMID: 999990001, Due: time.Now().Add(time.Hour)})
		note(pve.TestCopy{VMID: 999990001, Due: time.Now().Add(time.Hour), Error: "no quorum"}, "999990001")
		note(pve.TestCopy{VMID: 999990001, Due: time.Now()}, "999990001")
		note(pve.TestCopy{})
	})
}

// Goal: the failure of an earlier guest with the same number does not hide that this one is untested.
func TestStoredTest_ReusedNumber(t *testing.T) {
	const point = "point=100-20261229T103217Z-3887efb1"
	earlier := storedTest{Result: control.TestFailed, Point: point}
	untested := control.Test{Result: control.TestUntested, Point: point + "0a1b"}
	if got := earlier.with(untested); got != (storedTest{Untested: untested}) {
		t.Errorf("the record is %+v", got)
	}
}
