package protect

import (
	"context"
	"slices"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/store"
	"trinas/replica/volume"
)

// This file is what a mirror needs: the guests at its source, and the restore of a copy.

// Guests returns the guests that have a disk in a volume, by number, or only the one with that number. Each
// has all the files that it needs to run at another site, in whatever volume.
func (s *Service) Guests(ctx context.Context, v store.Volume, only string) (map[string]Guest, error) {
	inv, err := s.readInventory(only)
	if err != nil {
		return nil, err
	}
	inv.forMirror = true
	guests, err := guestVolume{s, v}.guests(ctx, inv)
	for id, g := range guests {
		if g.Disks = g.protected(); slices.ContainsFunc(g.Disks, func(d Disk) bool { return d.Volume == v.ID && slices.Contains(g.Volumes, v.ID) }) {
			guests[id] = g
		} else {
			delete(guests, id)
		}
	}
	return guests, err
}

// VolumesOf returns the volumes in which a guest's configuration has protected disks. It asks no volume.
func (s *Service) VolumesOf(guest string) ([]volume.ID, error) {
	inv, err := s.readInventory(guest)
	if c := inv.config(guest); c != nil {
		return inv.volumesOf(*c), err
	}
	return nil, err
}

// Existing returns those of some guests that Proxmox still has, on whatever storage.
func (s *Service) Existing(guests map[string]Identity) (ids []string, err error) {
	inv, err := s.readInventory("")
	for id, identity := range guests {
		if c := inv.config(id); c != nil && !inv.guestOf(*c).Changing() && IdentityOf(c, nil).Same(identity) {
			ids = append(ids, id)
		}
	}
	return ids, err
}

// Copy is a guest that has arrived from another site. The caller has made it safe to run here.
type Copy struct {
	Volume   store.Volume // of the mirror
	Snapshot string       // the name of its disks' snapshots
	Time     time.Time
	Guest    Guest     // its disks have the paths and volume IDs that they are to get
	Patches  [][]Patch // by disk
	Returns  bool      // it may replace the guest that has its number
	Missing  []string  // the disks that this site has lost, as in control.Restored
	Absence  error     // of a volume that may have them
}

// Patch is a change to a disk's clone, before the guest gets it.
type Patch struct {
	Offset uint64
	Data   []byte
}

// RestoreCopy is Restore for a Copy.
func (s *Service) RestoreCopy(ctx context.Context, c Copy, req control.RestoreRequest) (out control.Restored, err error) {
	saved := savedGuest{Guest: c.Guest, mirrored: true, returns: c.Returns, missing: c.Missing}
	if c.Absence != nil {
		saved.obstacles = []string{c.Absence.Error()}
	}
	for i, d := range c.Guest.Disks {
		saved.pieces = append(saved.pieces, piece{Disk: d, in: s.volumeOf(d), from: volume.SnapshotRef{Name: c.Snapshot, File: d.File, Gen: d.Gen}, patches: c.Patches[i]})
	}
	return source{guestVolume: guestVolume{s, c.Volume}, id: c.Snapshot, time: c.Time}.restoreGuest(ctx, saved, req)
}
