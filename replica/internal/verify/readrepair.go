package verify

import (
	"context"
	"errors"
	"sync"
	"time"

	"trinas/replica/group"
	"trinas/replica/volume"
)

// This file is read repair. When a replica reads a block that it cannot vouch for (volume.BadBlock),
// for a client or a resync, it first fetches the correct bytes from another replica and stores them.
// The checksum identifies the correct bytes, so one other replica is enough, at any log index.
//
// If no replica has bytes that match, then the checksum itself is damaged or lost, or the block was
// partly overwritten after the damage. The replicas then vote on the extent.
//
// A hand-over would also answer the read. But all of the volume's clients would wait, and the
// damage would stay.

const (
	readRepairTimeout = 3 * time.Second // how long a read waits for correct bytes before it fails
	// aloneAfter is how long reads wait for another replica to confirm blocks that only lack a
	// checksum. That covers an election. Later reads do not wait again.
	aloneAfter = 2 * time.Second
)

// RepairBlock returns once the block may be read again. It returns bad if no replica has provided
// its correct content in time. Any other error means that the outcome is unknown.
func (vf *Verifier) RepairBlock(ctx context.Context, g *Replica, bad *volume.BadBlock) error {
	if err := g.Volume.NoteLoss(bad.File); err != nil {
		g.Fail(err)
		return group.ErrNotPrimary
	}
	log := g.Log.With("path", g.Volume.Path(bad.File), "offset", bad.Offset, "peer", vf.Host.NodeName(vf.Self))
	repair := vf.confirmBlock
	if !bad.Unverified() {
		log.Error("damaged bytes were read, and not returned to the client", "event", "verify-damage", "what", "checksum", "detail", bad.Error(), "repair", true)
		repair = vf.repairBlock
	}
	for try, began := 0, time.Now(); time.Since(began) < readRepairTimeout; try++ {
		done, err := repair(ctx, g, bad.File, bad.Offset-bad.Offset%volume.ExtentBytes)
		if done {
			if !bad.Unverified() {
				log.Info("replica is repaired", "event", "verify-repaired")
			}
			return nil
		}
		if err == nil {
			err = vf.Host.Backoff(ctx, try)
		}
		if err != nil {
			return err
		}
	}
	log.Error("no replica has the right bytes", "event", "read-refused", "detail", bad.Error())
	return bad
}

// repairBlock makes one attempt to repair the extent of a damaged block.
func (vf *Verifier) repairBlock(ctx context.Context, g *Replica, file volume.FileID, off uint64) (done bool, err error) {
	if done, err = vf.repairByChecksum(ctx, g, file, off); done || err != nil {
		return done, err
	}
	next, done, err := vf.askRepair(ctx, g, file, off)
	switch {
	case !g.Leads():
		return false, group.ErrNotPrimary // the leader answers the read sooner than the repair is applied here
	case errors.Is(err, errNotLeader):
		return false, err
	}
	return done || err == nil && next != off+volume.ExtentBytes, nil // or the extent is gone
}

// repairByChecksum asks the other replicas for the extent, until all its bad blocks are repaired.
func (vf *Verifier) repairByChecksum(ctx context.Context, g *Replica, file volume.FileID, off uint64) (done bool, err error) {
	st, _ := g.Status()
	for _, id := range st.DataNodes() {
		if id == vf.Self || !vf.Net.Connected(id) {
			continue
		}
		calling, cancel := context.WithTimeout(ctx, readRepairTimeout/2) // a frozen node leaves time for the other
		extent, err := vf.Net.Call(calling, id, newCall(g.ID, callBytes), appendPlace(nil, file, off))
		if cancel(); err != nil {
			continue
		}
		left, err := g.Volume.RepairBlock(file, off, extent)
		vf.Net.Free(extent)
		if err != nil {
			if !errors.Is(err, volume.ErrUnsettled) {
				g.Fail(err)
			}
			return false, group.ErrNotPrimary
		}
		if left == 0 {
			return true, nil
		}
	}
	return false, nil
}

// confirmBlock makes one attempt to compare an extent with the other replicas, because it has blocks
// without checksums. If no other replica is available, the blocks are served as they are: nothing
// says that they are damaged, and refusing them would stop a volume that has lost nothing.
func (vf *Verifier) confirmBlock(ctx context.Context, g *Replica, file volume.FileID, off uint64) (done bool, err error) {
	if !g.Leads() {
		return false, group.ErrNotPrimary
	}
	began := time.Now()
	next, done, err := vf.repairFor(ctx, g, vf.Self, file, off)
	switch {
	case err == nil:
		g.alone.end()
		done = done || next != off+volume.ExtentBytes // the extent is gone
	case errors.Is(err, errReplicaUnavailable):
		done = g.alone.lasted(began) >= aloneAfter
	case errors.Is(err, errNotLeader):
		return false, err
	}
	if done {
		g.Volume.Tolerate(file, off) // also after a comparison: a write may have come before its checksums
	}
	return done, nil
}

// alonePeriod is the time for which a leader has found no other replica to compare with.
type alonePeriod struct {
	mu          sync.Mutex
	first, last time.Time
}

// lasted notes a failed attempt that began at the given time, and returns the length of the period. A
// minute without attempts begins a new one.
func (a *alonePeriod) lasted(began time.Time) time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	if began.Sub(a.last) > time.Minute {
		a.first = began
	}
	a.last = time.Now()
	return a.last.Sub(a.first)
}

func (a *alonePeriod) end() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.last = time.Time{}
}
