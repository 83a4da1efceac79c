package loops

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"

	"golang.org/x/sys/unix"

	"trinas/agent/mounts"
	"trinas/replica/volume"
)

// Proxmox attaches a loop device without direct I/O. Writing a container's dirty page back then takes a second page, in
// the mount, which is charged to the same container. At its memory limit, the kernel kills its application for that.

const (
	// readAheadKiB replaces the mount's read-ahead, which direct I/O bypasses. A larger one was no faster.
	readAheadKiB = 512
	// savedDir has the former queue settings of each device that has ours. Those outlast an attachment.
	savedDir = "run/trinas-loops"
)

var deviceName = regexp.MustCompile(`^loop[0-9]+$`)

// Configure gives a loop device direct I/O if its file is in a volume of this node's agent. Once that has ended, it
// restores the device's settings. It needs root, and waits until the volume has the device's cached writes.
func (h Host) Configure(name string) error {
	if !deviceName.MatchString(name) {
		return fmt.Errorf("%q is no loop device: give a name such as loop0", name)
	}
	all, err := mounts.Read(h.Root)
	if err != nil {
		return err
	}
	d := h.describe(name, all)
	if d.volume == "" {
		return h.restoreQueue(name)
	}
	file, err := os.Open(filepath.Join(h.Root, "dev", name)) // while it is open, it cannot get another file
	if err != nil {
		return err
	}
	defer file.Close()
	if h.describe(name, all) != d {
		return nil // udev has another event for it
	}
	// The driver takes a short write for a success. So a request must be one WRITE, which succeeds or fails as a whole.
	settings := map[string]string{"max_sectors_kb": strconv.Itoa(h.writeBytes(all) >> 10), "read_ahead_kb": strconv.Itoa(readAheadKiB)}
	if err = h.saveQueue(name); err == nil {
		err = h.setQueue(name, settings)
	}
	if err == nil {
		err = unix.IoctlSetInt(int(file.Fd()), unix.LOOP_SET_DIRECT_IO, 1)
	}
	if err != nil {
		return fmt.Errorf("/dev/%s keeps caching image %s twice: %w: restart its container", name, d.path, err)
	}
	return nil
}

// writeBytes returns the size up to which no mount of the agent splits a write.
func (h Host) writeBytes(all []mounts.Mount) int {
	least := volume.MaxIOBytes
	for _, m := range all {
		if size, err := strconv.Atoi(m.Option("wsize")); err == nil && m.Own(h.Addresses) {
			least = min(least, size)
		}
	}
	return least
}

// queueSettings are in the order of their changes, because the kernel may derive the second from the first.
var queueSettings = []string{"max_sectors_kb", "read_ahead_kb"}

func (h Host) setQueue(name string, values map[string]string) error {
	for _, setting := range queueSettings {
		if err := os.WriteFile(h.attributePath(name, "queue/"+setting), []byte(values[setting]), 0); err != nil {
			return err
		}
	}
	return nil
}

func (h Host) saveQueue(name string) error {
	saved, values := filepath.Join(h.Root, savedDir, name), map[string]string{}
	if _, err := os.Stat(saved); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, setting := range queueSettings {
		values[setting] = h.attribute(name, "queue/"+setting)
	}
	data, err := json.Marshal(values)
	return errors.Join(err, os.MkdirAll(filepath.Dir(saved), 0o755), os.WriteFile(saved, data, 0o644))
}

func (h Host) restoreQueue(name string) error {
	saved, values := filepath.Join(h.Root, savedDir, name), map[string]string{}
	data, err := os.ReadFile(saved)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err = errors.Join(err, json.Unmarshal(data, &values)); err == nil {
		err = h.setQueue(name, values)
	}
	return errors.Join(err, os.Remove(saved))
}
