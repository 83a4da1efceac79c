package catalog

import (
	"fmt"
	"slices"

	"trinas/replica/cluster"
	"trinas/replica/volume"
)

// These lookups use the local copy of the state, and never wait.

// Volume returns a volume, or nil.
func (c *Catalog) Volume(id volume.ID) *cluster.Volume {
	s := c.State()
	return s.VolumeByID(id)
}

// VolumeNamed returns a volume, or nil.
func (c *Catalog) VolumeNamed(name string) *cluster.Volume {
	s := c.State()
	return s.Volume(name)
}

// VolumeName returns a volume's name for use in messages.
func (c *Catalog) VolumeName(id volume.ID) string {
	if v := c.Volume(id); v != nil {
		return v.Name
	}
	return fmt.Sprintf("volume %d", id)
}

// NodeName returns a node's name for use in messages.
func (c *Catalog) NodeName(id uint64) string {
	s := c.State()
	if m := s.Node(id); m != nil {
		return m.Name
	}
	for _, m := range c.Joined {
		if m.ID == id {
			return m.Name
		}
	}
	return fmt.Sprintf("node %d", id)
}

// NodeNames returns the names of nodes. The result is never nil, which JSON would encode as null.
func (c *Catalog) NodeNames(ids []uint64) []string { return nodeNames(c, ids) }

// WriterNames is NodeNames for node IDs in the form that operations carry.
func (c *Catalog) WriterNames(ids []uint16) []string { return nodeNames(c, ids) }

func nodeNames[ID uint16 | uint64](c *Catalog, ids []ID) []string {
	names := []string{}
	for _, id := range ids {
		names = append(names, c.NodeName(uint64(id)))
	}
	return names
}

// Settings returns a volume's settings. The caller must not modify them.
func (c *Catalog) Settings(id volume.ID) map[string]string {
	if v := c.Volume(id); v != nil {
		return v.Settings
	}
	return nil
}

// AssignedTo returns the volumes of which a node should have a replica.
func (c *Catalog) AssignedTo(node uint64) []cluster.Volume {
	return slices.DeleteFunc(slices.Clone(c.State().Volumes), func(v cluster.Volume) bool {
		return !slices.Contains(v.Replicas, node) && !slices.Contains(v.Leaving, node)
	})
}

// GroupSubject names a group in a sentence.
func (c *Catalog) GroupSubject(id uint64) string {
	if id == cluster.Group {
		return "the cluster's state"
	}
	return "volume " + c.VolumeName(volume.ID(id))
}
