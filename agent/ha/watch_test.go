package ha

import (
	"os"
	"testing"
	"time"

	"trinas/agent/pve"
)

// Goal: health warns of the changes of trinas shutdown, and not of an admin's own.
func TestWatcher_Suspended(t *testing.T) {
	dir := pve.Dir(t.TempDir())
	if err := os.Mkdir(dir.String()+"/priv", 0o700); err != nil {
		t.Fatal(err)
	}
	for record, want := range map[pve.Shutdown]int{{}: 0, {Began: time.Now()}: 0, {Disarmed: true}: 1, {PolicyBefore: "migrate"}: 1} {
		if err := dir.SetShutdown("n1", record); err != nil {
			t.Fatal(err)
		}
		if got := suspendedProblems(dir); len(got) != want {
			t.Errorf("%+v: %+v", record, got)
		}
	}
}
