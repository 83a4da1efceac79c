package prepare

import (
	"context"
	"errors"
	"fmt"

	"github.com/google/uuid"

	"trinas/replica/text"
)

// This file plans the file system of a device or a logical volume.
//
// The label marks it as ours, and such a file system is only ever mounted. mkfs.ext4 writes the primary superblock
// last, so an interrupted one leaves no signature.

func (p *planner) label() string {
	const maxLabelBytes = 16
	name := p.request.name()
	return name[:min(len(name), maxLabelBytes)]
}

// ownFileSystem returns the file system that has our label, if the device has nothing else.
func (p *planner) ownFileSystem(ctx context.Context, path string) (own signature, exists bool, err error) {
	found, err := p.host.signatures(ctx, path)
	if len(found) == 1 && found[0].isOurs() && found[0].Label == p.label() {
		return found[0], true, nil
	}
	return signature{Type: "ext4"}, false, err
}

// mkfs returns the step that formats a device. The agent cannot use blocks that are reserved for root.
func (p *planner) mkfs(args ...string) Step {
	return p.command(append([]string{"mkfs.ext4", "-b", "4096", "-m", "0", "-L", p.label()}, args...)...)
}

func (p *planner) onDevice(ctx context.Context, d device) error {
	if p.request.SizeBytes != 0 {
		return errors.New("a device is used whole: leave out --size, or name a partition")
	}
	own, exists, err := p.ownFileSystem(ctx, d.Path)
	if err != nil {
		return err
	}
	if p.SizeBytes, p.Exists = d.Bytes, exists; !exists || d.Type == "lvm" {
		own.UUID = uuid.NewString()
		if err := p.formatDevice(ctx, d, own.UUID); err != nil {
			return err
		}
	}
	return p.mount(d, fstabEntry{source: "UUID=" + own.UUID, fsType: own.Type})
}

func (p *planner) formatDevice(ctx context.Context, d device, id string) error {
	if err := p.host.checkBlank(ctx, d); err != nil {
		return err
	}
	if d.Bytes < minBytes {
		return fmt.Errorf("it has only %s: choose a source with at least %s", text.Bytes(d.Bytes), text.Bytes(minBytes))
	}
	p.rechecks = append(p.rechecks, func(ctx context.Context) error { return p.host.checkBlank(ctx, d) })
	p.Steps = append(p.Steps, p.mkfs("-U", id, d.Path))
	return nil
}

// mount adds the steps that mount a device now and at every boot. With nofail, the host also boots without it.
func (p *planner) mount(d device, e fstabEntry) error {
	mounted, err := p.isMounted(d.Path, p.Dir)
	if err == nil && !mounted && p.Exists {
		err = p.host.checkUnused(d)
	}
	if err != nil {
		return err
	}
	e.dir, e.options = p.Dir, append(e.options, "nofail", "x-systemd.before=trinas.service")
	isThis := func(source string) bool {
		return source == e.source || source == "LABEL="+p.label() || sameDevice(source, d.Path)
	}
	if err := p.editFstab(&e, isThis); err != nil {
		return err
	}
	if !mounted {
		p.add("mount", "--mkdir", "--target", p.Dir)
	}
	return nil
}
