package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"trinas/test/internal/wait"
)

const (
	round = 10 * time.Second
	// fenceRounds is how long a host is offline before it is fenced. The real HA waits for 6 to 12 rounds.
	fenceRounds = 2
	// staleLock keeps all CRMs waiting, as the lock of a dead master does for two minutes. The test decides for how long.
	staleLock  = sharedDir + "stale-lock"
	masterLock = pveDir + "priv/lock/ha_manager_lock"
)

// status is ha/manager_status.
type status struct {
	Master   host                `json:"master_node"`
	Nodes    map[host]string     `json:"node_status"`
	Services map[string]*service `json:"service_status"`
	Disarm   *disarming          `json:"disarm,omitempty"`
	Requests map[host]request    `json:"node_request,omitempty"`
	Time     int64               `json:"timestamp"`
}

type request struct {
	Maintenance int `json:"maintenance,omitempty"`
}

type service struct {
	Node   host   `json:"node"`
	State  string `json:"state"` // started, stopped, freeze, migrate or fence
	Target host   `json:"target,omitempty"`

	Running int `json:"running,omitempty"` // passed on from the test's first status
}

type disarming struct {
	Mode  string `json:"mode"`
	State string `json:"state"`
}

func readStatus() status { return readJSON[status](pveDir + "ha/manager_status") }

func (h host) crm(ctx context.Context) error {
	for wait.Sleep(ctx, time.Second) == nil {
		if !quorate() || exists(staleLock) {
			continue
		}
		master, err := lock(sharedDir + "manager")
		if err != nil {
			continue
		}
		warn(os.MkdirAll(masterLock, 0o700))
		// A signal does not shorten a round.
		for offlineRounds := map[host]int{}; ctx.Err() == nil && quorate(); time.Sleep(round) {
			warn(h.manage(offlineRounds))
		}
		crmWatchdog.close()
		if quorate() {
			warn(os.Remove(masterLock))
		} else {
			h.event("the master keeps its lock")
		}
		warn(master.Close())
	}
	return nil
}

// manage is one round of the master.
func (h host) manage(offlineRounds map[host]int) error {
	s := readStatus()
	s.Master, s.Nodes = h, map[host]string{}
	var target host
	allDisarmed := true
	for _, n := range hosts() {
		switch mode := n.lrmMode(); {
		case !n.online():
			s.Nodes[n] = "unknown"
			offlineRounds[n]++
		case mode == "maintenance" || s.Requests[n].Maintenance != 0:
			s.Nodes[n], offlineRounds[n] = "maintenance", 0
		default:
			s.Nodes[n], offlineRounds[n], target = "online", 0, n
			allDisarmed = allDisarmed && mode == "disarm"
		}
	}
	err := h.takeCommands(&s, pveDir, func(line string) { h.event("CRM got %s", line) })
	for sid, v := range s.Services {
		if v.State == "migrate" || v.State == "fence" {
			allDisarmed = false // these end first
		} else if s.Disarm != nil {
			if s.Disarm.Mode == "freeze" {
				v.State = "freeze"
			}
			continue
		}
		err = errors.Join(err, v.advance(guestOf(sid), target, offlineRounds[v.Node] >= fenceRounds))
	}
	if s.Disarm != nil && (allDisarmed || s.Disarm.State == "disarmed") {
		s.Disarm.State = "disarmed"
		crmWatchdog.close()
	} else {
		crmWatchdog.update()
	}
	return errors.Join(err, h.writeStatus(s))
}

func (h host) writeStatus(s status) error {
	s.Time = time.Now().Unix()
	return h.replaceJSON(pveMount+"ha/manager_status", s)
}

// manageAlone is one round on a machine that has an /etc/pve of its own. It moves no guest.
func (h host) manageAlone() error {
	s := readJSON[status](pveMount + "ha/manager_status")
	if err := h.takeCommands(&s, pveMount, func(string) {}); err != nil {
		return err
	}
	for n := range s.Nodes {
		if s.Nodes[n] = "online"; s.Requests[n].Maintenance != 0 {
			s.Nodes[n] = "maintenance"
		}
	}
	return h.writeStatus(s)
}

// takeCommands empties the queue but keeps its file, under the lock that ha-manager takes below lockRoot.
func (h host) takeCommands(s *status, lockRoot string, note func(line string)) (err error) {
	queue, queueLock := pveMount+"ha/crm_commands", lockRoot+"priv/lock/domain-ha"
	for try := 0; os.Mkdir(queueLock, 0o700) != nil; try++ {
		if try == 10 {
			return errors.New("the queue of commands stays locked")
		}
		time.Sleep(time.Second)
	}
	defer os.Remove(queueLock)
	for line := range strings.Lines(read(queue)) {
		line = strings.TrimSpace(line)
		note(line)
		err = errors.Join(err, s.obey(line))
	}
	return errors.Join(err, h.replace(queue, ""))
}

func (s *status) obey(command string) error {
	switch verb, argument, _ := strings.Cut(command, " "); verb {
	case "disarm-ha":
		if s.Disarm == nil {
			s.Disarm = &disarming{argument, "disarming"}
		}
	case "arm-ha":
		s.Disarm = nil
	case "enable-node-maintenance":
		if s.Requests == nil {
			s.Requests = map[host]request{}
		}
		if s.Nodes[host(argument)] == "online" {
			s.Requests[host(argument)] = request{Maintenance: 1}
		}
	case "disable-node-maintenance":
		delete(s.Requests, host(argument))
	default:
		return fmt.Errorf("unknown command for the CRM: %s", command)
	}
	return nil
}

// advance takes a service to its next state. target is a host that can take it, or "".
func (v *service) advance(g guest, target host, hostIsDead bool) error {
	switch mode := v.Node.lrmMode(); {
	case v.State == "stopped":
	case v.State == "freeze": // without a time limit
		if mode == "active" {
			v.State = "started"
		}
	case v.State == "fence":
		if target != "" {
			*v = service{Node: target, State: "started"}
			return g.move(target)
		}
	case hostIsDead:
		v.State = "fence"
	case v.State == "migrate":
		if g.config().Node == string(v.Target) {
			*v = service{Node: v.Target, State: "started"}
		}
	case mode == "restart":
		v.State = "freeze"
	case mode == "maintenance" && target != "":
		v.State, v.Target = "migrate", target
	}
	return nil
}
