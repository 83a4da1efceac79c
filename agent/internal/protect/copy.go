package protect

import (
	"context"
	"fmt"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/store"
	"trinas/replica"
	"trinas/replica/volume"
)

// This file is what a mirror needs: the guests at its source, and the restore of a copy.

// Guests returns a volume's guests by number, or only the one with that number. Each has all the
// files that it needs to run at another site.
func (s *Service) Guests(ctx context.Context, v store.Volume, only string) (map[string]Guest, error) {
	inv, err := s.readInventory(only)
	if err != nil {
		return nil, err
	}
	inv.forMirror = true
	guests, err := guestVolume{s, v}.guests(ctx, inv)
	for id, g := range guests {
		if g.Disks = g.attached(); len(g.Disks) > 0 {
			guests[id] = g
		} else {
			delete(guests, id)
		}
	}
	return guests, err
}

// Existing returns those of some guests that Proxmox still has, on whatever storage.
func (s *Service) Existing(guests map[string]Identity) (ids []string, err error) {
	inv, err := s.readInventory("")
	for id, identity := range guests {
		if c := inv.config(id); c != nil && !guestOfConfig(*c).Changing() && IdentityOf(c, nil).Same(identity) {
			ids = append(ids, id)
		}
	}
	return ids, err
}

// Copy is a guest that has arrived from another site. The caller has made it safe to run here.
type Copy struct {
	Volume   store.Volume
	Snapshot string // the name of its disks' snapshots
	Time     time.Time
	Guest    Guest     // its disks have the paths and volume IDs that they are to get
	Patches  [][]Patch // by disk

	As      string // the number of a test copy, or ""
	Replace bool   // a guest with its number may be replaced
	Other   bool   // even if that is another guest
	Stopped bool   // that guest is known not to run, even if its disks are active
}

// Patch is a change to a disk's clone, before the guest gets it.
type Patch struct {
	Offset uint64
	Data   []byte
}

// RestoreCopy is Restore for a Copy.
func (s *Service) RestoreCopy(ctx context.Context, c Copy, dryRun bool) (out control.Restored, err error) {
	r := restoration{source: source{guestVolume: guestVolume{s, c.Volume}, id: c.Snapshot, time: c.Time}, saved: c.Guest, replaceOther: c.Other}
	var pieces []piece
	for i, d := range c.Guest.Disks {
		pieces = append(pieces, piece{Disk: d, from: replica.Snapshot{Name: c.Snapshot, File: d.File, Gen: d.Gen}, patches: c.Patches[i]})
	}
	out, err = r.plan(ctx, pieces, c.As, c.Replace)
	if err != nil || dryRun && c.Stopped {
		return out, err
	}
	if c.Stopped {
		err = r.deactivateAll(ctx)
	}
	if err == nil {
		err = r.checkStopped(ctx)
	}
	if err == nil && !dryRun {
		out.Undo, err = r.run(ctx)
	}
	return out, err
}

// deactivateAll ends the activations that a power failure has left, and fences their nodes.
func (r *restoration) deactivateAll(ctx context.Context) error {
	for _, d := range r.affected().Disks {
		state, err := r.node.ImageState(ctx, r.Name, string(d.Path))
		if err == nil && len(state.Writers) > 0 {
			if _, err = r.node.TakeOver(ctx, r.Name, string(d.Path), state.Writers); err == nil {
				err = r.node.Deactivate(ctx, r.Name, string(d.Path))
			}
		}
		if err != nil {
			return fmt.Errorf("deactivate %s: %w", d.Path, err)
		}
	}
	return nil
}

func (v guestVolume) patch(ctx context.Context, file string, patches []Patch) error {
	for _, p := range patches {
		attr, err := v.Find(ctx, file)
		if err == nil {
			_, err = v.Do(ctx, volume.Op{Kind: volume.Write, File: attr.File, Gen: attr.Gen, Offset: p.Offset, Data: p.Data})
		}
		if err != nil {
			return err
		}
	}
	return nil
}
