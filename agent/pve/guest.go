package pve

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Storage is an entry of storage.cfg with the type trinas.
type Storage struct {
	ID     string
	Volume string   // the trinas volume
	Nodes  []string // the only nodes that may use it; empty means all
	// Formats is the option trinas-formats: "raw", "all", or "" if it is not set. trinas-mode block implies "raw".
	Formats string
}

// Storages reads the enabled storages of type trinas.
func (d Dir) Storages() ([]Storage, error) {
	raw, err := d.read("storage.cfg")
	if err != nil {
		return nil, err
	}
	var out []Storage
	for _, s := range parseSections(raw) {
		if s.kind == "trinas" && !s.on("disable") {
			formats := s.values["trinas-formats"]
			if s.values["trinas-mode"] == blockMode {
				formats = cmp.Or(formats, "raw")
			}
			out = append(out, Storage{ID: s.id, Volume: cmp.Or(s.values["trinas-volume"], s.id), Nodes: list(s.values["nodes"]), Formats: formats})
		}
	}
	return out, nil
}

// Guest describes a virtual machine or a container, according to its configuration.
type Guest struct {
	SID   string // as HA names it: "vm:100", "ct:101"
	VMID  int
	Node  string // the node that has its configuration
	Name  string
	Disks []Disk
}

// Disk is a disk in a guest's configuration, or the medium of a CD drive.
type Disk struct {
	Storage string
	Path    string // from the storage's root: "images/100/vm-100-disk-0.qcow2"
}

// guestKinds lists a node's directories of guests, each with HA's name for that type of guest, and the key of
// the guest's name.
var guestKinds = []guestKind{{"qemu-server", "vm", "name"}, {"lxc", "ct", "hostname"}}

type guestKind struct{ folder, kind, name string }

// Guests reads the configurations of the guests on all nodes, by number. It leaves out a guest that is
// removed meanwhile.
func (d Dir) Guests() ([]Guest, error) {
	var out []Guest
	err := d.eachGuest(0, func(c GuestConfig) {
		g := parseGuest(c.Text, c.kind().name)
		g.SID, g.VMID, g.Node = c.Kind+":"+strconv.Itoa(c.VMID), c.VMID, c.Node
		out = append(out, g)
	})
	slices.SortFunc(out, func(a, b Guest) int { return cmp.Compare(a.VMID, b.VMID) })
	return out, err
}

// eachGuest reads the configuration of the guest with the number only, or of all guests if that is 0.
func (d Dir) eachGuest(only int, do func(GuestConfig)) error {
	nodes, err := d.Nodes()
	if err != nil {
		return err
	}
	for _, node := range nodes {
		for _, k := range guestKinds {
			vmids, err := d.numbered(path.Join("nodes", node, k.folder), ".conf", only)
			if err != nil {
				return fmt.Errorf("list the guests of node %s: %w", node, err)
			}
			for _, vmid := range vmids {
				c := GuestConfig{VMID: vmid, Kind: k.kind, Node: node}
				if c.Text, err = d.read(c.file()); err != nil {
					return err
				}
				if c.Text != nil {
					do(c)
				}
			}
		}
	}
	return nil
}

// numbered lists the files NUMBER+suffix of a directory, which may be missing. If only is not 0, it
// lists no other number.
func (d Dir) numbered(dir, suffix string, only int) (numbers []int, err error) {
	names, err := d.files().list(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, name := range names {
		digits, matches := strings.CutSuffix(name, suffix)
		if n, err := strconv.Atoi(digits); matches && err == nil && (only == 0 || n == only) {
			numbers = append(numbers, n)
		}
	}
	return numbers, nil
}

// diskKey matches the keys of the disks of a virtual machine or a container. It does not match "unused0",
// which is detached.
var diskKey = regexp.MustCompile(`^(?:(?:ide|sata|scsi|virtio|efidisk|tpmstate|mp)\d+|rootfs)$`)

// parseGuest reads a configuration up to its first snapshot. The rest describes earlier states of the guest.
func parseGuest(raw []byte, nameKey string) Guest {
	c := GuestConfig{Text: raw}
	g := Guest{Name: c.Value(nameKey)}
	for _, d := range c.Disks() {
		if d.Storage != "" && !d.Unused() {
			file, _ := Layout{}.Path(d.Volname)
			g.Disks = append(g.Disks, Disk{d.Storage, file})
		}
	}
	return g
}
