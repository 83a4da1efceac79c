package ha

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"trinas/agent/pve"
	"trinas/replica"
)

// What the configuration says by default.
const (
	evacuateAfter = 30 * time.Second
	returnAfter   = 10 * time.Minute
)

// crmEvery is how often HA's manager looks.
const crmEvery = 10 * time.Second

// crm stands in for HA's manager, as far as this node's maintenance goes: what it writes, and what it makes of commands
// (pve-ha-manager 5: PVE::HA::Manager, update_crm_commands; PVE::HA::NodeStatus, update).
type crm struct {
	Nodes    map[string]string         `json:"node_status"`
	Requests map[string]map[string]int `json:"node_request"`
	Disarm   map[string]string         `json:"disarm,omitempty"`
}

func (c *crm) round(commands string) {
	asked := c.Requests["pve1"]["maintenance"] == 1
	if asked && c.Nodes["pve1"] == "online" {
		c.Nodes["pve1"] = "maintenance"
	} else if !asked && c.Nodes["pve1"] == "maintenance" {
		c.Nodes["pve1"] = "online"
	}
	for command := range strings.Lines(commands) {
		switch {
		case command == "disable-node-maintenance pve1\n":
			delete(c.Requests["pve1"], "maintenance")
		case command == "enable-node-maintenance pve1\n" && c.Disarm == nil && c.Nodes["pve1"] == "online":
			c.Requests["pve1"] = map[string]int{"maintenance": 1}
		}
	}
}

// command is a stand-in for ha-manager: it queues the command for the manager, notes its words, a line a call, and fails while a
// file "broken" is beside it.
func command(t *testing.T, tree pve.Dir) (path string, calls func() string) {
	t.Helper()
	dir := t.TempDir()
	path = filepath.Join(dir, "ha-manager")
	script := "#!/bin/sh\necho \"$@\" >>" + dir + "/calls\n[ ! -e " + dir + "/broken ] || { echo no quorum; exit 2; }\n" +
		"echo \"$3-$2 $4\" >>" + string(tree) + "/ha/crm_commands\n"
	if err := os.WriteFile(path, []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	return path, func() string {
		b, _ := os.ReadFile(filepath.Join(dir, "calls")) // none yet: no calls
		return string(b)
	}
}

// rig is an Evacuator with its surroundings; time is told to it.
type rig struct {
	*Evacuator
	t       *testing.T
	now     time.Time
	summary replica.Summary
	crm     *crm // nil: HA is not used
	calls   func() string
	log     bytes.Buffer
}

func newRig(t *testing.T) *rig {
	r := &rig{t: t, now: time.Unix(1800000000, 0), summary: replica.Summary{Connected: 3, Nodes: 3},
		crm: &crm{Nodes: map[string]string{"pve1": "online", "pve2": "online"}, Requests: map[string]map[string]int{}}}
	dir := tree(t)
	path, calls := command(t, dir)
	r.calls = calls
	r.Evacuator = &Evacuator{Node: "pve1", Dir: dir, Look: func() replica.Summary { return r.summary },
		After: evacuateAfter, Return: returnAfter, Command: path, Log: slog.New(slog.NewTextHandler(&r.log, nil))}
	r.manage()
	return r
}

// manage is a round of HA's manager.
func (r *rig) manage() {
	r.t.Helper()
	text := ""
	if r.crm != nil {
		queue, _ := os.ReadFile(filepath.Join(string(r.Dir), "ha/crm_commands")) // none yet: nothing to do
		change(r.t, r.Dir, "ha/crm_commands", "")
		r.crm.round(string(queue))
		raw, err := json.Marshal(r.crm)
		if err != nil {
			r.t.Fatal(err)
		}
		text = string(raw)
	}
	change(r.t, r.Dir, "ha/manager_status", text)
}

// pass lets time pass, with a look every evacuateEvery and a round of HA's manager every crmEvery, and returns the calls of
// all times.
func (r *rig) pass(d time.Duration) string {
	for end := r.now.Add(d); r.now.Before(end); r.now = r.now.Add(evacuateEvery) {
		if r.now.Unix()%int64(crmEvery/time.Second) == 0 {
			r.manage()
		}
		r.complain(r.t.Context(), r.step(r.t.Context(), r.now))
	}
	return r.calls()
}

// admin queues a command of an admin's.
func (r *rig) admin(command string) {
	r.t.Helper()
	change(r.t, r.Dir, "ha/crm_commands", command+"-node-maintenance pve1\n")
}

const (
	enabled  = "crm-command node-maintenance enable pve1\n"
	disabled = "crm-command node-maintenance disable pve1\n"
)

// Goal: the node is evacuated once it was degraded for a while, and comes back once it was well for a
// longer while, not sooner, and also when the agent was started again meanwhile.
func TestEvacuator(t *testing.T) {
	r := newRig(t)
	if got := r.pass(time.Hour); got != "" {
		t.Fatalf("well: %s", got)
	}
	r.summary.LogSlow = true
	if got := r.pass(evacuateAfter - evacuateEvery); got != "" {
		t.Errorf("slow for a moment: %s", got)
	}
	r.summary.LogSlow = false
	r.pass(evacuateEvery)
	r.summary.Failed = []string{"vms"}
	if got := r.pass(evacuateAfter); got != "" {
		t.Errorf("failed, but not for long: %s", got)
	}
	if got := r.pass(2 * evacuateEvery); got != enabled {
		t.Errorf("degraded: %q", got)
	}
	if !strings.Contains(r.log.String(), "event=ha-evacuated") || !strings.Contains(r.log.String(), "out of service: vms") {
		t.Errorf("log: %s", r.log.String())
	}
	if got := r.pass(time.Hour); got != enabled || r.crm.Nodes["pve1"] != "maintenance" {
		t.Errorf("in maintenance: %q, %+v", got, r.crm)
	}
	again := *r.Evacuator
	again.bad, again.well, again.tried = time.Time{}, time.Time{}, time.Time{}
	r.Evacuator = &again
	r.summary.Failed, r.summary.Resyncs = nil, []replica.Resync{{Volume: "vms"}}
	if got := r.pass(time.Hour); got != enabled {
		t.Errorf("being brought up to date: %q", got)
	}
	r.summary.Resyncs = nil
	if got := r.pass(returnAfter); got != enabled {
		t.Errorf("well, but not for long: %q", got)
	}
	if got := r.pass(time.Hour); got != enabled+disabled || r.crm.Nodes["pve1"] != "online" {
		t.Errorf("well: %q, %+v", got, r.crm)
	}
	if strings.Count(r.log.String(), "event=") != 2 {
		t.Errorf("log: %s", r.log.String())
	}
}

// Goal: a mode that an admin has begun, or is about to, is the admin's; where HA is not used or disarmed, or this node is cut
// off, nothing is done.
func TestEvacuator_LeavesAlone(t *testing.T) {
	for name, change := range map[string]func(r *rig){
		"an admin's":     func(r *rig) { r.admin("enable"); r.pass(time.Minute) },
		"cut off":        func(r *rig) { r.summary.Connected, r.summary.Minority = 1, true },
		"HA is not used": func(r *rig) { r.crm = nil; r.manage() },
		"disarmed":       func(r *rig) { r.crm.Disarm = map[string]string{"mode": "freeze", "state": "disarmed"}; r.manage() },
		"an admin's that waits": func(r *rig) {
			r.summary.LogSlow = true
			r.pass(evacuateAfter)
			r.admin("enable")
			_ = r.step(t.Context(), r.now)
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			change(r)
			r.summary.LogSlow = true
			r.pass(time.Hour)
			r.summary.LogSlow = false
			if got := r.pass(time.Hour); got != "" {
				t.Errorf("HA was told %s", got)
			}
			if told := strings.Contains(r.log.String(), "arm-ha"); told != (name == "disarmed") || strings.Count(r.log.String(), "event=") > 1 {
				t.Errorf("log: %s", r.log.String())
			}
		})
	}
}

// Goal: a note belongs to the one mode that trinas began. When somebody ends that, or asks for it again, no later mode is
// ended, be this node's agent down meanwhile: another node's looks after the note. Method: after the evacuation an admin acts,
// the node gets well, and is in the admin's mode for ever.
func TestEvacuator_TakenOver(t *testing.T) {
	anew := func(r *rig) {
		r.admin("disable")
		r.pass(crmEvery)
		r.admin("enable")
		r.pass(time.Minute)
	}
	for name, act := range map[string]func(r *rig){
		"ended and begun anew": anew,
		"asked for again":      func(r *rig) { r.pass(crmEvery / 2); r.admin("enable"); r.pass(time.Minute) },
		"while the agent was down": func(r *rig) {
			own := *r.Evacuator
			r.Node, r.Look = "pve2", func() replica.Summary { return replica.Summary{Connected: 3, Nodes: 3} }
			anew(r)
			own.tried = time.Time{}
			r.Evacuator = &own
		},
		"its note removed": func(r *rig) {
			if err := os.Remove(filepath.Join(string(r.Dir), "priv/trinas/pve1.evacuated")); err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.summary.LogSlow = true
			if got := r.pass(evacuateAfter + time.Minute); got != enabled {
				t.Fatalf("degraded: %q", got)
			}
			r.summary.LogSlow = false
			act(r)
			if got := r.pass(time.Hour); got != enabled || r.crm.Nodes["pve1"] != "maintenance" {
				t.Errorf("the admin's mode: %q, %+v", got, r.crm)
			}
			if left := strings.Count(r.log.String(), "event=ha-left"); left != 1 && name != "its note removed" {
				t.Errorf("log: %s", r.log.String())
			}
		})
	}
}

// Goal: a command that came to nothing is forgotten, so that a mode which an admin begins later is not taken for trinas's.
func TestEvacuator_Forgets(t *testing.T) {
	r := newRig(t)
	broken := filepath.Join(filepath.Dir(r.Command), "broken")
	if err := os.WriteFile(broken, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	r.summary.LogSlow = true
	before := r.pass(evacuateAfter + evacuateEvery)
	r.admin("enable")
	r.pass(time.Minute)
	r.summary.LogSlow = false
	if got := r.pass(time.Hour); got != before || got == "" || r.crm.Nodes["pve1"] != "maintenance" {
		t.Errorf("%q, then %q, %+v", before, got, r.crm)
	}
}

// Goal: a command that fails is tried again, seldom, told once, and has not evacuated.
func TestEvacuator_CommandFails(t *testing.T) {
	r := newRig(t)
	broken := filepath.Join(filepath.Dir(r.Command), "broken")
	if err := os.WriteFile(broken, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	r.summary.LogSlow = true
	if n := strings.Count(r.pass(10*time.Minute), enabled); n < 9 || n > 10 {
		t.Errorf("tried %d times in ten minutes", n)
	}
	if log := r.log.String(); strings.Contains(log, "ha-evacuated") || !strings.Contains(log, "no quorum") {
		t.Errorf("log: %s", log)
	}
	if err := os.Remove(broken); err != nil {
		t.Fatal(err)
	}
	before := strings.Count(r.calls(), enabled)
	r.pass(2 * evacuateAgain)
	if n := strings.Count(r.calls(), enabled) - before; n == 0 {
		t.Error("not tried again")
	}
	if !strings.Contains(r.log.String(), "ha-evacuated") {
		t.Errorf("log: %s", r.log.String())
	}
}

func TestEvacuator_NowhereToGo(t *testing.T) {
	r, st := newRig(t), cluster()
	r.Status, r.summary.LogSlow, st.Nodes[1].Connected = func() replica.Status { return st }, true, false
	if calls := r.pass(2 * time.Minute); calls != "" || strings.Count(r.log.String(), "pve1 keeps its guests") != 1 {
		t.Errorf("the only other agent is down, and HA is told %q; the log has %s", calls, r.log.String())
	}
	st.Nodes[1].Connected = true
	if calls := r.pass(time.Minute); !strings.Contains(calls, "enable pve1") {
		t.Errorf("that agent is back, and HA is told %q", calls)
	}
}
