package protect

import (
	"context"
	"fmt"
	"slices"

	"trinas/agent/control"
	"trinas/agent/internal/guestformat"
	"trinas/agent/pve"
)

var _ control.PointReader = (*Service)(nil)

// FindPoint implements control.PointReader.
func (s *Service) FindPoint(ctx context.Context, req control.RestoreRequest) (control.FoundPoint, error) {
	if err := CheckGuest(req.Guest, false); err != nil {
		return control.FoundPoint{}, err
	}
	from, err := s.findSource(ctx, req)
	if err != nil {
		return control.FoundPoint{}, fmt.Errorf("guest %s: %w", req.Guest, err)
	}
	g, err := from.load(ctx, req.Guest)
	if err == nil && len(g.obstacles) > 0 {
		err = fmt.Errorf("guest %s: %s", req.Guest, g.obstacles[0])
	}
	out := control.FoundPoint{Guest: req.Guest, Volume: from.Name, ID: from.id, Time: from.time}
	for _, p := range g.pieces {
		out.Disks = append(out.Disks, control.PointDisk{Volume: p.in.Name, Path: p.Path, Key: KeyOf(g.Config, p.Source), Backing: p.Backing,
			File: p.from.File, Gen: p.from.Gen, Snapshot: p.from.Name})
	}
	out.Absent = AbsentDisks(g.Config, out.Disks)
	return out, err
}

// AbsentDisks returns the attached disks of a configuration that are not among present. c may be nil.
func AbsentDisks(c *pve.GuestConfig, present []control.PointDisk) (absent []control.AbsentDisk) {
	if c == nil {
		return nil
	}
	for _, d := range c.Disks() {
		isPresent := slices.ContainsFunc(present, func(p control.PointDisk) bool { return p.Key == KeyOf(c, d.Source) })
		if !isPresent && !d.CDROM && !d.CloudInit() && !d.Unused() && d.Source != "none" && d.Source != "" {
			absent = append(absent, control.AbsentDisk{Key: d.Key, Source: guestformat.WithoutSecret(d.Source), NoBackup: d.NoBackup, Excluded: d.Excluded})
		}
	}
	return absent
}

// KeyOf returns the key of a disk in a configuration that may be nil, or "".
func KeyOf(c *pve.GuestConfig, source string) string {
	if c != nil && source != "" {
		for _, d := range c.Disks() {
			if d.Source == source {
				return d.Key
			}
		}
	}
	return ""
}
