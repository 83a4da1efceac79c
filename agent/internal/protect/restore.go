package protect

import (
	"cmp"
	"context"
	"fmt"

	"trinas/agent/control"
	"trinas/agent/internal/store"
)

// restoration is one restore.
type restoration struct {
	source
	plan
}

// Restore implements control.Protector. Repeating a restore that has failed completes it.
func (s *Service) Restore(ctx context.Context, req control.RestoreRequest) (control.Restored, error) {
	if err := cmp.Or(CheckGuest(req.Guest, false), CheckGuest(req.As, true)); err != nil {
		return control.Restored{}, err
	}
	out, err := s.restore(ctx, req)
	if err != nil {
		return out, fmt.Errorf("restore guest %s: %w", req.Guest, err)
	}
	if !req.DryRun {
		s.log.Info("a guest was restored", "event", "guest-restored", "volume", out.Volume, "guest", req.Guest, "from", out.From, "as", out.Guest)
	}
	return out, nil
}

func (s *Service) restore(ctx context.Context, req control.RestoreRequest) (out control.Restored, err error) {
	from, err := s.findSource(ctx, req)
	if err != nil {
		return out, err
	}
	saved, err := from.load(ctx, req.Guest)
	if err == nil && req.Disk != "" {
		err = saved.keepOnly(req.Disk)
	}
	if err != nil {
		return out, err
	}
	return from.restoreGuest(ctx, saved, req)
}

// restoreGuest plans a restore, and carries it out unless the request is a dry run.
func (s source) restoreGuest(ctx context.Context, saved savedGuest, req control.RestoreRequest) (_ control.Restored, err error) {
	r := restoration{s, plan{saved: saved, req: req, from: s.id, target: cmp.Or(req.As, saved.ID), isCopy: req.As != "", isUndo: s.point != nil && s.point.Undo}}
	r.out = control.Restored{Guest: r.target, Volume: s.Name, From: s.id, Time: s.time, Missing: saved.missing, SharedDisks: req.SharedDisks, Disk: req.Disk}
	if err = r.findPresent(ctx); err == nil {
		err = r.decide()
	}
	if err == nil {
		r.out.Undo, err = r.runIfStopped(ctx, req)
	}
	if absence := s.history.absence(); absence != nil {
		r.note("Not all volumes were searched: %v.", absence)
	}
	return r.out, err
}

// volumeOf returns the volume of one of a present guest's disks.
func (s *Service) volumeOf(d Disk) store.Volume {
	v, _ := s.client.ByID(d.Volume) // a volume that was deleted meanwhile fails each operation
	return v
}
