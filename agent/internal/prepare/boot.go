package prepare

import (
	"bytes"
	"cmp"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"uuid"

	"github.com/coreos/go-systemd/v22/unit"
)

// This file makes sure that a boot finds a disk, and does not wait long for a dead one.

const (
	beforeAgent   = "x-systemd.before=trinas.service"
	deviceTimeout = "x-systemd.device-timeout="
)

// bootOptions returns the mount options for a source in fstab. Logins and /etc/pve wait for the agent, and that waits for the
// mount, by default for 90 s. The device wants the mount too, so a disk that appears after the timeout is still mounted.
func bootOptions(source string) []string {
	return []string{"nofail", beforeAgent, deviceTimeout + "10s", "x-systemd.wanted-by=local-fs.target",
		"x-systemd.wanted-by=" + unit.UnitNamePathEscape(pathOf(source)) + ".device"}
}

func isDeviceTimeout(option string) bool { return strings.HasPrefix(option, deviceTimeout) }

// pathOf returns the path of a source in fstab.
func pathOf(source string) string {
	if tag, value, found := strings.Cut(source, "="); found && !filepath.IsAbs(source) {
		return "/dev/disk/by-" + strings.ToLower(tag) + "/" + value
	}
	return source
}

// CheckFstab returns what is wrong with the line of a mount point, and the line that should replace it. Both are
// empty if it is fine, or if there is none.
func (h Host) CheckFstab(dir string) (problem, line string) {
	fstab, _ := os.ReadFile(filepath.Join(h.Machine.Root, "etc/fstab")) // a host may have none
	for line := range strings.Lines(string(fstab)) {
		e, ok := parseEntry(line)
		if !ok || e.dir != dir || !strings.HasPrefix(pathOf(e.source), "/dev/") || !plainName.MatchString(dir) {
			continue
		}
		if path := h.findExt4(e.source); path != "" && hasZFSLabel(path) {
			e.source, problem = stablePath(path), path+" has the labels of a former ZFS pool, so Proxmox VE 9 does not find its UUID (do not erase them: that can destroy data)"
		} else if slices.Contains(e.options, beforeAgent) && !slices.ContainsFunc(e.options, isDeviceTimeout) {
			problem = "if its disk is dead, logins and /etc/pve wait for 90 s at boot"
		} else {
			continue
		}
		e.options = append(e.options, e.lacks(bootOptions(e.source))...)
		return problem, e.String()
	}
	return "", ""
}

// findExt4 returns the device of a source with a UUID, or "". If udev has no link for it, it reads the superblocks.
func (h Host) findExt4(source string) string {
	id, err := uuid.Parse(strings.TrimPrefix(source, "UUID="))
	if err != nil {
		return ""
	}
	if path, err := filepath.EvalSymlinks(pathOf(source)); err == nil {
		return path
	}
	const uuidOffset = 1024 + 0x68
	entries, _ := os.ReadDir(filepath.Join(h.Machine.Root, "sys/class/block")) // without sysfs, nothing is found
	for _, e := range entries {
		path := "/dev/" + e.Name()
		isOnVolume := strings.HasPrefix(attribute(h.sysDir(&device{KernelName: path}), "loop/backing_file"), "/mnt/") // which may hang
		if diskName.MatchString(path) && !isOnVolume && bytes.Equal(readPart(path, uuidOffset, io.SeekStart, len(id)), id[:]) {
			return path
		}
	}
	return ""
}

// hasZFSLabel looks for a pool's description in the last two labels of a device.
func hasZFSLabel(path string) bool {
	return bytes.Contains(readPart(path, -edgeBytes, io.SeekEnd, edgeBytes), []byte("\x00\x00\x00\x09pool_guid\x00\x00\x00"))
}

// readPart returns nil if a device cannot be read.
func readPart(path string, offset int64, whence, size int) []byte {
	f, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer f.Close()
	part := make([]byte, size)
	if _, err = f.Seek(offset, whence); err == nil {
		_, err = io.ReadFull(f, part)
	}
	if err != nil {
		return nil
	}
	return part
}

// stablePath returns a name of a device that depends neither on its content, nor on the order of the disks.
func stablePath(path string) (stable string) {
	for _, kind := range []string{"id", "partuuid", "path"} {
		links, _ := filepath.Glob("/dev/disk/by-" + kind + "/*") // the pattern is valid
		if i := slices.IndexFunc(links, func(link string) bool { return sameDevice(link, path) }); i >= 0 {
			stable = cmp.Or(stable, links[i])
		}
	}
	return cmp.Or(stable, path)
}
