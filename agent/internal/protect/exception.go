package protect

import (
	"context"
	"encoding/json"
	"slices"
	"strings"

	"trinas/agent/internal/store"
	"trinas/replica/cluster"
	"trinas/replica/volume"
)

// A guest's exception belongs to the guest that had the number when it was made. That guest's Identity
// is stored under cluster.GuestPrefix. Without it, the exception is that of any guest.

// exceptions returns the numbers that have one.
func exceptions(settings map[string]string) (ids []string) {
	for key := range settings {
		if id, found := strings.CutPrefix(key, cluster.PointsPrefix); found {
			ids = append(ids, id)
		}
	}
	return ids
}

// scheduleOf returns the schedule that a guest follows, or nil, and the volume that has it. An exception in any
// of its volumes comes first, and of those one that ends its points. Otherwise the first of its volumes with a
// schedule decides. That is the volume of its system disk, if that has one.
func (s *Service) scheduleOf(g Guest) (found *schedule, home volume.ID) {
	isException := false
	for _, id := range g.Volumes {
		switch its, excepted := scheduleIn(s.node.Settings(id), id, g); {
		case excepted && its == nil:
			return nil, id
		case excepted && !isException, its != nil && found == nil:
			found, home, isException = its, id, excepted
		}
	}
	return found, home
}

// homeOf returns the volume for the record of a guest's point. The guest has a protected disk there.
func (s *Service) homeOf(g Guest) guestVolume {
	_, home := s.scheduleOf(g)
	if home == 0 && len(g.Volumes) > 0 { // the system disk can then be restored without the other volumes
		home = g.Volumes[0]
	}
	disks := g.protected()
	return guestVolume{s, s.volumeOf(disks[max(0, slices.IndexFunc(disks, func(d Disk) bool { return d.Volume == home }))])}
}

// scheduleIn returns one volume's schedule for a guest or nil, and whether that is an exception.
func scheduleIn(settings map[string]string, id volume.ID, g Guest) (s *schedule, excepted bool) {
	value, excepted := settings[cluster.PointsPrefix+g.ID]
	var owner Identity
	if excepted && json.Unmarshal([]byte(settings[cluster.GuestPrefix+g.ID]), &owner) == nil {
		excepted = owner.Same(g.IdentityIn(id))
	}
	if !excepted {
		value = settings[cluster.PointsSetting]
	}
	return decodeSchedule(value), excepted
}

// bindException ties a number's exception to a guest, unless Proxmox is still changing that guest.
func (v guestVolume) bindException(ctx context.Context, g Guest) error {
	raw, err := json.Marshal(g.IdentityIn(v.ID))
	if err != nil || g.Config == nil || g.Changing() || g.incomplete || v.node.Settings(v.ID)[cluster.GuestPrefix+g.ID] == string(raw) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, store.PrimaryWait) // the volume may be served while the cluster's state is not
	defer cancel()
	return v.node.ChangeSetting(ctx, v.Name, cluster.GuestPrefix+g.ID, string(raw))
}

// rebindException ties an exception that an admin has just changed to the guest that has its number
// now. If there is none, the first round after its creation does that.
func (s *Service) rebindException(ctx context.Context, name, id string, exists bool) error {
	if err := s.node.ChangeSetting(ctx, name, cluster.GuestPrefix+id, ""); err != nil || !exists || s.node.IsWitness() {
		return err
	}
	inv, err := s.readInventory(id)
	if err != nil || inv.config(id) == nil {
		return err
	}
	v, err := s.open(ctx, name)
	if err != nil {
		return err
	}
	guests, err := v.guests(ctx, inv)
	if g, found := guests[id]; found {
		err = v.bindException(ctx, g)
	}
	return err
}
