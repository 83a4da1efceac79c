package prepare

import (
	"context"
	"errors"
	"fmt"
	"uuid"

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

// onDevice plans for a disk or a partition. content is why it must not be formatted.
func (p *planner) onDevice(ctx context.Context, d *device, content error) error {
	if p.request.SizeBytes != 0 {
		return errors.New("a device is used whole: leave out --size, or name a partition")
	}
	own, exists, err := p.ownFileSystem(ctx, d.Path)
	if err != nil {
		return err
	}
	source := "UUID=" + own.UUID
	switch p.SizeBytes, p.Exists = d.Bytes, exists && d.Type != "lvm"; {
	case p.Exists && hasZFSLabel(d.Path):
		source = stablePath(d.Path)
	case p.Exists:
	case content != nil:
		return content
	case d.Bytes < minBytes:
		return fmt.Errorf("it has only %s: choose a source with at least %s", text.Bytes(d.Bytes), text.Bytes(minBytes))
	default:
		source = "UUID=" + p.formatDevice(d)
	}
	return p.mount(d, fstabEntry{source: source, fsType: own.Type})
}

// formatDevice returns the new file system's UUID.
func (p *planner) formatDevice(d *device) (id string) {
	id, p.Erases = uuid.NewV4().String(), true
	step := p.mkfs("-U", id, d.Path)
	mkfs := step.do
	step.do = func(ctx context.Context) error {
		if err := eraseEdges(d); err != nil {
			return err
		}
		return mkfs(ctx)
	}
	p.Steps = append(p.Steps, step)
	return id
}

// mount adds the steps that mount a device now and at every boot.
func (p *planner) mount(d *device, e fstabEntry) error {
	mounted, err := p.host.isMounted(d.Path, p.Dir)
	if err == nil && !mounted && p.Exists {
		err = checkIdle(d)
	}
	if err != nil {
		return err
	}
	e.dir, e.options = p.Dir, append(e.options, bootOptions(e.source)...)
	isThis := func(source string) bool {
		return source == e.source || source == "LABEL="+p.label() || sameDevice(pathOf(source), d.Path)
	}
	if err := p.editFstab(&e, isThis); err != nil {
		return err
	}
	if !mounted {
		p.add("mount", "--mkdir", "--target", p.Dir)
	}
	return nil
}
