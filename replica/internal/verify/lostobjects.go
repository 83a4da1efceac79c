package verify

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"trinas/replica/group"
	"trinas/replica/volume"
)

// This file repairs the objects that a replica has lost (volume.LostObject), without waiting for the
// next verification. The damaged replica drives the work: it asks the leader to repair one extent
// after the other.

// The pause after a round that has left damage doubles each time, between these bounds.
const (
	retryLostFirst = time.Minute
	retryLostMost  = 24 * time.Hour
)

// lostPerCheckpoint is the number of repaired objects that share a checkpoint.
const lostPerCheckpoint = 64

// startLostRepair starts the repair of a replica's lost objects, unless there are none or it is running.
func (vf *Verifier) startLostRepair(ctx context.Context, g *Replica) {
	if len(g.Volume.LostObjects()) == 0 || !g.repairsLost.CompareAndSwap(false, true) {
		return
	}
	vf.Host.Go(func() {
		defer g.repairsLost.Store(false)
		vf.repairLost(ctx, g)
	})
}

// repairLost returns when the replica has no lost objects, or has left service.
func (vf *Verifier) repairLost(ctx context.Context, g *Replica) {
	due, pause := map[volume.LostObject]time.Time{}, retryLostFirst
	for lost := g.Volume.LostObjects(); len(lost) > 0; lost = g.Volume.LostObjects() {
		for batch := range slices.Chunk(lost, lostPerCheckpoint) {
			var repaired []volume.LostObject
			for _, o := range batch {
				if time.Now().Before(due[o]) {
					continue
				}
				whole, err := vf.repairObject(ctx, g, o)
				if err != nil {
					return
				}
				if whole {
					repaired = append(repaired, o)
				} else {
					due[o], pause = time.Now().Add(pause), min(2*pause, retryLostMost)
				}
			}
			if vf.forgetLosses(ctx, g, repaired) != nil {
				return
			}
		}
		if vf.idle(ctx, g) != nil {
			return
		}
	}
}

// repairObject goes through one object, and reports whether all of it is whole now. It fails only if
// the replica leaves service.
func (vf *Verifier) repairObject(ctx context.Context, g *Replica, o volume.LostObject) (whole bool, err error) {
	log := vf.logOf(g, o)
	log.Error("a file of the replica was removed, cut short or replaced by an older copy", "event", "verify-damage",
		"what", string(volume.PartMissing), "repair", true)
	p, damaged := &pass{vf: vf, g: g}, 0
	for off := o.Offset - o.Offset%volume.ExtentBytes; ; {
		next, repaired, err := vf.askRepair(ctx, g, o.ID, off)
		switch {
		case err != nil:
			log.Debug("the repair of a lost object waits", "err", err)
			err = vf.idle(ctx, g)
		case next == 0 && damaged > 0:
			log.Error("no replica has the right bytes", "event", "verify-damage", "what", FoundNoMajority, "repair", false,
				"detail", fmt.Sprintf("%d MiB stay damaged: trinas verify lists them; restore the file from a backup", damaged))
			return false, nil
		case next == 0:
			return true, nil
		default:
			if off = next; !repaired {
				damaged++
			}
			err = p.pace.Wait(ctx, volume.ExtentBytes, p.bytesPerSecond())
		}
		if err != nil {
			return false, err
		}
	}
}

// forgetLosses makes the repair of some objects durable, and then removes their records. The log cannot
// restore the checksums that a repair has confirmed. It fails only if the replica leaves service.
func (vf *Verifier) forgetLosses(ctx context.Context, g *Replica, repaired []volume.LostObject) error {
	for len(repaired) > 0 && !g.CheckpointApplied(ctx) { // another one is running, or the disk is full
		if err := vf.idle(ctx, g); err != nil {
			return err
		}
	}
	for _, o := range repaired {
		if err := g.Volume.ForgetLoss(o); err != nil {
			g.Fail(err)
			return err
		}
		vf.logOf(g, o).Info("replica is repaired", "event", "verify-repaired")
	}
	return nil
}

func (vf *Verifier) logOf(g *Replica, o volume.LostObject) *slog.Logger {
	return g.Log.With("path", g.Volume.Path(o.ID), "offset", o.Offset, "peer", vf.Host.NodeName(vf.Self))
}

// idle waits for pollEvery. It fails if ctx ends or the replica has left service.
func (vf *Verifier) idle(ctx context.Context, g *Replica) error {
	select {
	case <-time.After(pollEvery):
	case <-ctx.Done():
		return ctx.Err()
	}
	if vf.Host.Replica(g.ID) != g {
		return group.ErrClosed
	}
	return nil
}
