package takeover

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"trinas/agent/control"
	"trinas/agent/internal/guestformat"
	"trinas/agent/pve"
)

// CheckConfig returns why root must not write the configuration that the agent has returned. Proxmox
// runs parts of it as root, and the agent is not root. allowed are the lines that the admin has confirmed.
func CheckConfig(dir pve.Dir, req control.RestoreRequest, restored control.Restored, allowed []string) error {
	if restored.Config == nil || !dir.Present() {
		return nil
	}
	configs, err := dir.GuestConfigs(restored.Config.VMID)
	if err != nil {
		return err
	}
	return checkConfig(req, *restored.Config, configs[restored.Config.VMID], allowed)
}

func checkConfig(req control.RestoreRequest, c, present pve.GuestConfig, allowed []string) error {
	guest := cmp.Or(req.As, req.Guest)
	if strconv.Itoa(c.VMID) != guest || c.VMID <= 0 || c.Kind != "vm" && c.Kind != "ct" {
		return fmt.Errorf("the agent has returned the configuration of %.10q %d for guest %.20q: report this as a bug", c.Kind, c.VMID, guest)
	}
	var flags []string
	for _, line := range guestformat.HostAccess(c, present) {
		switch {
		case !guestformat.IsText(line):
			return fmt.Errorf("the saved configuration of guest %s has a line with control characters, %.100q: restore another point", guest, line)
		case slices.Contains(allowed, line), line == guestformat.Privileged && req.Privileged:
		case line == guestformat.Privileged:
			flags = append(flags, "--privileged")
		default:
			flags = append(flags, "--allow '"+strings.ReplaceAll(line, "'", `'\''`)+"'")
		}
	}
	if len(flags) > 0 {
		return fmt.Errorf("the saved configuration of guest %s can give access to the host; if you have set these entries, confirm them by adding %s",
			guest, strings.Join(slices.Compact(flags), " "))
	}
	return nil
}
