package clustercmd

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/cli/clitest"
	"trinas/agent/internal/term"
	"trinas/replica"
	"trinas/test/need"
)

// fixedVerify is a verification with a finding of each kind.
func fixedVerify(state replica.VerifyState) *replica.VerifyStatus {
	began := time.Date(2026, 11, 24, 3, 0, 0, 0, time.Local)
	ended, next := began.Add(90*time.Minute), began.Add(7*24*time.Hour)
	v := &replica.VerifyStatus{State: state, Began: &began, Ended: &ended, Next: &next, Repair: true, DoneBytes: 100 << 30, TotalBytes: 100 << 30,
		Findings: []replica.VerifyFinding{
			{Path: "images/100/vm-100-disk-0.raw", Offset: 5 << 20, Nodes: []string{"pve2"}, What: replica.FoundDiffers, Repaired: true},
			{Path: "images/100/vm-100-disk-0.raw", Offset: 9 << 20, Nodes: []string{"pve3"}, What: "unreadable", Repaired: true,
				Detail: "read directly /var/lib/trinas/volumes/05/objects/07/07: input/output error"},
			{Path: "template/iso/debian.iso", Nodes: []string{"pve1", "pve2", "pve3"}, What: replica.FoundNoMajority},
			{Nodes: []string{"pve1"}, What: replica.FoundTable},
		}}
	if state == replica.VerifyRunning || state == replica.VerifyPaused {
		v.Ended, v.Next, v.DoneBytes, v.SecondsLeft = nil, nil, 25<<30, 4300
	}
	if state == replica.VerifyPaused {
		v.Waiting = "node pve3 is unreachable"
	}
	return v
}

// Goal: what trinas verify and trinas status say of verifications is laid out for people, and changes only
// on purpose (-update); the exit status is 2 while damage is left.
func TestVerifyText(t *testing.T) {
	var b strings.Builder
	for _, s := range []*replica.VerifyStatus{
		{State: replica.VerifyNever}, fixedVerify(replica.VerifyRunning), fixedVerify(replica.VerifyPaused), fixedVerify(replica.VerifyDone),
	} {
		b.WriteString(VerifyText("vmstore", s))
		if line := base.VerifyLine(replica.VolumeStatus{Name: "vmstore", Verify: s}); line != "" {
			b.WriteString("status: " + line + "\n")
		}
		b.WriteString("\n")
	}
	whole := fixedVerify(replica.VerifyDone)
	whole.Findings = nil
	b.WriteString(VerifyText("vmstore", whole))
	files := fixedVerify(replica.VerifyDone)
	files.Findings = []replica.VerifyFinding{{Path: "/var/lib/trinas/node.json", Nodes: []string{"pve2"}, What: replica.FoundFile, Detail: "it is missing"}}
	b.WriteString("\n" + VerifyText("vmstore", files) + base.VerifyLine(replica.VolumeStatus{Name: "vmstore", Verify: files}))
	partial := fixedVerify(replica.VerifyDone)
	partial.Findings, partial.Unverified = nil, []string{"pve3"}
	b.WriteString("\n" + VerifyText("vmstore", partial))
	clitest.Golden(t, "verify", b.String())

	var out bytes.Buffer
	c := &Commands{&base.Env{Out: term.NewScreen(&out)}}
	if err := c.verified(replica.VolumeStatus{Name: "vmstore", Verify: fixedVerify(replica.VerifyDone)}); err != base.ExitStatus(2) {
		t.Errorf("with damage: %v", err)
	}
	if err := c.verified(replica.VolumeStatus{Name: "vmstore", Verify: whole}); err != nil {
		t.Errorf("without: %v", err)
	}
	if err := c.verified(replica.VolumeStatus{Name: "vmstore", Verify: partial}); err != base.ExitStatus(2) {
		t.Errorf("without one replica: %v", err)
	}
	if err := c.verified(replica.VolumeStatus{Name: "vmstore"}); err == nil {
		t.Error("without a primary: no error")
	}
}

// Goal: a partial result shows the data and the findings that were not compared, also in JSON, and exits with 2.
func TestVerify_Uncompared(t *testing.T) {
	s := fixedVerify(replica.VerifyDone)
	s.Unverified, s.UncomparedBytes = []string{"pve3"}, 40<<30
	s.Findings = []replica.VerifyFinding{{Path: "a.raw", Nodes: s.Unverified, What: replica.FoundDiffers, Time: s.Began.AddDate(0, 0, -7), Earlier: true}}
	socket := clitest.StandIn(t, func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode([]replica.VolumeStatus{{Name: "vm", Primary: "n1", Verify: s}})
	})
	for flag, wanted := range map[string][]string{
		"--json=false": {"Not compared among all replicas: 40 GiB of 100 GiB.", "found 2026-11-17 03:00:00, and not compared again yet"},
		"--json":       {`"uncompared_bytes": 42949672960`, `"earlier": true`},
	} {
		out, err := clitest.Run(t, "verify", "vm", "--status", flag, "--socket", socket)
		for _, want := range wanted {
			if !errors.Is(err, base.ExitStatus(2)) || !strings.Contains(out, want) {
				t.Errorf("%s: %v; want %q in %s", flag, err, want, out)
			}
		}
	}
}

// Goal: the command does not wait for ever if the primary has forgotten the request, and does not show
// the previous verification as its result.
func TestVerify_RequestLost(t *testing.T) {
	need.LongRun(t) // waits for half a minute
	t.Parallel()
	socket := clitest.StandIn(t, func(w http.ResponseWriter, r *http.Request) {
		var answer any = struct{}{}
		if r.Method == http.MethodGet {
			answer = []replica.VolumeStatus{{Name: "vm", Primary: "n1", Verify: fixedVerify(replica.VerifyDone)}}
		}
		_ = json.NewEncoder(w).Encode(answer)
	})
	if out, err := clitest.Run(t, "verify", "vm", "--socket", socket); err == nil || !strings.Contains(err.Error(), "has not started") {
		t.Errorf("%v: %s", err, out)
	}
}

// Goal: the command follows a verification that is running to its end. It does not exit with 0 if
// somebody stops that one.
func TestVerify_Follows(t *testing.T) {
	for end, wantErr := range map[replica.VerifyState]error{replica.VerifyDone: nil, replica.VerifyStopped: base.ExitStatus(2)} {
		var requested atomic.Bool
		socket := clitest.StandIn(t, func(w http.ResponseWriter, r *http.Request) {
			s := fixedVerify(replica.VerifyRunning)
			if requested.Load() {
				s = fixedVerify(end)
			}
			s.Findings = nil
			var answer any = []replica.VolumeStatus{{Name: "vm", Primary: "n1", Verify: s}}
			if r.Method != http.MethodGet {
				answer = struct{}{}
				requested.Store(true)
			}
			_ = json.NewEncoder(w).Encode(answer)
		})
		if out, err := clitest.Run(t, "verify", "vm", "--socket", socket); !errors.Is(err, wantErr) || !strings.Contains(out, "verification "+string(end)) {
			t.Errorf("%s: %v: %s", end, err, out)
		}
	}
}
