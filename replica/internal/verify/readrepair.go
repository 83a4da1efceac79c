package verify

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"time"

	"trinas/replica/group"
	"trinas/replica/volume"
)

// This file is read repair. When a replica reads a block that it cannot vouch for (volume.BadBlock),
// for a client or a resync, it first fetches the correct bytes from another replica and stores them.
// One other replica is enough, if its bytes match the checksum and it has applied the extent's last
// change. The checksum alone would also accept older versions of some blocks.
//
// Otherwise the replicas vote on the extent. The checksum itself may be damaged or lost, the block may
// have been partly overwritten after the damage, or the other nodes may run release 0.4.0 or older.
//
// A hand-over would also answer the read. But all of the volume's clients would wait, and the
// damage would stay.

// readRepairTimeout is how long a read waits for correct bytes before it fails.
const readRepairTimeout = 3 * time.Second

// spinUpWait is how much longer it waits while a replica's disk is slow to answer. That disk may have been asleep.
// All reads share one such wait, because a disk that has just woken up seldom falls asleep again within a minute.
const spinUpWait = 20 * time.Second

// RepairBlock returns once the block may be read again. It returns bad if no replica has provided
// its correct content in time, and has recorded the block then. Any other error means that the outcome
// is unknown.
func (vf *Verifier) RepairBlock(ctx context.Context, g *Replica, bad *volume.BadBlock) error {
	if last := g.refused.Load(); last != nil && last.at == volume.ExtentOf(bad) && time.Since(last.when) < refuseAgainFor && g.Volume.IsRecorded(bad) {
		return bad
	}
	log := g.Log.With("path", g.Volume.Path(bad.File), "offset", bad.Offset, "peer", vf.Host.NodeName(vf.Self))
	repair := vf.confirmBlock
	if !bad.Unverified() {
		log.Error("damaged bytes were read, and not returned to the client", "event", "verify-damage", "what", "checksum", "detail", bad.Error(), "repair", true)
		repair = vf.repairBlock
	}
	for try, began, final := 0, time.Now(), false; !final; try++ {
		result, err := repair(ctx, g, bad)
		if err != nil {
			return err
		}
		readable := result == repaired
		if result == awaitsDisk {
			began = time.Now()
		}
		// A replica whose disk has just stalled can use up the time of the first attempt. It is not up to
		// date afterwards, so the second attempt leaves it out.
		if final = result == unrepairable || try > 0 && time.Since(began) >= readRepairTimeout; !readable {
			// The rest of the extent may be beyond repair, and this block right.
			if readable, err = g.Volume.Recheck(bad.File, bad.Offset, final); err != nil {
				return g.failUnlessUnsettled(err)
			}
		}
		if readable {
			if !bad.Unverified() {
				log.Info("replica is repaired", "event", "verify-repaired")
			}
			return nil
		}
		if err := vf.Host.Backoff(ctx, try); err != nil {
			return err
		}
	}
	log.Error("no replica has the right bytes", "event", "read-refused", "detail", bad.Error())
	g.refused.Store(&refusal{volume.ExtentOf(bad), time.Now()})
	return bad
}

// refuseAgainFor is how long a failed repair counts for the other bad blocks of its extent. A reader
// that narrows its reads down to single blocks would otherwise cause a vote for each.
const refuseAgainFor = 250 * time.Millisecond

// refusal is a repair that has failed.
type refusal struct {
	at   volume.ExtentAt
	when time.Time
}

// outcome is the result of one attempt to make an extent readable.
type outcome int

const (
	undecided    outcome = iota // another attempt may help
	awaitsDisk                  // the same, once the disk of another replica has answered
	repaired                    // all of it may be read
	unrepairable                // the replicas have provided what they can
)

// failUnlessUnsettled takes the replica out of service after an error of the volume's repair methods.
func (g *Replica) failUnlessUnsettled(err error) error {
	if !errors.Is(err, volume.ErrUnsettled) {
		g.Fail(err)
	}
	return group.ErrNotPrimary
}

// repairBlock makes one attempt to repair the extent of a damaged block.
//
// In each absence of a replica, only the first reads wait for it. Otherwise a resync or an export would
// take seconds for each damaged extent.
func (vf *Verifier) repairBlock(ctx context.Context, g *Replica, bad *volume.BadBlock) (outcome, error) {
	at, began := volume.ExtentOf(bad), time.Now()
	fetched, err := vf.repairByChecksum(ctx, g, at.ID, at.Offset)
	if fetched == repaired || err != nil {
		return repaired, err
	}
	res, err := vf.askRepair(ctx, g, at.ID, at.Offset)
	g.shortOfCopies.endIfChanged(vf.connections(g))
	switch {
	case !g.Leads():
		return undecided, group.ErrNotPrimary // the leader answers the read sooner than the repair is applied here
	case errors.Is(err, errNotLeader):
		return undecided, err
	case err == nil && res.isFinal:
		g.shortOfCopies.end()
		return unrepairable, nil
	case fetched == awaitsDisk && g.awaitingDisk.lasted(began) < spinUpWait:
		return awaitsDisk, nil
	case (err == nil || errors.Is(err, errTooFewReplicas)) && g.shortOfCopies.lasted(began) >= readRepairTimeout:
		return unrepairable, nil
	}
	return undecided, nil
}

// repairByChecksum asks the other replicas for the extent, until all its bad blocks are repaired.
func (vf *Verifier) repairByChecksum(ctx context.Context, g *Replica, file volume.FileID, off uint64) (result outcome, err error) {
	st, _ := g.Status()
	for _, id := range st.DataNodes() {
		if id == vf.Self || !vf.Net.Connected(id) {
			continue
		}
		if st.Members[id].Stalled {
			result = awaitsDisk
			continue
		}
		calling, cancel := context.WithTimeout(ctx, readRepairTimeout/2) // a frozen node leaves time for the other
		answer, err := vf.Net.Call(calling, id, newCall(g.ID, callAsOf), appendPlace(nil, file, off))
		if calling.Err() != nil && !st.Members[id].Silent {
			result = awaitsDisk
		}
		if cancel(); err != nil || len(answer) != ExtentReplyBytes {
			continue
		}
		extent, index := answer[:volume.ExtentBytes], binary.LittleEndian.Uint64(answer[volume.ExtentBytes:])
		left, err := g.Volume.RepairFrom(volume.ExtentAt{ID: file, Offset: off}, extent, index)
		vf.Net.Free(answer)
		if err != nil {
			return undecided, g.failUnlessUnsettled(err)
		}
		if left == 0 {
			return repaired, nil
		}
	}
	return result, nil
}

// alonePeriod is the time for which a leader has lacked the replicas that it wants to compare with.
type alonePeriod struct {
	mu          sync.Mutex
	first, last time.Time
	connections []uint64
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

// endIfChanged ends the period if the result of Verifier.connections has changed since the last call.
func (a *alonePeriod) endIfChanged(connections []uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !slices.Equal(a.connections, connections) {
		a.last, a.connections = time.Time{}, connections
	}
}

func (a *alonePeriod) end() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.last = time.Time{}
}
