// Package loops looks after the loop devices through which containers use their disks. It lets their writes wait on a
// full volume (wait.go), and gives them direct I/O (directio.go).
//
// It must never access a mounted volume, and never change a loop device whose file is elsewhere.
//
// Floor 5.
package loops

import (
	"os"
	"path/filepath"
	"strings"

	"trinas/agent/mounts"
)

// Host is this machine.
type Host struct {
	Root      string   // "/", except in tests
	Addresses []string // of the agent's NFS server
}

// device is an attached loop device.
type device struct {
	name     string // "loop3"
	sequence string // differs for each attachment; "" before Linux 5.15
	// volume is "" if the file is in no mount of the agent. path is then as the kernel shows it. That is from the volume's
	// root too if the mount has been detached, as with the mount namespace of a container that stops.
	volume, path string
}

func (h Host) attributePath(name, attribute string) string {
	return filepath.Join(h.Root, "sys/block", name, attribute)
}

// attribute returns "" for a device that lacks it, or has just been detached.
func (h Host) attribute(name, attribute string) string {
	value, _ := os.ReadFile(h.attributePath(name, attribute))
	return strings.TrimSuffix(string(value), "\n")
}

func (h Host) describe(name string, all []mounts.Mount) device {
	d := device{name: name, sequence: h.attribute(name, "diskseq"), path: h.attribute(name, "loop/backing_file")}
	if volume, path, ok := mounts.InVolume(all, h.Addresses, d.path); ok {
		d.volume, d.path = volume, path
	}
	return d
}

func (h Host) devices() (list []device, err error) {
	all, err := mounts.Read(h.Root)
	if err != nil {
		return nil, err
	}
	dirs, err := filepath.Glob(h.attributePath("loop*", "loop"))
	for _, dir := range dirs {
		if d := h.describe(filepath.Base(filepath.Dir(dir)), all); d.path != "" {
			list = append(list, d)
		}
	}
	return list, err
}
