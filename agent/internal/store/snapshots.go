package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"trinas/replica/volume"
)

// OtherWait is how long a volume may delay work that can do without it.
const OtherWait = 10 * time.Second

// Snapshot is a snapshot in one of the cluster's volumes.
type Snapshot struct {
	In Volume
	volume.NamedSnapshot
}

// Time returns when the snapshot was taken, by its primary's clock.
func (s Snapshot) Time() time.Time { return time.Unix(0, s.Created).UTC() }

// Snapshots lists those of the volume's snapshots whose names begin with prefix, the oldest first.
func (v Volume) Snapshots(ctx context.Context, prefix string) (list []Snapshot, err error) {
	all, err := v.Node.SnapshotsNamed(ctx, v.ID, prefix)
	for _, s := range all {
		list = append(list, Snapshot{v, s})
	}
	return list, err
}

// Others returns the cluster's other volumes.
func (v Volume) Others() []Volume {
	return slices.DeleteFunc(v.Volumes(), func(other Volume) bool { return other.ID == v.ID })
}

// ByID returns a volume that the node knows, or else one that fails each operation. It never waits.
func (c *Client) ByID(id volume.ID) (v Volume, exists bool) {
	all := c.Volumes()
	if at := slices.IndexFunc(all, func(v Volume) bool { return v.ID == id }); at >= 0 {
		return all[at], true
	}
	return Volume{c, id, fmt.Sprintf("#%d", id)}, false
}

// Briefly calls do for a volume that may be out of service, and gives up after OtherWait. The error names
// the volume.
func (v Volume) Briefly(ctx context.Context, do func(context.Context) error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, OtherWait)
	defer cancel()
	if primary, _ := v.Node.Primary(v.Name); primary == "" {
		_, err = v.Open(ctx, v.Name)
	}
	if err == nil {
		err = do(ctx)
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("volume %s does not answer: see trinas status", v.Name)
	} else if err != nil {
		return fmt.Errorf("volume %s: %w", v.Name, err)
	}
	return nil
}

// VolumesOf returns the volumes of some snapshots, in the order of their first appearance.
func VolumesOf(list []Snapshot) (volumes []Volume) {
	for _, s := range list {
		if !slices.ContainsFunc(volumes, func(v Volume) bool { return v.ID == s.In.ID }) {
			volumes = append(volumes, s.In)
		}
	}
	return volumes
}

// DeleteSnapshots deletes snapshots of one name, in the order of VolumesOf. It is no error if another node
// was quicker.
func DeleteSnapshots(ctx context.Context, list ...Snapshot) error {
	for _, v := range VolumesOf(list) {
		var files []volume.FileRef
		for _, s := range list {
			if s.In.ID == v.ID {
				files = append(files, volume.FileRef{File: s.File, Gen: s.Gen})
			}
		}
		for together := range slices.Chunk(files, volume.MaxTogether) {
			_, err := v.Do(ctx, volume.Op{Kind: volume.DeleteSnapshot, Name: list[0].Name, Files: together})
			if err != nil && !errors.Is(err, syscall.ENOENT) {
				return fmt.Errorf("delete %s in volume %s: %w", list[0].Name, v.Name, err)
			}
		}
	}
	return nil
}
