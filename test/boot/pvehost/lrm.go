package main

import (
	"context"
	"os/exec"
	"strings"
	"time"

	"trinas/agent/pve"
	"trinas/test/internal/wait"
)

const haStopTimeout = time.Minute

type lrmStatus struct {
	Mode string `json:"mode"` // active, disarm, shutdown, restart or maintenance
}

func (h host) lrmFile() string { return "nodes/" + string(h) + "/lrm_status" }
func (h host) lrmMode() string { return readJSON[lrmStatus](pveDir + h.lrmFile()).Mode }

// lrm has the host's lock while its watchdog is open and the host has a quorum.
func (h host) lrm(ctx context.Context) error {
	ending, stopsGuests := "", false
	for {
		began, s, mode := time.Now(), readStatus(), "active"
		if ending == "" && ctx.Err() != nil {
			ending, stopsGuests = endingMode()
		}
		if ending != "" {
			mode = ending
		} else if s.Disarm != nil {
			mode = "disarm"
		}
		if quorate() {
			warn(h.replaceJSON(pveMount+h.lrmFile(), lrmStatus{mode}))
		}
		h.lrmRound(s, mode, stopsGuests)
		switch {
		case lrmWatchdog.isOpen():
			time.Sleep(round - time.Since(began))
		case ending != "":
			return nil
		default:
			_ = wait.Sleep(ctx, round/2)
		}
	}
}

// endingMode applies the shutdown policy.
func endingMode() (mode string, stopsGuests bool) {
	jobs, err := exec.Command("systemctl", "--full", "list-jobs").Output()
	warn(err)
	policy, err := pve.Dir(pveDir).ShutdownPolicy()
	warn(err)
	switch {
	case !strings.Contains(string(jobs), "shutdown.target"):
		return "restart", false
	case policy == "migrate":
		return "maintenance", false
	case policy == "freeze", policy != "failover" && strings.Contains(string(jobs), "reboot.target"):
		return "restart", true
	}
	return "shutdown", true
}

// lrmRound closes the watchdog once the LRM may end. As in the real one, only the mode "disarm" keeps it from
// taking its lock, and the request to end replaces that mode.
func (h host) lrmRound(s status, mode string, stopsGuests bool) {
	var own []guest
	active := 0
	for sid, v := range s.Services {
		if v.Node == h {
			own = append(own, guestOf(sid))
		}
		if (v.Node == h || v.Target == h) && v.State != "freeze" && v.State != "stopped" {
			active++
		}
	}
	if active == 0 && mode != "active" || mode == "disarm" && quorate() {
		lrmWatchdog.close()
		return
	}
	if !quorate() || active == 0 && !lrmWatchdog.isOpen() {
		return
	}
	if mode == "maintenance" && !lrmWatchdog.isOpen() {
		return // an idle LRM ends before it enters maintenance
	}
	lrmWatchdog.update()
	if stopsGuests {
		h.stopForHA(own)
	}
	if mode == "shutdown" && quorate() {
		lrmWatchdog.close()
	}
	if mode != "active" && mode != "maintenance" {
		return
	}
	for _, g := range own {
		switch v := s.Services[g.sid()]; v.State {
		case "started":
			warn(h.start(g))
		case "migrate":
			h.stopForHA([]guest{g})
			warn(g.move(v.Target))
		}
	}
}

// stopForHA updates the watchdog meanwhile, as long as there is a quorum.
func (h host) stopForHA(guests []guest) {
	stopping, done := context.WithCancel(context.Background())
	go func() {
		defer done()
		h.stopAll(guests, haStopTimeout)
	}()
	for wait.Sleep(stopping, round) == nil {
		if quorate() {
			lrmWatchdog.update()
		}
	}
}
