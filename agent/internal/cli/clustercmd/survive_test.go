package clustercmd

import (
	"testing"
	"time"

	"trinas/agent/internal/cli/clitest"
	"trinas/replica"
)

// Goal: before anything is done an admin reads what becomes of each volume.
func TestSurvivalText(t *testing.T) {
	at := time.Date(2026, 3, 4, 5, 6, 7, 0, time.UTC)
	clitest.Golden(t, "survive", SurvivalText(replica.Survival{Node: "pve1", Without: []string{"pve2", "pve3"}, Forced: true, Since: at, Volumes: []replica.Outcome{
		{Volume: "vms", Fate: replica.Forced, Since: at, Restart: []replica.ActiveImage{{Path: "images/100/vm-100-disk-0.raw", Nodes: []string{"pve1"}}}},
		{Volume: "old", Fate: replica.Forced},
		{Volume: "iso", Fate: replica.Incomplete, Reason: "it was being brought up to date"},
		{Volume: "well", Fate: replica.Unhurt},
		{Volume: "there", Fate: replica.Elsewhere, Nodes: []string{"pve4"}},
		{Volume: "gone", Fate: replica.Gone, Nodes: []string{"pve2"}},
	}}))
}
