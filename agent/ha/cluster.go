// Package ha combines the state of Proxmox HA with the state of trinas. It reports where each guest
// on a volume can run, and which HA settings matter. If the admin enables them, Evacuator puts this
// node into maintenance mode, and Killer kills blocked guests so that HA restarts them elsewhere.
//
// It must never kill a process that it has not identified, and it makes no decisions about volumes.
//
// Floor 5.
package ha

import (
	"fmt"
	"slices"
	"strings"

	"trinas/agent/pve"
)

// Cluster holds the configuration and the state of HA, as read from /etc/pve.
type Cluster struct {
	Nodes          []string // Proxmox's, sorted
	Resources      []pve.Resource
	Affinities     []pve.Affinity
	Apart          [][]string // resources, by SID, of which no two may be on one node
	Manager        pve.ManagerStatus
	ShutdownPolicy string
	Storages       []pve.Storage
	Guests         []pve.Guest

	// pve.Rules explains these.
	Together            [][]string
	NotUnderstood       []string
	ruleNames, avoiding []string
	// UsesGroups reports that HA takes groups instead of rules, as in Proxmox VE 8.
	UsesGroups bool
}

// Read reads the files.
func Read(dir pve.Dir) (c Cluster, err error) {
	if c, err = readShared(dir); err == nil {
		c.Guests, err = dir.Guests()
	}
	return c, err
}

// readShared reads all but the guests' configurations.
func readShared(dir pve.Dir) (c Cluster, err error) {
	if c.Nodes, err = dir.Nodes(); err != nil {
		return c, err
	}
	if c.Resources, err = dir.Resources(); err != nil {
		return c, err
	}
	rules, err := dir.Rules(c.Resources)
	if err != nil {
		return c, err
	}
	c.Affinities, c.Apart, c.Together, c.NotUnderstood = rules.Affinities, rules.Apart, rules.Together, rules.NotUnderstood
	c.ruleNames, c.avoiding, c.UsesGroups = rules.Names, rules.Avoiding, rules.HasGroups
	if c.Manager, err = dir.ManagerStatus(); err != nil {
		return c, err
	}
	if c.ShutdownPolicy, err = dir.ShutdownPolicy(); err != nil {
		return c, err
	}
	c.Storages, err = dir.Storages()
	return c, err
}

// Command is the program that configures HA.
const Command = "ha-manager"

// armCommand undoes "ha-manager crm-command disarm-ha".
const armCommand = "ha-manager crm-command arm-ha"

// Disarmed describes a disarmed HA, and how to arm it again. mode is "freeze" or "ignore".
func Disarmed(mode string) string {
	return fmt.Sprintf("HA is disarmed (%s) and starts, moves and fences nothing until: %s", mode, armCommand)
}

// managed is a guest that HA manages and that has disks on storages of trinas.
type managed struct {
	pve.Resource
	pve.Guest
	disks []disk // on trinas
}

// disk is a guest's disk, with its storage.
type disk struct {
	pve.Storage
	path string // from the volume's root
}

// managed returns the guests that HA manages on trinas, in the order of Resources.
func (c *Cluster) managed() []managed {
	var out []managed
	for _, r := range c.Resources {
		i := slices.IndexFunc(c.Guests, func(g pve.Guest) bool { return g.SID == r.SID })
		if i < 0 {
			continue // its configuration is gone
		}
		if m := (managed{r, c.Guests[i], disksOf(c.Guests[i], c.Storages)}); len(m.disks) > 0 {
			out = append(out, m)
		}
	}
	return out
}

// disksOf returns those of a guest's disks that are on one of the storages.
func disksOf(g pve.Guest, storages []pve.Storage) (disks []disk) {
	for _, d := range g.Disks {
		if at := slices.IndexFunc(storages, func(s pve.Storage) bool { return s.ID == d.Storage }); at >= 0 {
			disks = append(disks, disk{storages[at], d.Path})
		}
	}
	return disks
}

// volumes lists the volumes of the guest's disks, each once.
func (m *managed) volumes() []string {
	var out []string
	for _, d := range m.disks {
		if !slices.Contains(out, d.Volume) {
			out = append(out, d.Volume)
		}
	}
	return out
}

// members returns the nodes that HA may use at some time. Nodes also has the directories that removed
// nodes have left behind.
func (c *Cluster) members() []string {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(node string) bool {
		state, known := c.Manager.Nodes[node]
		return len(c.Manager.Nodes) > 0 && (!known || state == "gone")
	})
}

// storageReasons lists the guest's storages that the node does not have. HA ignores them.
func (m *managed) storageReasons(node string) (reasons []string) {
	for _, d := range m.disks {
		reason := fmt.Sprintf("storage %s is for %s only", d.ID, strings.Join(d.Nodes, ", "))
		if len(d.Nodes) > 0 && !slices.Contains(d.Nodes, node) && !slices.Contains(reasons, reason) {
			reasons = append(reasons, reason)
		}
	}
	return reasons
}
