package inside

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
)

const nodes = 3

// NewestZFS names the layout that needs the kernel with the newest OpenZFS.
const NewestZFS = "zfs-newest"

// Layout is the storage below the three agents.
type Layout struct {
	Name    string
	Cuts    int      // by default
	Modules []string // of the kernel

	storage [nodes]storage
}

// storage is that of one node. Its scripts get the disks as arguments, the node's name in $node, and its
// data directory in $dir.
type storage struct {
	disks         int
	create, mount string
}

// Layouts returns all layouts.
func Layouts() []Layout {
	const (
		mkfsExt4 = "mkfs.ext4 -q -N 20000 -J size=16 -E lazy_itable_init=0,lazy_journal_init=1 "
		// The datasets of docs/filesystems.md, and one with ZFS's default records of 128 KiB.
		recommended = `zfs create -u -o recordsize=16K -o compression=on -o mountpoint=/data $node/trinas
			zfs create -u -o recordsize=128K -o reservation=256M $node/trinas/log`
		defaults = `zfs create -u -o mountpoint=/data $node/trinas`
	)
	thin := storage{1, "lvm vgcreate $node $1; lvm lvcreate -L 2500M -T $node/data -V 2G -n trinas; " + mkfsExt4 + "/dev/$node/trinas",
		"lvm vgchange -ay $node; mount -t ext4 -o discard /dev/$node/trinas $dir"}
	pools := [nodes]storage{zpool("mirror", 2, recommended), zpool("raidz", 3, recommended), zpool("", 1, defaults)}
	return []Layout{
		{"zfs", 15, []string{"zfs"}, pools},
		{NewestZFS, 15, []string{"zfs"}, pools},
		{"ext4-xfs-btrfs", 10, []string{"xfs", "btrfs"}, [nodes]storage{
			{1, mkfsExt4 + "$1", "mount -t ext4 $1 $dir"},
			{1, "mkfs.xfs -q $1", "mount -t xfs $1 $dir"},
			{1, "mkfs.btrfs -q $1", "mount -t btrfs $1 $dir"},
		}},
		{"lvm-thin", 10, []string{"dm-thin-pool"}, [nodes]storage{thin, thin, thin}},
	}
}

// FindLayout returns the layout with a name.
func FindLayout(name string) (Layout, error) {
	for _, l := range Layouts() {
		if l.Name == name {
			return l, nil
		}
	}
	return Layout{}, fmt.Errorf("there is no layout %q", name)
}

// zpool uses partitions, because zpool would wait for udev to announce those that it creates on a whole disk.
func zpool(vdev string, disks int, datasets string) storage {
	return storage{
		disks: disks,
		create: `for disk; do echo , | sfdisk -q $disk; done
			zpool create -o ashift=12 -m none $node ` + vdev + ` $(printf '%s1 ' "$@")
			` + datasets + `
			zpool export $node`,
		mount: `zpool import -f -R ${dir%/data} $(printf ' -d %s1' "$@") $node`,
	}
}

// Disks is the number of disks of all nodes.
func (l Layout) Disks() (count int) {
	for _, s := range l.storage {
		count += s.disks
	}
	return count
}

// mountDisks creates the file systems in the first boot. In later ones, they recover from the cut.
func (r *round) mountDisks(ctx context.Context) error {
	next := 0
	for i, s := range r.layout.storage {
		n, script := r.lab.Nodes[i], s.mount
		if r.boot == 0 {
			script = s.create + "\n" + s.mount
		}
		cmd := exec.CommandContext(ctx, "sh", "-ec", script, "sh")
		for range s.disks {
			cmd.Args = append(cmd.Args, device(fmt.Sprint("disk", next)))
			next++
		}
		cmd.Env = append(os.Environ(), "node="+n.Name, "dir="+n.DataDir(),
			"DM_DISABLE_UDEV=1", "ZFS_VDEV_DEVID_OPT_OUT=1", "ZPOOL_IMPORT_UDEV_TIMEOUT_MS=0") // there is no udev to wait for
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("mount the disks of %s: %w: %s", n.Name, err, out)
		}
	}
	r.say("mounted")
	if !slices.Contains(r.layout.Modules, "zfs") || r.boot%3 == 2 {
		return nil
	}
	// The cut then finds far more in the intent log than the last five seconds.
	return os.WriteFile("/sys/module/zfs/parameters/zfs_txg_timeout", []byte("600"), 0)
}
