package replica

import (
	"context"
	"fmt"
	"path"
	"regexp"
	"strings"
	"time"

	"trinas/replica/text"
	"trinas/replica/volume"
)

// A guest's disk that is removed or replaced stays in the trash, as a snapshot (volume/trash.go).
// This file decides which files are disks. release.go empties the trash.

const (
	// DefaultTrashTime is how long new volumes keep their trash.
	DefaultTrashTime = 3 * 24 * time.Hour

	minTrashTime = time.Minute
	maxTrashTime = 366 * 24 * time.Hour

	trashSetting = "trash" // the time, as time.Duration prints it
)

// SetTrash sets how long a volume keeps removed disks. 0 turns the trash off. What it holds then
// expires after DefaultTrashTime.
func (n *Node) SetTrash(ctx context.Context, name string, keep time.Duration) error {
	value, shown := "", "off"
	if keep != 0 {
		value, shown = keep.String(), text.ExactDuration(keep)
		if keep < minTrashTime || keep > maxTrashTime {
			return fmt.Errorf("volume %q: the trash keeps disks for 1m to 366d, not for %s: choose another time, or off", name, shown)
		}
	}
	if err := n.ChangeSetting(ctx, name, trashSetting, value); err != nil {
		return err
	}
	n.log.Info("the trash was configured", "event", "protection-changed", "volume", name, "trash", shown)
	return nil
}

// TrashTime returns how long a volume keeps removed disks, or 0 if its trash is off.
func (n *Node) TrashTime(id volume.ID) time.Duration {
	keep, _ := time.ParseDuration(n.Settings(id)[trashSetting]) // 0 if it is not set
	return keep
}

var (
	// diskName also matches the name that an NFS client gives a removed file that is still open.
	diskName = regexp.MustCompile(`\.(raw|qcow2|vmdk|img)$|^\.nfs[0-9a-f]+$`)
	// scratchName matches the images that Proxmox creates again when it needs them: those for backup
	// fleecing and cloud-init, and saved memory.
	scratchName = regexp.MustCompile(`^vm-[0-9]+-(fleece-[0-9]+|cloudinit|state-.*)\.[a-z0-9]+$`)
)

// trashPath returns the path that a Remove or Rename takes away, if that can be a guest's disk.
func trashPath(v *volume.Volume, op *volume.Op) string {
	dir, name := op.File, op.Name
	if op.Kind == volume.Rename {
		dir, name = op.File2, op.Name2
	}
	if len(name) > volume.NameBytes || !diskName.MatchString(name) || scratchName.MatchString(name) {
		return ""
	}
	file := path.Join(v.Path(dir), name)
	if !strings.HasPrefix(file, "images/") || len(file) > volume.TargetBytes {
		return ""
	}
	return file
}
