package points

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"trinas/agent/control"
	"trinas/agent/image"
	"trinas/agent/internal/guestformat"
	"trinas/agent/internal/timing"
	"trinas/agent/pve"
	"trinas/replica/text"
)

// This file removes the copies of tests.

const (
	// removeWait bounds the removal of a copy, which continues after an interrupt.
	removeWait = 5 * time.Minute
	// removeTries outlast a start whose command was killed. Proxmox's stop and destroy each wait 10 s
	// for the guest's lock.
	removeTries = 6
	retryAfter  = 500 * time.Millisecond
)

// Left returns why a copy is still there after the last Test or Clean, or nil.
func (t *Tester) Left() error {
	if t.left == nil {
		return nil
	}
	return fmt.Errorf("%w; trinas-test-clean.timer tries again, as does trinas points test --clean", t.left)
}

// Clean removes all test copies on this node, even if ctx has ended. If that fails, it leaves a note for
// trinas health and for the timer.
func (t *Tester) Clean(ctx context.Context) {
	t.left = t.removeCopies(ctx)
	if backup, waits := errors.AsType[heldError](t.left); waits && t.BackupWait > 0 && ctx.Err() == nil {
		t.Tell(fmt.Sprintf("Waiting for up to %s to remove the copy %d, because %s.", text.ExactDuration(t.BackupWait), backup.vmid, backup.cause))
		t.awaitRelease(ctx, backup.vmid)
		if t.left = t.removeCopies(ctx); t.left != nil {
			t.BackupWait = 0 // or each further guest would wait as long
		}
	}
	if t.left == nil {
		if t.note.VMID != 0 {
			t.note = pve.TestCopy{}
			t.left = t.Proxmox.SetTestCopy(t.node, t.note)
		}
	} else if t.note.VMID != 0 {
		t.note.Error = t.left.Error()
		t.left = errors.Join(t.left, t.Proxmox.SetTestCopy(t.node, t.note))
	}
}

func (t *Tester) awaitRelease(ctx context.Context, vmid int) {
	ctx, cancel := context.WithTimeout(ctx, t.BackupWait)
	defer cancel()
	for timing.Sleep(ctx, askEvery) == nil {
		configs, err := t.Proxmox.GuestConfigs(vmid)
		if c, exists := configs[vmid]; err != nil || !exists || t.holder(c) == nil {
			return
		}
	}
}

func (t *Tester) removeCopies(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeWait)
	defer cancel()
	if t.starting != nil {
		t.Tell(fmt.Sprintf("Waiting for Proxmox to finish starting the copy %d, in order to remove it.", t.VMID))
		select {
		case <-t.starting:
			t.starting = nil
		case <-ctx.Done():
			return fmt.Errorf("the test copy %d is not removed: its start has not finished: see Proxmox's tasks", t.VMID)
		}
	}
	configs, err := t.Proxmox.GuestConfigs(0)
	if err != nil {
		return fmt.Errorf("look for test copies: %w", err)
	}
	if vmid := t.note.VMID; vmid >= pve.FirstTestVMID {
		switch c, exists := configs[vmid]; {
		case exists && !guestformat.IsTestCopy(c): // an admin has kept it
		case exists && c.Node != t.node:
			return fmt.Errorf("the test copy %d has moved to %s: run trinas points test --clean there", vmid, c.Node)
		default: // its disks may be left without a configuration
			if err := t.remove(ctx, vmid); err != nil {
				return err
			}
		}
		delete(configs, vmid)
	}
	for _, vmid := range slices.Sorted(maps.Keys(configs)) { // release 0.4.0 has left no notes
		if c := configs[vmid]; c.Node == t.node && guestformat.IsTestCopy(c) {
			t.note = pve.TestCopy{VMID: vmid}
			if err := t.remove(ctx, vmid); err != nil {
				return err
			}
		}
	}
	return nil
}

func (t *Tester) remove(ctx context.Context, vmid int) (err error) {
	for tries := 1; ; tries++ {
		err = t.destroy(ctx, vmid)
		if _, held := errors.AsType[heldError](err); err == nil || held || tries == removeTries || timing.Sleep(ctx, retryAfter) != nil {
			break
		}
	}
	if err == nil {
		err = t.removeDisks(ctx, strconv.Itoa(vmid))
	}
	if err != nil {
		return fmt.Errorf("the test copy %d is not removed: %w", vmid, err)
	}
	return nil
}

// destroy stops a copy, and has Proxmox remove it unless another task needs it.
func (t *Tester) destroy(ctx context.Context, vmid int) error {
	configs, err := t.Proxmox.GuestConfigs(0)
	c, exists := configs[vmid]
	if err != nil || !exists {
		return err
	}
	if isHeld(c) {
		return t.holder(c)
	}
	if safe, changed := removable(c, configs); changed {
		if err := t.Proxmox.WriteGuest(safe); err != nil {
			return err
		}
	}
	_, _ = run(ctx, toolFor(c), "stop", strconv.Itoa(vmid)) // it may not be running, and destroy refuses if it still is
	if err := t.holder(c); err != nil {
		return err
	}
	// --purge would take the number out of the backup jobs' exclusions, and --destroy-unreferenced-disks
	// fails while any storage is offline.
	_, err = run(ctx, toolFor(c), "destroy", strconv.Itoa(vmid))
	return err
}

var macAddress = regexp.MustCompile(`=((?:[0-9A-F]{2}:){5}[0-9A-F]{2})\b`)

// removable returns a copy's configuration without the lock of an interrupted restore or destruction. It
// also drops the network cards with another guest's MAC address, as release 0.4.0 gave them to its
// copies: Proxmox would release that guest's IP address.
func removable(c pve.GuestConfig, all map[int]pve.GuestConfig) (safe pve.GuestConfig, changed bool) {
	if c.Value("lock") != "" {
		c.Text = []byte(guestformat.TestDescription)
		return c, true
	}
	safe = c.Edited(func(key, value string) string {
		mac := macAddress.FindString(strings.ToUpper(value))
		if !strings.HasPrefix(key, "net") || mac == "" {
			return value
		}
		for _, other := range all {
			if other.VMID != c.VMID && strings.Contains(strings.ToUpper(string(other.Text)), mac) {
				changed = true
				return ""
			}
		}
		return value
	})
	return safe, changed
}

// heldError means that another task of Proxmox needs a copy.
type heldError struct {
	vmid        int
	cause, next string
}

func (e heldError) Error() string { return e.cause + ": " + e.next }

// isHeld reports whether a copy has a lock that neither its restore nor its destruction has set.
func isHeld(c pve.GuestConfig) bool {
	return !slices.Contains([]string{"", "create", "destroyed"}, c.Value("lock"))
}

// holder returns a heldError, or nil if the copy may be destroyed.
func (t *Tester) holder(c pve.GuestConfig) error {
	exclude := fmt.Sprintf("exclude %d from the backup jobs", c.VMID)
	switch lock := c.Value("lock"); {
	case isHeld(c):
		next := fmt.Sprintf("if no such task is running, run %s unlock %d", toolFor(c), c.VMID)
		if lock == "backup" {
			next = exclude + "; " + next
		}
		return heldError{c.VMID, fmt.Sprintf("Proxmox has locked it (%s)", lock), next}
	case backupIncludes(t.TaskDir, c.VMID, t.note.Created):
		return heldError{c.VMID, "a running backup job includes it, and would fail without it", exclude}
	}
	return nil
}

// removeDisks removes what Proxmox has left of a copy, or has moved to the trash.
func (t *Tester) removeDisks(ctx context.Context, vmid string) error {
	left, err := t.Client.Protection(ctx, "", vmid, false)
	for _, v := range left.Volumes {
		if len(v.Guests) == 0 {
			continue
		}
		files, listErr := t.Client.ListFiles(ctx, v.Volume, control.ListRequest{Path: text.Name(path.Join(image.Folder, vmid))})
		err = errors.Join(err, listErr)
		for _, f := range files {
			_, removeErr := t.Client.RemoveFile(ctx, v.Volume, control.RemoveRequest{Path: f.Path, DeleteSnapshots: true})
			err = errors.Join(err, removeErr)
		}
	}
	if err != nil {
		return err
	}
	trash, err := t.Client.Trash(ctx, "")
	for _, d := range trash {
		if d.Guest == vmid && err == nil {
			_, err = t.Client.EmptyTrash(ctx, d.Volume, vmid)
		}
	}
	return err
}
