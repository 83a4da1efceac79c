package clustercmd

import (
	"testing"

	"trinas/agent/internal/cli/clitest"
	"trinas/replica"
)

func TestNodeTable(t *testing.T) {
	st := clitest.FixedStatus()
	st.Nodes[0].Health = replica.Healthy
	st.Nodes[1].Health, st.Nodes[1].HealthReason = replica.Degraded, "its replica of volume vmstore is being brought up to date"
	st.Nodes[2].Health, st.Nodes[2].HealthReason = replica.Unfit, "not connected for 12s"
	clitest.Golden(t, "nodes", NodeTable(*st.Status))
}
