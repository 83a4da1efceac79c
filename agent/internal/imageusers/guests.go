package imageusers

import (
	"bytes"
	"context"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	"trinas/agent/pve"
	"trinas/replica"
)

// This file finds out which guests Proxmox has configured with an image, and which guests run on this host.

// guest is one whose configuration has an image attached, or about to be attached.
type guest struct {
	id   int
	node string // has its configuration; "" if no known node is on that host
	lock string // Proxmox's, such as "migrate"

	attached bool // a drive has the image
	plugging bool // a further drive has it as a pending change, as during a hot-plug
}

// mayRunOn reports whether Proxmox may be running the guest on a node. A migration's target is recorded nowhere.
func (g guest) mayRunOn(node string) bool {
	return g.node == node || g.node == "" || g.lock == "migrate"
}

// guestsOf reads the configurations of all guests, and returns those with an image. Without Proxmox there are none.
func (n *Node) guestsOf(name imageName) (guests []guest, err error) {
	configs, err := n.proxmox.GuestConfigs(0)
	if len(configs) == 0 || err != nil {
		return nil, err
	}
	layouts, err := n.proxmox.Layouts()
	if err != nil {
		return nil, err
	}
	nodes := n.Known().Nodes
	for _, id := range slices.Sorted(maps.Keys(configs)) {
		c := configs[id]
		current, pending := drivesWith(name, c, layouts), drivesWith(name, c.Pending(), layouts)
		if len(current)+len(pending) == 0 {
			continue
		}
		g := guest{id: id, lock: c.Value("lock"), attached: len(current) > 0}
		g.plugging = slices.ContainsFunc(pending, func(key string) bool { return !slices.Contains(current, key) })
		if at := slices.IndexFunc(nodes, func(node replica.NodeStatus) bool { return node.IsOn(c.Node) }); at >= 0 {
			g.node = nodes[at].Name
		}
		guests = append(guests, g)
	}
	return guests, nil
}

// drivesWith returns the keys of the drives that have an image, through any storage and by either of its IDs.
func drivesWith(name imageName, c pve.GuestConfig, layouts []pve.Layout) (keys []string) {
	for _, d := range c.Disks() {
		for _, l := range layouts {
			if l.Storage != d.Storage || d.Unused() {
				continue
			}
			if file, _ := l.Path(d.Volname); nameOf(l.Volume, file) == name {
				keys = append(keys, d.Key)
			}
		}
	}
	return keys
}

// runningGuests lists the guests whose control group on this host has a process. That includes those which Proxmox no
// longer shows, and those which use the mount. It needs version 2 of control groups, Proxmox's default.
func (n *Node) runningGuests() (ids []int) {
	for _, pattern := range []string{"qemu.slice/*.scope", "lxc/*"} {
		groups, _ := fs.Glob(n.cgroups, pattern) // only a malformed pattern is an error
		for _, group := range groups {
			id, err := strconv.Atoi(strings.TrimSuffix(path.Base(group), ".scope"))
			if err != nil {
				continue
			}
			if events, _ := fs.ReadFile(n.cgroups, group+"/cgroup.events"); bytes.Contains(events, []byte("populated 1")) {
				ids = append(ids, id)
			}
		}
	}
	return ids
}

func (n *Node) answerRunning(context.Context, string, struct{}) ([]int, error) {
	return n.runningGuests(), nil
}
