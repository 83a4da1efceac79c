package prepare

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// This file reads the block devices, and how they are stacked.

// device is an entry of lsblk.
type device struct {
	Path       string    `json:"name"`
	KernelName string    `json:"kname"`
	Type       string    `json:"type"`
	Bytes      uint64    `json:"size"`
	Rotational bool      `json:"rota"`
	ReadOnly   bool      `json:"ro"`
	Removable  bool      `json:"rm"`
	Transport  string    `json:"tran"`
	Model      string    `json:"model"`
	Serial     string    `json:"serial"`
	PartType   string    `json:"parttype"`
	Content    string    `json:"fstype"` // from udev, so it may be outdated
	MountPoint string    `json:"mountpoint"`
	Children   []*device `json:"children"`

	parents []*device // a RAID or a logical volume may have several
}

// devices lists each block device once.
func (h Host) devices(ctx context.Context) (all []*device, err error) {
	var tree struct{ BlockDevices []*device }
	err = h.query(ctx, &tree, "lsblk", "--json", "--bytes", "--paths",
		"--output", "NAME,KNAME,TYPE,SIZE,ROTA,RO,RM,TRAN,MODEL,SERIAL,PARTTYPE,FSTYPE,MOUNTPOINT")
	seen := map[string]*device{}
	var add func(d *device) *device
	add = func(d *device) *device {
		if known := seen[d.Path]; known != nil {
			return known
		}
		seen[d.Path], all = d, append(all, d)
		for i, child := range d.Children {
			child = add(child)
			d.Children[i], child.parents = child, append(child.parents, d)
		}
		return d
	}
	for _, d := range tree.BlockDevices {
		add(d)
	}
	return all, err
}

// stack returns d, and all devices that it is stored on.
func (d *device) stack() []*device {
	all := []*device{d}
	for _, parent := range d.parents {
		all = append(all, parent.stack()...)
	}
	return all
}

// tree returns all devices that are stored on d, and then d.
func (d *device) tree() (all []*device) {
	for _, child := range d.Children {
		all = append(all, child.tree()...)
	}
	return append(all, d)
}

func (d *device) isMounted() bool { return d.MountPoint != "" }

// realDevice follows links such as those in /dev/disk. Other paths may hang, so they are left alone.
func realDevice(path string) string {
	if !strings.HasPrefix(path, "/dev/") {
		return path
	}
	real, _ := filepath.EvalSymlinks(path)
	return cmp.Or(real, path)
}

func sameDevice(a, b string) bool {
	return strings.HasPrefix(a, "/dev/") && realDevice(a) == realDevice(b)
}

func findDevice(all []*device, path string) (*device, error) {
	real := realDevice(path)
	if i := slices.IndexFunc(all, func(d *device) bool { return d.Path == real || d.KernelName == real || sameDevice(d.Path, real) }); i >= 0 {
		return all[i], nil
	}
	return nil, errors.New("it is not a block device: trinas prepare lists what this host offers")
}

// sysDir returns a device's directory in sysfs.
func (h Host) sysDir(d *device) string {
	name := strings.ReplaceAll(strings.TrimPrefix(d.KernelName, "/dev/"), "/", "!")
	return filepath.Join(h.Machine.Root, "sys/class/block", name)
}

// attribute reads a file of sysfs. It returns "" for a missing one.
func attribute(dir, name string) string {
	value, _ := os.ReadFile(dir + "/" + name)
	return strings.TrimSpace(string(value))
}

// startBytes returns the offset of a partition.
func (h Host) startBytes(d *device) uint64 {
	sectors, _ := strconv.ParseUint(attribute(h.sysDir(d), "start"), 10, 64) // other devices have none
	return sectors * 512
}

// identity differs if a name has passed to another disk. The kernel's sequence number covers disks without a serial number.
type identity struct {
	path, model, serial, sequence string
	startBytes, sizeBytes         uint64
}

func (h Host) identify(d *device) identity {
	return identity{d.Path, d.Model, d.Serial, attribute(h.sysDir(d), "diskseq"), h.startBytes(d), d.Bytes}
}
