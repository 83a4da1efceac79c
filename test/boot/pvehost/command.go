package main

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"trinas/agent/pve"
)

const stopTimeout = 3 * time.Minute

// command runs a command line of Proxmox.
func (h host) command(line string) error {
	var match []string
	is := func(pattern string) bool {
		match = regexp.MustCompile("^" + pattern + "$").FindStringSubmatch(strings.Replace(line, " --nooutput", "", 1))
		return match != nil
	}
	switch {
	case is(`members`):
		return h.writeMembers()
	case is(`crm-round`):
		return h.manageAlone()
	case is(`pvecm expected 1`):
		return os.WriteFile(oneVoteFile, nil, 0o644)
	case is(`pvesh set /cluster/options --ha (shutdown_policy=\w+)`):
		h.event("%s", match[1])
		return h.replace(pveMount+"datacenter.cfg", "ha: "+match[1]+"\n")
	case is(`pvesh create /nodes/(\w+)/status --command shutdown`):
		if !host(match[1]).online() {
			return fmt.Errorf("no route to host %s", match[1])
		}
		return os.WriteFile(sharedDir+"shutdown/"+match[1], nil, 0o644)
	case is(`(?:pvenode |pvesh create /nodes/localhost/)startall(?: --vms ([\d,]+))?`):
		h.startAll(match[1])
	case is(`pvesh create /nodes/localhost/stopall`):
		h.stopAll(h.guestsWithoutHA(), stopTimeout)
	default:
		h.event("FAILED: no stand-in for %s", line)
		return fmt.Errorf("unknown command: %s", line)
	}
	return nil
}

// startAll waits for a quorum, and tries each guest once. only has IDs with commas between them, or is "".
func (h host) startAll(only string) {
	for !quorate() {
		time.Sleep(time.Second)
	}
	for _, g := range h.guestsWithoutHA() {
		if g.config().Value("onboot") == "1" && (only == "" || slices.Contains(strings.Split(only, ","), fmt.Sprint(g))) {
			warn(h.start(g))
		}
	}
}

// guestsWithoutHA includes the guests of HA while that ignores them.
func (h host) guestsWithoutHA() (guests []guest) {
	all, err := pve.Dir(pveDir).GuestConfigs(0)
	warn(err)
	s := readStatus()
	for _, id := range slices.Sorted(maps.Keys(all)) {
		if g := guest(id); all[id].Node == string(h) && (s.Services[g.sid()] == nil || s.Disarm != nil && s.Disarm.Mode == "ignore") {
			guests = append(guests, g)
		}
	}
	return guests
}
