package disarm

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"trinas/agent/internal/timing"
	"trinas/agent/pve"
)

const restoreEvery = 5 * time.Second

// Restore undoes the changes of each shutdown once that is over, until ctx ends. uptime is that of this host.
func (h Host) Restore(ctx context.Context, uptime func() time.Duration) {
	var said string
	for wasUndone := false; ; {
		undone, err := h.restore(ctx, time.Now().Add(-uptime()), wasUndone)
		if wasUndone = undone; err == nil || errors.Is(err, errNoQuorum) { // every boot begins without one
			said = ""
		} else if err.Error() != said {
			said = err.Error()
			h.Say("the changes of trinas shutdown to HA cannot be undone yet: " + said)
		}
		if timing.Sleep(ctx, restoreEvery) != nil {
			return
		}
	}
}

// StillDisarmed reports whether HA ignores its guests because of a shutdown, and whether this host has a quorum.
func (h Host) StillDisarmed() (disarmed, quorate bool) {
	records, _ := h.Dir.Shutdowns() // Restore reports these errors
	status, _ := h.Dir.ManagerStatus()
	for _, r := range records {
		disarmed = disarmed || r.Disarmed && status.Disarmed() == ourMode
	}
	_, err := h.quorum()
	return disarmed, err == nil
}

// restore takes one step, and reports whether HA is as it was. The records are removed the second time, because a
// command is briefly neither in the CRM's queue nor in its state.
func (h Host) restore(ctx context.Context, booted time.Time, wasUndone bool) (undone bool, err error) {
	records, err := h.Dir.Shutdowns()
	if len(records) == 0 || err != nil {
		return false, err
	}
	if over, err := h.isOver(records, booted); !over || err != nil {
		return false, err
	}
	var changes pve.Shutdown
	for _, r := range records {
		changes = withChanges(changes, r)
	}
	now, err := h.settings()
	switch {
	case err != nil:
		return false, err
	case changes.Disarmed && now.mode != changes.DisarmBefore && (now.mode == ourMode || now.mode == ""):
		return false, h.setMode(ctx, now.mode, changes.DisarmBefore)
	case changes.PolicyBefore != "" && now.policy == ourPolicy:
		return false, h.setPolicy(ctx, changes.PolicyBefore)
	case changes.Disarmed && now.mode != now.status.Disarmed():
		return false, nil // the CRM needs up to two minutes for its lock
	case !wasUndone:
		return true, nil
	}
	for host := range records {
		err = errors.Join(err, h.Dir.SetShutdown(host, pve.Shutdown{}))
	}
	h.Say("HA has its settings from before trinas shutdown")
	return false, err
}

// isOver reports whether all hosts are off or have booted again. An offline host may only be cut off, and still
// run guests without a watchdog. So it counts as off only at its deadline, or once this host has booted too.
func (h Host) isOver(records map[string]pve.Shutdown, booted time.Time) (bool, error) {
	q, err := h.quorum()
	if err != nil {
		return false, err
	}
	if own := records[h.Name]; !own.Due.IsZero() && booted.After(own.Began) {
		own.Due = time.Time{}
		return false, h.Dir.SetShutdown(h.Name, own)
	}
	for host, r := range records {
		online := slices.ContainsFunc(q.Online, func(name string) bool { return strings.EqualFold(name, host) })
		if time.Now().Before(r.Due) && (online || !booted.After(r.Began)) {
			return false, nil
		}
	}
	return true, nil
}
