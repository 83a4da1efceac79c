package local

import (
	"context"
	"fmt"
	"slices"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/internal/datadir"
	"trinas/replica/volume"
)

// A node that replaces another one can inherit that node's pool. Each replica there is the starting point of this
// node's first resync, like one that has outlasted its log. It has no vote to forget, because this node has never
// been a member with it.

// inheritedFile marks the directory of such a replica until it is opened.
const inheritedFile = "inherited"

// AddPool adds a named pool. See replica.Node.AddPool.
func (sv *Supervisor) AddPool(ctx context.Context, name, path string) error {
	return sv.Pools.Add(ctx, name, path, func(node uint64, dir disk.FS) error {
		s, err := sv.Cluster.Current(ctx)
		if err != nil {
			return err
		}
		// After a forced recovery, the node's replicas may have another history.
		if m := s.Node(node); m == nil || !m.Leaving || m.Lost != 0 || sv.IsConnected(node) {
			return fmt.Errorf("%s belongs to another node, which is not being replaced: choose another directory, or delete that if nothing needs it", dir.Path("."))
		}
		ids, err := volumesIn(dir)
		for id := range ids {
			if err == nil {
				err = disk.ReplaceFile(dir.Sub(datadir.VolumeDir(id)), inheritedFile, nil)
			}
		}
		return err
	})
}

// awaitsReplacement reports whether an inherited replica may still be needed, because its volume has a replica on
// a node that is leaving. That also keeps the data of a volume whose only replica it is.
func awaitsReplacement(s *cluster.State, id volume.ID, dir disk.FS) bool {
	v := s.VolumeByID(id)
	return v != nil && !isMissing(dir, datadir.VolumeDir(id)+"/"+inheritedFile) && slices.ContainsFunc(slices.Concat(v.Replicas, v.Leaving), func(node uint64) bool {
		m := s.Node(node)
		return m == nil || m.Leaving
	})
}

// takeInherited durably removes the mark of an inherited replica, before this node can vote with it.
func takeInherited(fsys disk.FS) error {
	if err := fsys.Remove(inheritedFile); err != nil {
		return err
	}
	return fsys.SyncDir(".")
}

// sweepInherited has the pools swept again after a change of the cluster state, while they have such replicas.
func (sv *Supervisor) sweepInherited() {
	if sv.keepsInherited.Swap(false) {
		for _, p := range sv.Pools.List()[1:] {
			p.NeedsSweep.Store(true)
		}
	}
}
