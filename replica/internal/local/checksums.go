package local

import (
	"context"
	"errors"
	"time"

	"trinas/replica/volume"
)

// This file chooses the kind of each replica's block checksums. A replica could change to XXH3 alone. It
// waits until all nodes of its volume are upgraded, so that an upgrade can be undone quickly until then.

// conversionRetry is the pause after a change of the kind has failed.
const conversionRetry = time.Second

var errDowngradeCancelled = errors.New("the downgrade was cancelled")

// ChooseChecksums starts the changes that are due. Call it periodically.
func (sv *Supervisor) ChooseChecksums(ctx context.Context) {
	downgrading := sv.Downgrading()
	for _, g := range sv.Replicas.List() {
		if g.Volume == nil || g.changesChecksums.Load() {
			continue
		}
		switch kind := g.Volume.ChecksumKind(); {
		case downgrading && kind != volume.OnlyCRC:
			sv.changeChecksums(ctx, g, func(ctx context.Context) error { return sv.convertToCRC(ctx, g) })
		case !downgrading && (kind == volume.ChangingKind || kind == volume.OnlyCRC && sv.AllKnowXXH3(volume.ID(g.ID))):
			g.conversionErr.Store(nil)
			sv.changeChecksums(ctx, g, g.Volume.EnableXXH3)
		}
	}
}

func (sv *Supervisor) changeChecksums(ctx context.Context, g *Replica, change func(context.Context) error) {
	g.changesChecksums.Store(true)
	sv.Go(func() {
		defer g.changesChecksums.Store(false)
		err := change(ctx)
		if err == nil {
			return
		}
		sv.Log.Debug("the kind of a replica's checksums is not changed yet", "volume", g.Name, "err", err)
		if failure := g.Volume.Failure(); failure != nil && !errors.Is(failure, volume.ErrClosed) {
			g.Fail(failure)
		}
		select {
		case <-time.After(conversionRetry):
		case <-ctx.Done():
		}
	})
}

func (sv *Supervisor) convertToCRC(ctx context.Context, g *Replica) error {
	pace := sv.Pace(g.Pool.Name)
	g.convertedBytes.Store(0)
	err := g.Volume.DisableXXH3(ctx, func(ctx context.Context, bytes int) error {
		if !sv.Downgrading() {
			return errDowngradeCancelled
		}
		g.convertedBytes.Add(uint64(bytes))
		return pace(ctx, bytes)
	})
	if err != nil && !errors.Is(err, volume.ErrUnsettled) && !errors.Is(err, volume.ErrBusy) && !errors.Is(err, errDowngradeCancelled) {
		g.conversionErr.Store(&err)
	}
	return err
}

// ConversionToCRC says how far a replica's checksums are converted for a downgrade, in percent. It is 100
// only when the replica has no others, and gets none. err is the reason why the conversion has failed.
func (g *Replica) ConversionToCRC() (percent uint64, err error) {
	if !g.changesChecksums.Load() && g.Volume.ChecksumKind() == volume.OnlyCRC {
		return 100, nil
	}
	if failure := g.conversionErr.Load(); failure != nil {
		err = *failure
	}
	return min(100*g.convertedBytes.Load()/max(g.Volume.UsedBytes(), 1), 99), err
}
