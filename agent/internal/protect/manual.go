package protect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"trinas/agent/control"
	"trinas/agent/pve"
	"trinas/replica"
)

// maxManual leaves a guest's schedule the layers for all its points.
const maxManual = 8

// CreatePoint answers control.Client.CreatePoint.
func (s *Service) CreatePoint(ctx context.Context, req control.CreatePointRequest) (control.CreatedPoint, error) {
	if err := CheckGuest(req.Guest, false); err != nil {
		return control.CreatedPoint{}, err
	}
	out, err := s.createPoint(ctx, req)
	if err != nil {
		return out, fmt.Errorf("take a restore point of guest %s: %w", req.Guest, err)
	}
	s.log.Info("a restore point was taken", "event", "snapshot-made", "volume", out.Volumes[0], "snapshot", out.ID, "guest", req.Guest)
	return out, nil
}

func (s *Service) createPoint(ctx context.Context, req control.CreatePointRequest) (out control.CreatedPoint, err error) {
	g, err := s.findProtectable(ctx, req)
	if err != nil {
		return out, err
	}
	home := s.homeOf(g)
	h, err := s.history(ctx, home)
	if err != nil {
		return out, err
	}
	owner, err := home.presentHolder(ctx, h, g)
	if err != nil {
		return out, err
	}
	if manual := slices.DeleteFunc(owner.points, func(p point) bool { return !p.Manual }); len(manual) >= maxManual {
		return out, fmt.Errorf("it has %d manual points, which is the maximum: delete the oldest with trinas points delete %s %s", maxManual, g.ID, manual[0].ID)
	}
	if err := s.checkCapacity(ctx, g); err != nil {
		return out, err
	}
	p, err := home.takePoint(ctx, g, owner.tag, replica.ManualSuffix)
	if err != nil {
		return out, err
	}
	if now, err := s.findProtectable(ctx, req); err != nil || !now.hasSameDisks(g) {
		return out, errors.Join(cmp.Or(err, errors.New("its disks were changed meanwhile: try again")), deletePoints(ctx, []point{p}))
	}
	out = control.CreatedPoint{Guest: g.ID, ID: p.ID, Time: p.Time, Expires: p.Time.Add(manualTime), Volumes: p.volumes, Disks: p.Disks, LeftOut: g.LeftOut}
	if g.Config != nil {
		out.UnmatchedTags = g.Config.UnmatchedTags()
	}
	return out, nil
}

// findProtectable returns a guest of which a point can be taken now.
func (s *Service) findProtectable(ctx context.Context, req control.CreatePointRequest) (g Guest, err error) {
	inv, err := s.readInventory(req.Guest)
	if err != nil {
		return g, err
	}
	var volumes []guestVolume
	if inv.config(req.Guest) == nil {
		if volumes, err = s.openAll(ctx, req.Volume); err != nil {
			return g, err
		}
	}
	switch g, err = presentGuest(ctx, inv, volumes); {
	case err != nil:
	case g.Changing():
		err = fmt.Errorf("it is locked in Proxmox (%s): wait for that task, or run qm unlock or pct unlock", g.lock)
	case g.Unprotected != "":
		err = errors.New(g.Unprotected)
	case len(g.protected()) == 0 && len(g.LeftOut) > 0:
		err = fmt.Errorf("all its disks are excluded: remove the tag %s%s", pve.ExcludeTag, g.LeftOut[0])
	case len(g.protected()) == 0:
		err = errors.New("it does not exist, or has no disk in a volume: see trinas points")
	case g.Config == nil && len(g.Volumes) > 1:
		err = errors.New("it has no configuration, and several volumes have disks with its number: choose one with --volume")
	}
	return g, err
}
