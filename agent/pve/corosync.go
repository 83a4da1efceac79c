package pve

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Corosync holds the parts of corosync.conf(5) that trinas uses.
type Corosync struct {
	// Nodes are in the order in which a QDevice prefers them when the cluster splits in halves: by quorum.device.net.tie_breaker, which is
	// "lowest" (the default), "highest" or a node's ID (corosync-qdevice(8)).
	Nodes []CorosyncNode
}

// CorosyncNode is an entry of the node list.
type CorosyncNode struct {
	Name string
	ID   uint64
	// Addresses are IP addresses or host names, with the highest link first. Corosync itself prefers the
	// lowest link, unless priorities are set.
	Addresses []string
}

// Node finds a node by its name, ignoring case.
func (c Corosync) Node(name string) CorosyncNode {
	if i := slices.IndexFunc(c.Nodes, func(n CorosyncNode) bool { return strings.EqualFold(n.Name, name) }); i >= 0 {
		return c.Nodes[i]
	}
	return CorosyncNode{}
}

// Corosync reads the configuration. The error matches fs.ErrNotExist on a node without a cluster.
func (d Dir) Corosync() (Corosync, error) {
	raw, err := d.files().read("corosync.conf")
	if err != nil {
		return Corosync{}, fmt.Errorf("read %s/corosync.conf: %w", d, err)
	}
	return parseCorosync(string(raw)), nil
}

var ringKey = regexp.MustCompile(`^ring([0-7])_addr$`)

// parseCorosync skips lines that it does not understand, because corosync has accepted the file. A line is
// "NAME {", "KEY: VALUE", "}" or a comment.
func parseCorosync(text string) (c Corosync) {
	var path []string
	var rings [8]string
	var node CorosyncNode
	tieBreaker := ""
	for line := range strings.Lines(strings.TrimPrefix(text, "\uFEFF")) {
		line = strings.TrimSpace(line)
		section := strings.Join(path, ".")
		key, value, _ := strings.Cut(line, ":")
		key, value = strings.TrimSpace(key), strings.TrimSpace(value)
		switch ring := ringKey.FindStringSubmatch(key); {
		case strings.HasPrefix(line, "#"):
		case strings.HasSuffix(line, "{"):
			path = append(path, strings.TrimSpace(strings.TrimSuffix(line, "{")))
		case line == "}" && len(path) > 0:
			if path = path[:len(path)-1]; section == "nodelist.node" {
				node.Name = cmp.Or(node.Name, rings[0]) // as in Proxmox
				node.Addresses = slices.DeleteFunc(slices.Clone(rings[:]), func(addr string) bool { return addr == "" })
				slices.Reverse(node.Addresses)
				c.Nodes = append(c.Nodes, node)
				node, rings = CorosyncNode{}, [8]string{}
			}
		case section == "quorum.device.net" && key == "tie_breaker":
			tieBreaker = value
		case section != "nodelist.node":
		case key == "name":
			node.Name = value
		case key == "nodeid":
			node.ID, _ = strconv.ParseUint(value, 10, 32) // 0 if it is no number
		case ring != nil:
			rings[ring[1][0]-'0'] = value
		}
	}
	slices.SortStableFunc(c.Nodes, func(a, b CorosyncNode) int { return cmp.Compare(a.ID, b.ID) })
	if tieBreaker == "highest" {
		slices.Reverse(c.Nodes)
	}
	if i := slices.IndexFunc(c.Nodes, func(n CorosyncNode) bool { return strconv.FormatUint(n.ID, 10) == tieBreaker }); i > 0 {
		c.Nodes = slices.Concat(c.Nodes[i:i+1], c.Nodes[:i], c.Nodes[i+1:])
	}
	return c
}
