// Package prepare creates and mounts a file system for a data directory, a pool or a log: on a blank device,
// in a volume group or a thin pool, or in a ZFS pool. It uses the system's own programs.
//
// It recommends only space that is shown to be local, this host's alone, and unused (evidence.go).
// A plan has only the steps that are still missing, so a second run completes an interrupted one.
//
// It must never write to a device that is in use or has a signature, never shrink or remove anything, and never
// mount over files.
//
// Floor 2.
package prepare

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"trinas/agent/internal/filesystem"
	"trinas/agent/pve"
)

// Host is the machine that is prepared. Its fstab is below Machine.Root.
type Host struct {
	Machine filesystem.Machine
	Proxmox pve.Dir // has the guests' configurations; may be ""
	Name    string  // of this host in Proxmox
	// Arguments ends each trinas prepare in an advice, as in " --pool hdd".
	Arguments string
}

// This returns the machine that the program runs on.
func This(proxmox pve.Dir) Host {
	return Host{Machine: filesystem.This(), Proxmox: proxmox, Name: pve.HostName()}
}

// query decodes the JSON that a program prints. Some print nothing for an empty list.
func (h Host) query(ctx context.Context, into any, name string, args ...string) error {
	out, err := h.Machine.Run(ctx, name, args...)
	if err != nil || len(bytes.TrimSpace(out)) == 0 {
		return err
	}
	if err := json.Unmarshal(out, into); err != nil {
		return fmt.Errorf("read the output of %s: %w", name, err)
	}
	return nil
}

// surveyTimeout bounds the work that only reads.
const surveyTimeout = 2 * time.Minute

// bounded returns the result of read, or leaves it behind if it hangs in the kernel.
func bounded[T any](ctx context.Context, read func(context.Context) (T, error)) (zero T, _ error) {
	ctx, cancel := context.WithTimeoutCause(ctx, surveyTimeout,
		fmt.Errorf("a disk or /etc/pve has not answered within %s: see journalctl -k and pvecm status", surveyTimeout))
	defer cancel()
	var result T
	done := make(chan error, 1)
	go func() {
		var err error
		result, err = read(ctx)
		done <- err
	}()
	select {
	case err := <-done:
		return result, err
	case <-ctx.Done():
		return zero, context.Cause(ctx)
	}
}
