package local

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"sync"
	"time"

	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/env"
	"trinas/replica/internal/lead"
	"trinas/replica/internal/pool"
	"trinas/replica/internal/status"
	"trinas/replica/volume"
)

// A replica moves to another pool of its node by a local copy, and stays in service meanwhile
// (group/copy.go). Its log and its vote are not touched. It stops only for the switch:
//
//	step                                             after a crash
//	1. copy it to a temporary directory              that is deleted, and the move begins again
//	2. stop it, and copy what is left                the same
//	3. rename the copy to the volume's directory     the same, because the copy has datadir.ArrivingFile
//	4. remove the old checkpoint                     locate takes step 5
//	5. remove ArrivingFile, and open the copy        the move is complete
//
// Only one of the two may ever be opened with the log: each would lack the data of the other's indirect
// writes. Step 4 decides, because the old copy cannot know of anything that happens in the other pool.

const (
	// switchWithin is how long the last changes may take to copy, for the switch to be tried.
	switchWithin = 2 * time.Second
	// switchLimit bounds the switch. The old copy then continues.
	switchLimit = 20 * time.Second
	// moveRetry is the pause after a move has failed.
	moveRetry = time.Minute
	// followEvery is how often a complete copy catches up while it waits for the switch.
	followEvery = 500 * time.Millisecond
	// stuckWindow is the time in which a move has to gain on the guests' writes.
	stuckWindow = 5 * time.Minute
)

// poolMove is the state of a replica that belongs into another pool. Supervisor.mu guards it.
type poolMove struct {
	status.PoolMove
	tempDir string        // the copy that is being filled
	retryAt time.Duration // by the node's clock
	keptUp  bool          // in the current stuckWindow, the copy has waited for something else than the guests' writes
}

// PoolMoves returns the state of the replicas that belong into another pool.
func (sv *Supervisor) PoolMoves() map[volume.ID]status.PoolMove {
	sv.mu.RLock()
	defer sv.mu.RUnlock()
	moves := make(map[volume.ID]status.PoolMove, len(sv.moves))
	for id, m := range sv.moves {
		moves[id] = m.PoolMove
	}
	return moves
}

func (sv *Supervisor) isMoveTarget(name string) bool {
	sv.mu.RLock()
	defer sv.mu.RUnlock()
	for _, m := range sv.moves {
		if m.tempDir == name {
			return true
		}
	}
	return false
}

// destinationOf returns the pool to which a replica should move, or "".
func (sv *Supervisor) destinationOf(g *Replica) string {
	v := sv.Cluster.Volume(volume.ID(g.ID))
	if g.Volume == nil || v == nil || sv.Replicas.Get(g.ID) != g || pool.Of(v) == g.Pool.Name {
		return ""
	}
	return pool.Of(v)
}

// MoveBetweenPools moves the replicas that belong into another pool, one after the other. Call it
// periodically, in a goroutine of its own.
func (sv *Supervisor) MoveBetweenPools(ctx context.Context) {
	defer sv.removeVacatedPools(ctx)
	moves := sv.listMoves()
	for _, g := range sv.Replicas.List() {
		m := moves[volume.ID(g.ID)]
		if m == nil || sv.Clock() < m.retryAt {
			continue
		}
		err := sv.move(ctx, g, m)
		sv.mu.Lock()
		m.tempDir, m.DoneBytes, m.Waits, m.Failure, m.Stuck = "", 0, "", "", false
		switch {
		case err == nil:
			delete(sv.moves, volume.ID(g.ID))
		case errors.As(err, new(status.MoveWaits)) || ctx.Err() != nil:
			m.Waits = err.Error()
		default:
			m.Failure, m.retryAt = err.Error(), sv.Clock()+moveRetry
		}
		sv.mu.Unlock()
		if m.Failure != "" {
			sv.Log.Warn("a replica cannot move to another pool; retrying", "event", "pool-move-failed", "volume", g.Name, "pool", m.To, "err", err)
		}
	}
}

// listMoves brings moves up to date, and returns a copy of the map.
func (sv *Supervisor) listMoves() map[volume.ID]*poolMove {
	moves := map[volume.ID]*poolMove{}
	for _, g := range sv.Replicas.List() {
		if to := sv.destinationOf(g); to != "" {
			moves[volume.ID(g.ID)] = &poolMove{To: to, Waits: "another volume moves first"}
		}
	}
	sv.mu.Lock()
	defer sv.mu.Unlock()
	for id, m := range moves {
		if known := sv.moves[id]; known != nil && known.To == m.To {
			moves[id] = known
		}
	}
	sv.moves = maps.Clone(moves)
	return moves
}

// checkMove returns the target of a move, unless something keeps the move from continuing.
func (sv *Supervisor) checkMove(g *Replica, name string, needBytes uint64) (*pool.Pool, *pool.Dir, error) {
	to := sv.Pools.Named(name)
	switch {
	case sv.destinationOf(g) != name:
		return nil, nil, status.MoveWaits("the replica was closed, or its volume's pool has changed")
	case to == nil:
		return nil, nil, fmt.Errorf("node %s does not have that pool: run trinas pool add %s DIRECTORY there", sv.Name, name)
	}
	dir, err := to.Dir()
	if err == nil {
		err = sv.CheckPoolMove(g, to, needBytes)
	}
	return to, dir, err
}

// move returns nil once the replica is in its new pool.
func (sv *Supervisor) move(ctx context.Context, g *Replica, m *poolMove) error {
	id, began := volume.ID(g.ID), sv.Clock()
	to, dir, err := sv.checkMove(g, m.To, g.Volume.UsedBytes())
	if err != nil {
		return err
	}
	sv.mu.Lock()
	m.tempDir, m.Waits, m.Failure = newTempDir(id), "", ""
	sv.mu.Unlock()
	defer func() {
		sv.mu.Lock()
		defer sv.mu.Unlock()
		m.tempDir = ""
		to.NeedsPurge.Store(true)
		g.Pool.NeedsPurge.Store(true) // it has the copy if MovePool has exchanged the two
	}()
	c, err := sv.beginCopy(ctx, g, to, dir.Sub(m.tempDir))
	if err != nil {
		return err
	}
	defer c.Close()
	sv.Log.Info("a replica is moving to another pool", "event", "pool-move-begin", "volume", g.Name, "from", g.Pool.Name, "to", to.Name)
	resume, err := sv.copyUntilReady(ctx, g, m, c)
	if err != nil {
		return err
	}
	defer resume()
	if err := sv.switchTo(ctx, g, c, to, dir, m.tempDir); err != nil {
		return err
	}
	sv.Log.Info("a replica has moved to another pool", "event", "pool-move-end", "volume", g.Name, "from", g.Pool.Name, "to", to.Name,
		"took", (sv.Clock() - began).Round(time.Millisecond))
	return nil
}

func (sv *Supervisor) beginCopy(ctx context.Context, g *Replica, to *pool.Pool, fsys disk.FS) (*group.Copy, error) {
	if err := volume.MakeEmpty(fsys, g.Volume.Info()); err != nil {
		return nil, err
	}
	if err := disk.ReplaceFile(fsys, datadir.ArrivingFile, nil); err != nil {
		return nil, err
	}
	options := sv.VolumeOptions(volume.ID(g.ID), to)
	options.DropSynced = func() bool { return true }
	options.Log = nil // a failure of the copy is none of the replica
	vol, err := volume.Open(fsys, options)
	if err != nil {
		return nil, err
	}
	if g.Volume.ChecksumKind() == volume.XXH3 {
		if err := vol.EnableXXH3(ctx); err != nil {
			return nil, errors.Join(err, vol.Close())
		}
	}
	return g.BeginCopy(ctx, vol)
}

// copyUntilReady returns once the copy is complete and keeps up, the volume can do without the replica for
// a moment, and this node has handed over its leadership. Indirect writes are then paused until resume.
func (sv *Supervisor) copyUntilReady(ctx context.Context, g *Replica, m *poolMove, c *group.Copy) (resume func(), err error) {
	// The check runs beside the copy, because a step may wait for free space, and keeps a resync waiting.
	ctx, abort := context.WithCancelCause(ctx)
	var checking sync.WaitGroup
	defer checking.Wait()
	defer abort(nil)
	checking.Go(func() {
		env.Repeat(ctx, time.Second, func(context.Context) {
			if _, _, err := sv.checkMove(g, m.To, c.MissingBytes()); err != nil {
				abort(err)
			}
		})
	})
	checking.Go(func() { sv.watchProgress(ctx, m, c) })
	for {
		began := sv.Clock()
		missing, err := c.Step(ctx)
		var waits error
		switch {
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case errors.Is(err, group.ErrNotCopyable):
			waits = err
		case err != nil:
			return nil, err
		case missing > 0:
		case sv.Clock()-began > switchWithin:
			waits = errOutpaced
		default:
			if resume, waits = sv.leaveService(ctx, g); waits == nil {
				return resume, nil
			}
		}
		sv.noteProgress(g, m, missing, waits)
		if waits != nil {
			select {
			case <-time.After(followEvery):
			case <-ctx.Done():
				return nil, context.Cause(ctx)
			}
		}
	}
}

var errOutpaced = errors.New("the guests write faster than the new pool stores it")

// watchProgress marks a move as stuck while it does not gain on the guests' writes, until ctx ends.
func (sv *Supervisor) watchProgress(ctx context.Context, m *poolMove, c *group.Copy) {
	before := uint64(math.MaxUint64)
	env.Repeat(ctx, stuckWindow, func(context.Context) {
		missing := c.MissingBytes()
		sv.mu.Lock()
		defer sv.mu.Unlock()
		m.Stuck = missing >= before && !m.keptUp
		before, m.keptUp = missing, false
	})
}

func (sv *Supervisor) noteProgress(g *Replica, m *poolMove, missing uint64, waits error) {
	total := g.Volume.UsedBytes()
	sv.mu.Lock()
	defer sv.mu.Unlock()
	if m.TotalBytes, m.DoneBytes, m.Waits = total, total-min(total, missing), ""; waits != nil {
		m.Waits, m.keptUp = waits.Error(), m.keptUp || waits != errOutpaced
	}
}

// leaveService prepares a replica for a short stop, or returns what prevents that. It pauses indirect
// writes until resume, because the data of an unapplied one would be left behind in the old pool.
func (sv *Supervisor) leaveService(ctx context.Context, g *Replica) (resume func(), err error) {
	if err := sv.CheckStop(ctx, g); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, switchLimit)
	defer cancel()
	last, resume := g.Volume.PauseIndirectWrites()
	if err = g.AwaitApplied(ctx, last); err != nil {
		err = errors.New("the replica is slow to apply its log")
	} else if err = sv.CheckStop(ctx, g); err == nil { // another node may have failed meanwhile
		// This comes last. A check would fail during the election, and the leadership may soon return.
		err = g.HandOverFor(ctx, 0, lead.ReplicaMoves)
	}
	if err != nil {
		resume()
		return nil, err
	}
	return resume, nil
}

// switchTo takes steps 2 to 5. After an error before step 4, the replica continues in its old pool.
func (sv *Supervisor) switchTo(ctx context.Context, g *Replica, c *group.Copy, to *pool.Pool, dir *pool.Dir, tempDir string) error {
	ctx, cancel := context.WithTimeout(ctx, switchLimit)
	defer cancel()
	return sv.Exclusive(ctx, func() error {
		if sv.destinationOf(g) != to.Name || sv.Pools.Named(to.Name) != to || g.Failure() != nil {
			return status.MoveWaits("the replica or its pools have changed")
		}
		sv.Replicas.remove(g.ID)
		g.Stop()
		err := errors.Join(c.Finish(ctx), c.Close())
		sv.closeReplica(g)
		if err == nil {
			err = sv.replaceWithCopy(g, to, dir, tempDir)
		}
		if err != nil { // either pool may be left with a directory that is not the replica
			to.NeedsSweep.Store(true)
			g.Pool.NeedsSweep.Store(true)
		}
		if err := sv.awaitLogWrites(g.ID); err != nil {
			return err
		}
		sv.openVolumes()
		return err
	})
}

// replaceWithCopy takes steps 3 to 5 for a closed replica.
func (sv *Supervisor) replaceWithCopy(g *Replica, to *pool.Pool, dir *pool.Dir, tempDir string) error {
	id := volume.ID(g.ID)
	name := datadir.VolumeDir(id)
	from, err := g.Pool.Dir()
	if err != nil {
		return err
	}
	if err := discard(to, dir, id); err != nil {
		return err
	}
	if err := moveDurably(dir, tempDir, name); err != nil {
		return err
	}
	if err := volume.Forget(from.Sub(name)); err != nil {
		return err
	}
	if err := dir.Remove(name + "/" + datadir.ArrivingFile); err != nil { // openVolume syncs that
		return err
	}
	sv.logLeftover(from, name, discard(g.Pool, from, id))
	return nil
}
