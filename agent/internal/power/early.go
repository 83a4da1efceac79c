package power

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"trinas/agent/internal/problem"
	"trinas/agent/internal/program"
)

// This file has Proxmox start the guests that need no volume, while pve-guests.service is held back.

// guestsUnit is the state of pve-guests.service.
type guestsUnit struct {
	begun  bool     // it is too late to hold it back, as at an upgrade
	queued bool     // it has a job
	after  []string // the units that it follows, quoted as systemd reads them
}

// readGuestsUnit returns the zero value if systemd does not answer. All guests then wait.
func (b Boot) readGuestsUnit(ctx context.Context) (u guestsUnit) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	out, err := b.Run(ctx, "systemctl", "show", "--property=ActiveState,Job,After", "pve-guests.service")
	if err != nil {
		return u
	}
	for line := range strings.Lines(string(out)) {
		switch key, value, _ := strings.Cut(strings.TrimSpace(line), "="); key {
		case "ActiveState":
			u.begun = value != "inactive"
		case "Job":
			u.queued = value != ""
		case "After":
			u.after = strings.Fields(value)
		}
	}
	return u
}

// startEarly queues the start of the guests that need not wait, and says why the others do.
func (b Boot) startEarly(ctx context.Context, unit guestsUnit, guests BootGuests) {
	if len(guests.ordered) > 0 {
		b.Say("guests on other storage wait too, because of their startup order: " + problem.NameGuests(guests.ordered))
	}
	if len(guests.ofHA) > 0 {
		b.Say("guests on other storage wait too, because HA manages them: " + problem.NameGuests(guests.ofHA))
	}
	if len(guests.early) == 0 || !unit.queued {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	ids := strings.Join(guests.early, ",")
	if _, err := b.Run(ctx, "systemd-run", earlyUnit(unit.after, ids)...); err != nil {
		b.Say(fmt.Sprintf("guests on other storage wait too, because systemd-run failed (%v); run pvenode startall --vms %s", program.Reason(err), ids))
		return
	}
	b.Say("guests that need no volume start as soon as Proxmox has a quorum: " + problem.NameGuests(guests.early))
}

// earlyUnit returns systemd-run's arguments for a counterpart of pve-guests.service that starts only some guests. It is
// transient, so that it follows the same units, including the admin's own, and so that no upgrade restarts it.
func earlyUnit(after []string, ids string) []string {
	const pvesh = "/usr/bin/pvesh --nooutput create /nodes/localhost/"
	waiting := []string{"trinas-startup.service", "trinas-ha-armed.service", "pve-ha-lrm.service"}
	after = slices.DeleteFunc(slices.Clone(after), func(u string) bool { return slices.Contains(waiting, u) })
	args := []string{"--no-block", "--unit=trinas-early-guests.service", "--description=Guests that need no volume of trinas"}
	for _, property := range []string{
		"After=dbus.service " + strings.Join(after, " "),
		// The remaining guests follow the last startup delay of these.
		"Before=pve-guests.service", "Type=oneshot", "RemainAfterExit=yes",
		"RefuseManualStop=yes", "IgnoreOnIsolate=yes", "TimeoutStopSec=infinity",
		"KillMode=process", // hook scripts may leave processes that their guests need
		"ExecStartPre=-/usr/share/pve-manager/helpers/pve-startall-delay",
		"ExecStartPost=-" + pvesh + "startall --vms " + ids, // the main command cannot have the "-"
		// pve-guests.service stops no guest unless it has started. ExecStop= would be skipped during startall.
		`ExecStopPost=/bin/sh -c "if systemctl is-system-running | grep -qx stopping; then ` + pvesh + `stopall; fi"`,
	} {
		args = append(args, "--property="+property)
	}
	return append(args, "/bin/true")
}
