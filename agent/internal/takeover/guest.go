package takeover

import (
	"context"
	"errors"
	"fmt"

	"trinas/agent/control"
	"trinas/agent/ha"
	"trinas/agent/pve"
	"trinas/replica"
)

// RestoreGuest has the agent restore the disks, and writes the configuration. Meanwhile the guest is
// locked in Proxmox, so that nobody starts it or takes its number. allowed is as for CheckConfig.
func RestoreGuest(ctx context.Context, client Client, dir pve.Dir, req control.RestoreRequest, plan control.Restored, allowed []string) (control.Restored, error) {
	if plan.Config == nil || !dir.Present() {
		done, err := client.Restore(ctx, req)
		if done.Config != nil {
			done.Notes = append(done.Notes, "Proxmox is not running here, so the guest's configuration is not restored.")
		} else if dir.Present() && req.Disk == "" {
			done.Notes = append(done.Notes, "No configuration was saved with these disks. qm disk rescan adds them to an existing guest.")
		}
		return done, err
	}
	if err := CheckConfig(dir, req, plan, allowed); err != nil {
		return plan, err
	}
	before, locked, err := lockGuest(ctx, client, dir, *plan.Config)
	if err != nil {
		return plan, fmt.Errorf("restore guest %s: %w", req.Guest, err)
	}
	req.Idle = req.Idle && isStopped(ctx, client, dir, req.Guest) // it may have started before the lock
	// An interrupt would leave it unknown what the agent has done.
	done, err := client.Restore(context.WithoutCancel(ctx), req)
	switch {
	case isUnchanged(err):
		return done, errors.Join(err, dir.WriteGuest(before))
	case err == nil && done.Config != nil:
		done.Config.Node = locked.Node
		if err = checkConfig(req, *done.Config, before, allowed); err == nil {
			err = dir.WriteGuest(*done.Config)
		}
	}
	if err != nil {
		return done, fmt.Errorf("%w; guest %s stays locked: unlock it in Proxmox, and repeat the restore with --at %s", err, plan.Guest, plan.From)
	}
	return done, nil
}

// isUnchanged reports whether a restore has failed before it changed a disk.
func isUnchanged(err error) bool {
	refusal, answered := errors.AsType[*control.Error](err)
	return answered && !errors.Is(refusal, control.ErrPartlyRestored)
}

// lockGuest locks the guest that restored is to replace, or reserves its number on this node. The
// configuration before has no Text in that case.
func lockGuest(ctx context.Context, client Client, dir pve.Dir, restored pve.GuestConfig) (before, locked pve.GuestConfig, err error) {
	configs, err := dir.GuestConfigs(restored.VMID)
	if err != nil {
		return before, locked, err
	}
	before, exists := configs[restored.VMID]
	if before.Value("vmstate") != "" { // the restored configuration would leave that file behind
		return before, locked, fmt.Errorf("guest %d is hibernated: discard its saved memory with qm set %[1]d --delete vmstate, or start it and shut it down", restored.VMID)
	}
	if lock := before.Value("lock"); lock != "" {
		return before, locked, fmt.Errorf("guest %d is locked in Proxmox (%s): wait for that task, or run qm unlock or pct unlock", restored.VMID, lock)
	}
	if locked = before.With("lock", "rollback"); !exists {
		st, err := client.Status(ctx)
		if err == nil && st.Status == nil {
			err = replica.ErrNoIdentity
		}
		if err != nil {
			return before, locked, err
		}
		before = pve.GuestConfig{VMID: restored.VMID, Kind: restored.Kind, Node: ha.LocalNode(dir, st.Node.Name)}
		if locked = before.With("lock", "create"); before.Node == "" {
			return before, locked, fmt.Errorf("this node, %s, is not one of Proxmox's nodes: run the command on one of those", st.Node.Name)
		}
	}
	return before, locked, dir.WriteGuest(locked)
}
