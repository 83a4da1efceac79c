package expiry

import (
	"path"
	"regexp"
	"strings"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/volume"
)

// A guest's disk that is removed or replaced stays in the trash, as a snapshot (volume/trash.go).
// This file decides which files are disks.

// DefaultTrashTime is how long new volumes keep their trash.
const DefaultTrashTime = 3 * 24 * time.Hour

// TrashTime returns how long a volume keeps removed disks, or 0 if its trash is off.
func (x *Expirer) TrashTime(id volume.ID) time.Duration {
	return cluster.SettingDuration(x.Cluster.Settings(id)[cluster.TrashSetting])
}

var (
	// diskName also matches the name that an NFS client gives a removed file that is still open.
	diskName = regexp.MustCompile(`\.(raw|qcow2|vmdk|img)$|^\.nfs[0-9a-f]+$`)
	// scratchName matches the images that Proxmox creates again when it needs them: those for backup
	// fleecing and cloud-init, saved memory, and the unpacked disks of an OVA.
	scratchName = regexp.MustCompile(`^vm-[0-9]+-(fleece-[0-9]+|cloudinit|state-.*|unpacked-ova-[0-9]+)\.[a-z0-9]+$`)
	// scratchDir is where Proxmox unpacks an OVA.
	scratchDir = regexp.MustCompile(`^images/[0-9]+/tmp_[0-9]+_[0-9]+/`)
)

// TrashPath returns the path that a Remove or Rename takes away, if that can be a guest's disk.
func TrashPath(v *volume.Volume, op *volume.Op) string {
	dir, name := op.File, op.Name
	if op.Kind == volume.Rename {
		dir, name = op.File2, op.Name2
	}
	if len(name) > volume.NameBytes || !diskName.MatchString(name) || scratchName.MatchString(name) {
		return ""
	}
	file := path.Join(v.Path(dir), name)
	if !strings.HasPrefix(file, "images/") || scratchDir.MatchString(file) || len(file) > volume.TargetBytes {
		return ""
	}
	return file
}
