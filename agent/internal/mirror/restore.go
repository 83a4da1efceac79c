package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"time"

	"trinas/agent/control"
	"trinas/agent/image"
	"trinas/agent/internal/guestformat"
	"trinas/agent/internal/protect"
	"trinas/agent/internal/store"
	"trinas/agent/pve"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// RestoreCopy implements control.Mirrorer. The guest gets clones, so nothing that it writes changes a copy.
func (s *Service) RestoreCopy(ctx context.Context, req control.RestoreRequest) (control.Restored, error) {
	if err := cmp.Or(protect.CheckGuest(req.Guest, false), protect.CheckGuest(req.As, true), checkBridges(req.Bridges)); err != nil {
		return control.Restored{}, err
	}
	if req.Disk != "" {
		return control.Restored{}, errors.New("--disk does not apply to a mirror: get one disk with trinas image export --mirror")
	}
	if req.Takeover == (req.As != "") {
		return control.Restored{}, fmt.Errorf("a mirror's guest is either tested or taken over: add --as NUMBER, or run trinas mirror takeover %.64s --guest %s", req.Mirror, req.Guest)
	}
	m, err := s.findMirror(ctx, req.Mirror)
	if err != nil {
		return control.Restored{}, err
	}
	out, err := s.restore(ctx, m, req)
	if err != nil {
		return out, fmt.Errorf("restore guest %s/%s: %w", m.settings.Name, req.Guest, err)
	}
	if !req.DryRun {
		s.Log.Info("a guest was restored", "event", "guest-restored", "volume", m.Name, "guest", m.settings.Name+"/"+req.Guest, "from", out.From, "as", out.Guest)
	}
	return out, nil
}

func (s *Service) restore(ctx context.Context, m mirror, req control.RestoreRequest) (out control.Restored, err error) {
	shelf, err := m.readShelf(ctx, req.Guest)
	if err != nil {
		return out, err
	}
	copies, err := shelf.copiesUntil(req)
	if err != nil {
		return out, err
	}
	c := protect.Copy{Volume: m.Volume}
	if req.Takeover { // only a guest that returns replaces one
		if c.Returns, err = m.isMarked(ctx, awayDir, req.Guest); err != nil {
			return out, err
		}
	}
	dryRun := req
	dryRun.DryRun = true
	notes, lostIDMap, err := s.localize(ctx, m, shelf, newest(copies), req, &c)
	if err == nil {
		out, err = s.Protect.RestoreCopy(ctx, c, dryRun)
	}
	if err == nil && !req.DryRun && req.Takeover {
		out, err = s.takeOver(ctx, m, c, req)
	} else if err == nil && !req.DryRun {
		out, err = s.Protect.RestoreCopy(ctx, c, req)
	}
	if err != nil {
		return out, err
	}
	out.Notes, out.LastRunning = append(notes, out.Notes...), m.lastRunning(ctx, copies)
	out.NoStart = lostIDMap
	return out, nil
}

// takeOver records the takeover before the guest can run, so that the source will hear of it.
func (s *Service) takeOver(ctx context.Context, m mirror, c protect.Copy, req control.RestoreRequest) (out control.Restored, err error) {
	if err = m.mark(ctx, takenDir, c.Guest.ID); err == nil {
		err = m.mark(ctx, untoldDir, c.Guest.ID)
	}
	if err == nil {
		out, err = s.Protect.RestoreCopy(ctx, c, req)
	}
	if err == nil {
		if err = m.removeAll(ctx, path.Join(awayDir, c.Guest.ID)); err != nil {
			err = fmt.Errorf("%w: %w", control.ErrPartlyRestored, err)
		}
	}
	return out, err
}

// copiesUntil returns a guest's copies up to the one that a request selects.
func (s shelf) copiesUntil(req control.RestoreRequest) ([]point, error) {
	copies := s.current
	if req.From != "" { // only its ID selects a copy of a former guest
		copies = s.all()
	}
	at := -1
	for i, c := range copies {
		closer := !c.time.After(req.At) && (at < 0 || !c.time.Before(copies[at].time))
		if c.name == req.From || req.From == "" && (req.At.IsZero() || closer) {
			at = i
		}
	}
	switch {
	case at >= 0:
		return copies[:at+1], nil
	case len(copies) == 0 && len(s.former) > 0:
		return nil, fmt.Errorf("it has no copy yet, only an earlier guest with its number has: see trinas points %s/%s, and give a copy's ID to --at", req.Mirror, req.Guest)
	case len(copies) == 0:
		return nil, errors.New("it has no copy: see trinas mirror status")
	}
	return nil, fmt.Errorf("it has no such copy, or none that old: see trinas points %s/%s", req.Mirror, req.Guest)
}

// lastRunning looks at the last copies only. A guest that is shut down gets one or two more.
func (p pair) lastRunning(ctx context.Context, copies []point) time.Time {
	for _, c := range slices.Backward(copies[max(0, len(copies)-3):]) {
		var m manifest
		if p.Read(ctx, p.path(copiesDir, c.guest, c.id), &m) == nil && m.Running {
			return c.time
		}
	}
	return time.Time{}
}

// localize describes a copy as a guest of this cluster, without anything that reaches beyond its own
// disks. Of a disk's path it takes only the file name.
func (s *Service) localize(ctx context.Context, m mirror, all shelf, from point, req control.RestoreRequest, c *protect.Copy) (notes []string, lostIDMap bool, err error) {
	saved, err := m.readCopy(ctx, from)
	if err != nil {
		return nil, false, err
	}
	saved.Disks = slices.DeleteFunc(saved.Disks, func(d manifestDisk) bool {
		isLost := from.disk(d.Path) == nil
		if isLost {
			c.Missing = append(c.Missing, fmt.Sprintf("%s (%s)", cmp.Or(clip(protect.KeyOf(saved.Config, d.Source)), "a file"), clip(d.Path)))
			c.Absence = from.unknown
		}
		return isLost
	})
	backing, err := checkImages(ctx, from, saved.Disks)
	if err != nil {
		return nil, false, err
	}
	layouts := map[volume.ID]pve.Layout{}
	for _, v := range store.VolumesOf(from.disks) {
		if layouts[v.ID], err = s.layoutOf(v.Name, saved.Config != nil); err != nil {
			return nil, false, err
		}
	}
	if note := m.ownerNote(ctx, all, from, saved); note != "" {
		notes = append(notes, note)
	}
	if m.isFuture(from.time) {
		notes = append(notes, "The time of this copy is wrong, because this site's clock was ahead when it was made.")
	}
	if bad := describeBad(from.name, saved.damagedDisks()); bad != nil {
		notes = append(notes, fmt.Sprintf("Reads of some blocks fail until they are overwritten, because %s.", bad))
	}
	c.Snapshot, c.Time, c.Guest.ID = from.name, from.time, from.guest
	filter := configFilter{volumes: map[string]string{}, bridges: withBridges(m.settings.Bridges, req.Bridges), privileged: req.Privileged}
	vmid, _ := strconv.Atoi(from.guest)
	if c.Returns && saved.Config != nil {
		configs, err := s.Proxmox.GuestConfigs(vmid)
		if filter.own = configs[vmid]; err != nil {
			return nil, false, err
		}
	}
	names := localNames(from, saved.Disks, filter.ownDisks(saved.Config), layouts)
	for i, d := range saved.Disks {
		snapshot := from.disk(d.Path)
		if backing[i].isBacking && names[i] != path.Base(d.Path) {
			return nil, false, fmt.Errorf("its backing file %s has the name of another of its files in volume %s: get its disks with trinas image export --mirror", d.Path, snapshot.In.Name)
		}
		name, layout := from.guest+"/"+names[i], layouts[snapshot.In.ID]
		local := protect.Disk{Volume: snapshot.In.ID, Path: text.Name(cmp.Or(layout.Dir("images"), image.Folder) + "/" + name),
			File: snapshot.File, Gen: snapshot.Gen, Backing: backing[i].isBacking}
		if d.Source != "" && !local.Backing {
			local.Source = layout.VolumeID(string(local.Path), "")
			filter.volumes[d.Source] = local.Source
		}
		c.Guest.Disks, c.Patches = append(c.Guest.Disks, local), append(c.Patches, backing[i].patches)
	}
	if saved.Config == nil || layouts[m.ID].Storage == "" {
		return notes, false, nil
	}
	config, filtered, err := filter.apply(*saved.Config)
	notes = append(notes, filtered...)
	config.VMID, c.Guest.Config = vmid, &config
	needed := needsOf(saved.Config)
	for _, missing := range s.host(m.settings, req.Bridges).lacks(needed) {
		notes = append(notes, "It will not start, because "+missing+".")
	}
	return notes, needed.idMap && !needsOf(&config).idMap, err
}

// layoutOf returns the storage of Proxmox that a volume has. Without Proxmox there is none.
func (s *Service) layoutOf(volumeName string, needed bool) (pve.Layout, error) {
	if !s.Proxmox.Present() {
		return pve.Layout{}, nil
	}
	layouts, err := s.Proxmox.Layouts()
	if at := slices.IndexFunc(layouts, func(l pve.Layout) bool { return l.Volume == volumeName }); at >= 0 {
		return layouts[at], nil
	}
	if err == nil && needed {
		err = fmt.Errorf("volume %s is no storage of Proxmox: run %s", volumeName, guestformat.AddStorage(volumeName))
	}
	return pve.Layout{}, err
}
