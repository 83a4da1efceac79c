package protect

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"

	"trinas/agent/pve"
	"trinas/replica"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// Standalone disks belong to a number that is no guest in Proxmox, like the persistent volumes of Kubernetes.
// They share that number's points, but are independent of each other: they come and go at any time, need no
// common moment, and are restored one by one.

// maxStandalone bounds those of one number in one volume, and with that the size of a point's record.
const maxStandalone = 1024

// withoutRemoved returns those of the volume's disks that may still exist.
func (v guestVolume) withoutRemoved(ctx context.Context, disks []Disk) []Disk {
	return slices.DeleteFunc(slices.Clone(disks), func(d Disk) bool {
		_, err := v.Do(ctx, volume.Op{Kind: volume.GetAttr, File: d.File, Gen: d.Gen})
		return errors.Is(err, syscall.ESTALE)
	})
}

// snapshotInBatches takes snapshots of more disks than one entry holds. It holds back no writes. It returns
// the disks that were not removed meanwhile.
func (v guestVolume) snapshotInBatches(ctx context.Context, name string, disks []Disk) (taken []Disk, err error) {
	for batch := range slices.Chunk(disks, volume.MaxTogether) {
		for len(batch) > 0 {
			err := v.node.SnapshotAcross(ctx, name, Guest{Disks: batch}.Parts(pathOf))
			if err == nil {
				break
			}
			left := v.withoutRemoved(ctx, batch)
			if !errors.Is(err, replica.ErrNoSnapshot) || len(left) == len(batch) {
				return nil, err
			}
			batch = left
		}
		taken = append(taken, batch...)
	}
	return taken, nil
}

// isStandalone needs an inventory of all guests.
func (inv inventory) isStandalone(d Disk) bool {
	return GuestOf(string(d.Path)) != "" && inv.config(d.owner()) == nil
}

// withoutStandalone excludes from a guest's scheduled point the standalone disks that have backup=0 and a
// schedule of their own. The points of two schedules would use up their layers.
func (r *round) withoutStandalone(g Guest) Guest {
	if g.Config == nil {
		return g
	}
	rest, entries, excludes := g, g.Config.Disks(), false
	rest.Disks = slices.Clone(g.Disks)
	for i, d := range g.Disks {
		if !d.Backing { // backing files follow their image
			excludes = r.inv.isStandalone(d) && r.guests[d.owner()].Unprotected == "" &&
				slices.ContainsFunc(entries, func(e pve.ConfigDisk) bool { return e.Source == d.Source && e.NoBackup })
		}
		if excludes {
			own, _ := r.scheduleOf(Guest{ID: d.owner(), Volumes: []volume.ID{d.Volume}, Disks: []Disk{d}})
			rest.Disks[i].Excluded = d.Excluded || own != nil
		}
	}
	if !slices.ContainsFunc(rest.protected(), func(d Disk) bool { return d.Volume == r.ID }) { // a point's home has a disk
		return g
	}
	return rest
}

// keepOnly reduces a saved number to one of its standalone disks.
func (g *savedGuest) keepOnly(file text.Name) error {
	if g.Config != nil {
		return errors.New("--disk is only for a number that is no guest in Proxmox: restore a copy of the guest with --as NUMBER, and reassign its disk")
	}
	g.Disks = slices.DeleteFunc(g.Disks, func(d Disk) bool { return d.Path != file })
	if g.pieces = slices.DeleteFunc(g.pieces, func(p piece) bool { return p.Path != file }); len(g.pieces) == 0 {
		return fmt.Errorf("%s had another name at that time: get it with trinas image clone --snapshot", file)
	}
	return nil
}
