package prepare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
)

// This file decides whether a block device may be formatted.

// device is an entry of lsblk.
type device struct {
	Path       string   `json:"name"`
	Type       string   `json:"type"`
	Bytes      uint64   `json:"size"`
	Rotational bool     `json:"rota"`
	ReadOnly   bool     `json:"ro"`
	Removable  bool     `json:"rm"`
	Transport  string   `json:"tran"`
	Model      string   `json:"model"`
	Serial     string   `json:"serial"`
	PartType   string   `json:"parttype"`
	Content    string   `json:"fstype"` // from udev, so it may be outdated
	Label      string   `json:"label"`  // likewise
	MountPoint string   `json:"mountpoint"`
	Children   []device `json:"children"`

	local  bool
	parent *device
}

// localName excludes the devices of guests' disks, such as zvols, NBD, RBD and DRBD.
var localName = regexp.MustCompile(`^/dev/((s|h|x?v)d[a-z]|(nvme|mmcblk|pmem|loop)\d|cciss)`)

// devices lists each block device once.
func (h Host) devices(ctx context.Context) (all []device, err error) {
	var tree struct{ BlockDevices []device }
	err = h.query(ctx, &tree, "lsblk", "--json", "--bytes", "--paths",
		"--output", "NAME,TYPE,SIZE,ROTA,RO,RM,TRAN,MODEL,SERIAL,PARTTYPE,FSTYPE,LABEL,MOUNTPOINT")
	seen := map[string]bool{} // a RAID is below each of its disks
	var add func(d device)
	add = func(d device) {
		if seen[d.Path] {
			return
		}
		seen[d.Path], all = true, append(all, d)
		for _, child := range d.Children {
			child.parent, child.Removable = &d, d.Removable
			child.local = d.local && d.Type != "lvm" && child.Type != "mpath"
			add(child)
		}
	}
	for _, d := range tree.BlockDevices {
		d.local = localName.MatchString(d.Path) && !slices.Contains([]string{"iscsi", "fc", "fcoe", "tcp", "rdma"}, d.Transport)
		d.Removable = d.Removable || d.Transport == "usb"
		add(d)
	}
	return all, err
}

func (d device) source() Source {
	s := Source{Name: d.Path, Kind: kindDevice, FreeBytes: d.Bytes, Model: strings.Join(strings.Fields(d.Model+" "+d.Serial), " ")}
	s.storedOn(d)
	return s
}

// sameDevice follows links such as those in /dev/disk.
func sameDevice(a, b string) bool {
	if !strings.HasPrefix(a, "/dev/") || !strings.HasPrefix(b, "/dev/") { // other paths may hang
		return false
	}
	realA, _ := filepath.EvalSymlinks(a)
	realB, _ := filepath.EvalSymlinks(b)
	return cmp.Or(realA, a) == cmp.Or(realB, b)
}

func findDevice(all []device, path string) (device, error) {
	if i := slices.IndexFunc(all, func(d device) bool { return sameDevice(d.Path, path) }); i >= 0 {
		return all[i], nil
	}
	return device{}, errors.New("it is not a block device: trinas prepare lists what this host offers")
}

// signature is an entry of wipefs: a file system, a partition table, or the label of a RAID, LVM or ZFS.
type signature struct{ Type, Label, UUID string }

func (s signature) isOurs() bool {
	return strings.HasPrefix(s.Label, "trinas") && plainName.MatchString(s.Label) && slices.Contains([]string{"ext4", "xfs", "btrfs"}, s.Type)
}

func (h Host) signatures(ctx context.Context, path string) ([]signature, error) {
	var found struct{ Signatures []signature }
	err := h.query(ctx, &found, "wipefs", "--no-act", "--json", "--output", "TYPE,LABEL,UUID", path)
	return found.Signatures, err
}

// linuxPartTypes are the partition types for a Linux file system. Other types stand for a use, even without a
// signature.
var linuxPartTypes = []string{"", "0x83", "0fc63daf-8483-4772-8e79-3d69d8477de4"}

// checkBlank returns why a disk or a partition must not be formatted.
func (h Host) checkBlank(ctx context.Context, d device) error {
	switch {
	case d.Type == "lvm":
		return errors.New("it is a logical volume: name its volume group or its thin pool, to get a new one")
	case !slices.Contains(linuxPartTypes, d.PartType):
		return fmt.Errorf("its partition type is %s, and not that of a Linux file system: choose another source", d.PartType)
	case d.Type == "part" && d.parent.Content != "":
		return fmt.Errorf("its disk has the signature %s: choose another source", d.parent.Content)
	}
	if err := h.checkUnused(d); err != nil {
		return err
	}
	return h.checkUnsigned(ctx, d.Path)
}

const resumeAdvice = "if it holds a node of trinas, mount it and run trinas node resume"

func (h Host) checkUnsigned(ctx context.Context, path string) error {
	found, err := h.signatures(ctx, path)
	switch {
	case err != nil || len(found) == 0:
		return err
	case len(found) == 1 && found[0].isOurs():
		return fmt.Errorf("it has the file system %s: to mount that, use --dir /srv/%[1]s; after a reinstallation, trinas node resume comes next",
			found[0].Label)
	}
	return fmt.Errorf("it has the signature %s: %s; if none of its data is needed, erase it with wipefs --all %s", found[0].Type, resumeAdvice, path)
}

// checkUnused returns an error if the kernel, a program or a guest uses a device, or if it cannot be read.
func (h Host) checkUnused(d device) error {
	switch {
	case d.ReadOnly:
		return errors.New("it is read-only: choose another source")
	case d.MountPoint != "":
		return fmt.Errorf("it is in use as %s: choose another source; if it holds a node of trinas, run trinas node resume", d.MountPoint)
	case len(d.Children) > 0:
		return fmt.Errorf("it contains %s: trinas prepare lists the blank partitions and the free space", d.Children[0].Path)
	}
	paths := []string{d.Path}
	if d.Type == "part" {
		paths = append(paths, d.parent.Path)
	}
	isThis := func(path string) bool {
		return slices.ContainsFunc(paths, func(p string) bool { return sameDevice(p, path) })
	}
	if err := cmp.Or(h.checkGuests(isThis), h.checkWriters(isThis)); err != nil {
		return err
	}
	// O_EXCL also finds mounts in other namespaces, and lazily unmounted ones (open(2)).
	f, err := os.OpenFile(d.Path, os.O_RDONLY|syscall.O_EXCL, 0)
	if errors.Is(err, syscall.EBUSY) {
		return errors.New("the kernel uses it: choose another source")
	}
	if err == nil {
		defer f.Close()
		_, err = io.CopyN(io.Discard, f, 1<<20) // wipefs reports no signature where it cannot read
	}
	if err != nil {
		return fmt.Errorf("it cannot be read: %w; see journalctl -k", err)
	}
	return nil
}

var devicePath = regexp.MustCompile(`/dev/[^,\s]+`)

// checkGuests finds a disk that is passed through to a guest. An encrypted one may have no signature.
func (h Host) checkGuests(isThis func(path string) bool) error {
	if h.Proxmox == "" {
		return nil
	}
	guests, err := h.Proxmox.GuestConfigs(0)
	if err != nil {
		return fmt.Errorf("the guests' configurations cannot be read: %w; see pvecm status", err)
	}
	for _, g := range guests {
		if strings.EqualFold(g.Node, h.Name) && slices.ContainsFunc(devicePath.FindAllString(string(g.Text), -1), isThis) {
			return fmt.Errorf("guest %d has it in its configuration: choose another source", g.VMID)
		}
	}
	return nil
}

// checkWriters finds programs such as QEMU, which open a device without O_EXCL. Readers such as udev do not count.
func (h Host) checkWriters(isThis func(path string) bool) error {
	links, _ := filepath.Glob(filepath.Join(h.Machine.Root, "proc/[0-9]*/fd/*")) // the pattern is valid
	for _, link := range links {
		if target, _ := os.Readlink(link); !isThis(target) {
			continue
		}
		if info, err := os.Lstat(link); err == nil && info.Mode()&0o200 != 0 { // proc_pid_fd(5)
			return fmt.Errorf("process %s has it open for writing: choose another source", filepath.Base(filepath.Dir(filepath.Dir(link))))
		}
	}
	return nil
}
