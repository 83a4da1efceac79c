package monitorcmd

import (
	"errors"
	"testing"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/cli/clitest"
	"trinas/replica"
)

// Goal: the verdict, its reasons and the links are laid out for people, and status exits with 2 only for CRITICAL.
func TestHealthText(t *testing.T) {
	st := clitest.FixedStatus()
	st.Volumes = st.Volumes[:1]
	st.Nodes[1].Links = &[]replica.LinkStatus{{Address: "10.0.0.2:7370", State: "loses large packets"},
		{Address: "10.1.0.2:7370", State: "good", InUse: true, Fallback: true}}
	st.Health = replica.ClusterHealth{Verdict: replica.Warning, Problems: []replica.Problem{
		{Severity: replica.Warning, Text: "node pve3 is unreachable", Next: "start it"},
		{Severity: replica.Warning, Text: "traffic between pve1 and pve2 uses a fallback link", Next: "check the cables"}}}
	clitest.Golden(t, "status-health", StatusText(st))
	clitest.Golden(t, "health", HealthReport(st.Health))
	if err := serves(st); err != nil {
		t.Errorf("with warnings: %v", err)
	}
	if st.Health.Verdict = replica.Critical; serves(st) != notServing {
		t.Errorf("with a critical problem: %v", serves(st))
	}
}

// Goal: an agent that gives no verdict is never taken for OK.
func TestHealth_WithoutVerdict(t *testing.T) {
	for check, tt := range map[string]struct {
		st   control.Status
		err  error
		code int
	}{
		"agent-down":   {err: errors.New("no agent"), code: 2},
		"node-removed": {st: control.Status{Agent: control.About{Removed: "removed"}}, code: 2},
		"no-cluster":   {st: control.Status{Agent: control.About{State: control.Waiting}}, code: 1},
		"agent-old":    {st: clitest.FixedStatus(), code: 1},
	} {
		if h := base.HealthOf(tt.st, tt.err); h.Verdict.Code() != tt.code || h.Problems[0].Check != check {
			t.Errorf("%s: %+v", check, h)
		}
	}
}
