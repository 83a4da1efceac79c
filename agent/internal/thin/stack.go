package thin

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"trinas/agent/internal/filesystem"
)

// Stack describes the devices below a file system. It is zero if no thin pool is among them.
type Stack struct {
	Dir string // the mount point

	inside                        string   // a directory that this process can open
	pools                         []string // the names of their devices
	sendsDiscards, passesDiscards bool     // the file system, and the devices
	blockBytes, reservedBytes     uint64   // of the file system; the reserve is root's
	delayedFile                   string   // exists only for ext4
}

// Find looks below the file system of dir, through partitions, LUKS, md and LVM. It needs neither
// privileges nor /dev. root is / except in tests.
func Find(root, dir string) (Stack, error) {
	var st unix.Stat_t
	var fs unix.Statfs_t
	err := unix.Stat(dir, &st)
	if err == nil {
		err = unix.Statfs(dir, &fs)
	}
	if err != nil {
		return Stack{}, &os.PathError{Op: "stat", Path: dir, Err: err}
	}
	mount, ok := filesystem.Machine{Root: root}.MountOf(dir)
	if !ok {
		mount.Dir = dir
	}
	devices := []string{filepath.Join(root, fmt.Sprintf("sys/dev/block/%d:%d", unix.Major(st.Dev), unix.Minor(st.Dev)))}
	if mount.Type == "btrfs" {
		devices = btrfsDevices(root, filepath.Base(mount.Source))
	}
	s := Stack{Dir: mount.Dir, inside: dir, passesDiscards: true,
		sendsDiscards: slices.Contains(mount.Options, "discard") || mount.Option("discard") != "",
		blockBytes:    uint64(fs.Bsize), reservedBytes: minus(fs.Bfree, fs.Bavail) * uint64(fs.Bsize)}
	for _, link := range devices {
		device, _ := filepath.EvalSymlinks(link) // descend ignores a missing one
		s.delayedFile = filepath.Join(root, "sys/fs/ext4", filepath.Base(device), "delayed_allocation_blocks")
		s.descend(link, true)
	}
	if len(s.pools) == 0 {
		return Stack{}, nil
	}
	return s, nil
}

// btrfsDevices returns all devices of the btrfs that has a named one. Its files have no device's number.
func btrfsDevices(root, name string) []string {
	all, _ := filepath.Glob(filepath.Join(root, "sys/fs/btrfs/*/devices/*")) // the pattern is well-formed
	for _, link := range all {
		if filepath.Base(link) == name || attribute(link+"/dm/name") == name {
			return slices.DeleteFunc(all, func(other string) bool { return filepath.Dir(other) != filepath.Dir(link) })
		}
	}
	return nil
}

// descend adds the thin pools at or below a device in sysfs. discards says whether those reach the device.
func (s *Stack) descend(link string, discards bool) {
	device, err := filepath.EvalSymlinks(link)
	if err != nil {
		return // not every file system has a block device
	}
	if attribute(device+"/partition") != "" {
		device = filepath.Dir(device)
	}
	if strings.HasSuffix(attribute(device+"/dm/uuid"), poolSuffix) {
		s.passesDiscards = s.passesDiscards && discards
		if name := attribute(device + "/dm/name"); !slices.Contains(s.pools, name) {
			s.pools = append(s.pools, name)
		}
		return
	}
	lower, _ := os.ReadDir(device + "/slaves") // a disk has none
	for _, entry := range lower {
		s.descend(filepath.Join(device, "slaves", entry.Name()), discards && attribute(device+"/queue/discard_max_bytes") != "0")
	}
}

// attribute returns the content of a file in sysfs, or "" if there is none.
func attribute(file string) string {
	raw, _ := os.ReadFile(file)
	return strings.TrimSpace(string(raw))
}

// delayedBlocks returns the number of new blocks in ext4's page cache, which a thin pool has not seen yet.
func (s Stack) delayedBlocks() uint64 {
	blocks, _ := strconv.ParseUint(attribute(s.delayedFile), 10, 64) // elsewhere the margin has to cover it
	return blocks
}

// writeBack writes the page cache of a directory's file system to the disk. Each file's next sync still
// reports its errors.
func writeBack(dir string) {
	if f, err := os.Open(dir); err == nil {
		defer f.Close()
		_ = unix.Syncfs(int(f.Fd()))
	}
}

// DiscardAdvice says how to return the space of deleted data to the thin pools, or is "" if that is automatic.
func (s Stack) DiscardAdvice() string {
	var steps []string
	if !s.passesDiscards {
		steps = append(steps, "allow discards on each device (see lsblk --discard, /etc/crypttab and lvchange --discards)")
	}
	if !s.sendsDiscards {
		steps = append(steps, "add the mount option discard in /etc/fstab for the next boot")
	}
	if len(s.pools) == 0 || len(steps) == 0 {
		return ""
	}
	return strings.Join(steps, ", ") + ", and run fstrim " + s.Dir
}
