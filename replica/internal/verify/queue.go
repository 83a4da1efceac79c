package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/group"
	"trinas/replica/volume"
)

// This file repairs what a replica knows to be damaged, without waiting for the next verification. Each
// replica has one queue, and one worker that repairs an extent of each due job in turn.
//
// A job that has failed is retried after a pause, which doubles from pollEvery up to retryMost. All pauses
// end when another replica connects, or the leader changes.

const (
	retryMost = time.Hour
	// maxUnchecked bounds the unchecked extents in a queue. Further ones are compared when they are read again.
	maxUnchecked = 4096
	// lostPerCheckpoint is the number of repaired objects that share a checkpoint.
	lostPerCheckpoint = 64
)

// jobKind is the reason for a repair.
type jobKind int

const (
	badExtent       jobKind = iota // it has recorded bad blocks
	uncheckedExtent                // it has blocks without checksums, which were served unconfirmed
	lostObject                     // it has lost data or checksums from the job's offset on
)

type jobKey struct {
	kind jobKind
	at   volume.ExtentAt
}

// job is the state of one repair. Only the worker uses it.
type job struct {
	due   time.Time
	pause time.Duration

	// Of a lost object:
	begun    bool   // the journal has the loss
	next     uint64 // the offset of the next extent
	resume   uint64 // that of the first extent that this round has left damaged
	damaged  int    // the number of those
	reported bool   // the journal has the end of a round that left damage
}

// repairQueue has the extents that only memory records. The worker takes the others from the volume.
type repairQueue struct {
	working atomic.Bool

	mu        sync.Mutex
	unchecked map[volume.ExtentAt]bool
}

// addUnchecked reports whether the extent is the first one.
func (q *repairQueue) addUnchecked(at volume.ExtentAt) (first bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if first = len(q.unchecked) == 0; first {
		q.unchecked = map[volume.ExtentAt]bool{}
	}
	if len(q.unchecked) < maxUnchecked {
		q.unchecked[at] = true
	}
	return first
}

func (q *repairQueue) removeUnchecked(at volume.ExtentAt) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.unchecked, at)
}

// pendingRepairs lists a replica's jobs, in a fixed order.
func (g *Replica) pendingRepairs() (keys []jobKey) {
	for _, at := range g.Volume.BadExtents() {
		keys = append(keys, jobKey{badExtent, at})
	}
	g.repairs.mu.Lock()
	unchecked := slices.SortedFunc(maps.Keys(g.repairs.unchecked), func(a, b volume.ExtentAt) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Offset, b.Offset))
	})
	g.repairs.mu.Unlock()
	for _, at := range unchecked {
		keys = append(keys, jobKey{uncheckedExtent, at})
	}
	for _, o := range g.Volume.LostObjects() {
		keys = append(keys, jobKey{lostObject, volume.ExtentAt(o)})
	}
	return keys
}

// startRepairs starts a replica's worker, unless it has nothing to do or is running.
func (vf *Verifier) startRepairs(ctx context.Context, g *Replica) {
	if g.repairs.working.Load() || len(g.pendingRepairs()) == 0 {
		return
	}
	g.repairs.working.Store(true)
	vf.Host.Go(func() {
		defer g.repairs.working.Store(false)
		w := &repairWorker{vf: vf, g: g}
		if err := w.run(ctx); err != nil {
			g.Log.Debug("repairs stop", "err", err)
		}
	})
}

type repairWorker struct {
	vf          *Verifier
	g           *Replica
	jobs        map[jobKey]*job
	connections []uint64
	repaired    []volume.LostObject // they wait for a checkpoint
}

// run returns when the queue is empty. It fails if the replica leaves service.
func (w *repairWorker) run(ctx context.Context) error {
	for keys := w.refill(); len(keys) > 0; keys = w.refill() {
		pace, worked := w.vf.Pace(w.g.Pool, 0), false
		for _, key := range keys {
			j := w.jobs[key]
			if time.Now().Before(j.due) {
				continue
			}
			retry, err := w.attempt(ctx, key, j)
			if worked = true; retry {
				j.pause = min(max(2*j.pause, pollEvery), retryMost)
				j.due = time.Now().Add(j.pause)
			}
			if err == nil && len(w.repaired) >= lostPerCheckpoint {
				err = w.forgetLosses(ctx)
			}
			if err != nil {
				return err
			}
			if err := pace(ctx, volume.ExtentBytes); err != nil {
				return err
			}
		}
		if err := w.forgetLosses(ctx); err != nil {
			return err
		}
		if !worked {
			if err := w.idle(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

// refill brings the jobs up to date, and returns their keys.
func (w *repairWorker) refill() []jobKey {
	keys, earlier, connections := w.g.pendingRepairs(), w.jobs, w.vf.connections(w.g)
	reconnected := !slices.Equal(connections, w.connections)
	w.jobs, w.connections = make(map[jobKey]*job, len(keys)), connections
	for _, key := range keys {
		j := earlier[key]
		if j == nil {
			j = &job{next: key.at.Offset - key.at.Offset%volume.ExtentBytes}
		}
		if w.jobs[key] = j; reconnected {
			j.due, j.pause = time.Time{}, 0
		}
	}
	if reconnected { // the next read of a block without a checksum looks for another replica again
		w.g.Volume.EndTolerance()
	}
	return keys
}

// connections returns numbers that change when the leader does, or another replica leaves or reconnects.
// On the leader they also change when a replica has caught up.
func (vf *Verifier) connections(g *Replica) []uint64 {
	numbers := []uint64{g.Term(), vf.currentPeers(g)}
	for _, id := range g.Voters().All() {
		numbers = append(numbers, vf.Host.Connection(id)) // it also tells one absence from the next
		if vf.Net.Connected(id) {
			numbers = append(numbers, id)
		}
	}
	return numbers
}

// currentPeers returns how many other replicas with data this leader can compare with.
func (vf *Verifier) currentPeers(g *Replica) (count uint64) {
	st, _ := g.Status()
	for _, id := range st.DataNodes() {
		if id != vf.Self && canCompare(st.Members[id]) && vf.Net.Connected(id) {
			count++
		}
	}
	return count
}

// attempt repairs one extent of a job. retry reports that the job has to pause, unless it is finished.
func (w *repairWorker) attempt(ctx context.Context, key jobKey, j *job) (retry bool, err error) {
	switch key.kind {
	case badExtent:
		return true, w.repairBad(ctx, key.at)
	case uncheckedExtent:
		_, failure := w.vf.askRepair(ctx, w.g, key.at.ID, key.at.Offset)
		if failure == nil {
			w.g.repairs.removeUnchecked(key.at)
		}
		return true, nil
	}
	return w.repairLost(ctx, volume.LostObject(key.at), j), nil
}

// repairBad makes one attempt to repair an extent's bad blocks.
func (w *repairWorker) repairBad(ctx context.Context, at volume.ExtentAt) error {
	vf, g := w.vf, w.g
	fetched, err := vf.repairByChecksum(ctx, g, at.ID, at.Offset)
	done := fetched == repaired
	if err != nil {
		return err
	}
	if !done {
		_, err = vf.askRepair(ctx, g, at.ID, at.Offset)
	}
	// A secondary may have yet to apply the repair.
	if _, err := g.Volume.Recheck(at.ID, at.Offset, g.Leads() && (err == nil || errors.Is(err, errTooFewReplicas))); err != nil {
		return g.failUnlessUnsettled(err)
	}
	if done {
		w.logOf(volume.LostObject(at)).Info("replica is repaired", "event", "verify-repaired")
	}
	return nil
}

// repairLost repairs the next extent of a lost object. A round that leaves damage is repeated from there.
func (w *repairWorker) repairLost(ctx context.Context, o volume.LostObject, j *job) (retry bool) {
	if !j.begun {
		j.begun = true
		w.logOf(o).Error("a file of the replica was removed, cut short or replaced by an older copy", "event", "verify-damage",
			"what", string(volume.PartMissing), "repair", true)
	}
	res, err := w.vf.askRepair(ctx, w.g, o.ID, j.next)
	switch {
	case err != nil:
		w.logOf(o).Debug("the repair of a lost object waits", "err", err)
		return true
	case res.next != 0:
		if !res.repaired {
			if j.damaged++; j.damaged == 1 {
				j.resume = j.next
			}
		}
		j.next = res.next
		return false
	case j.damaged == 0:
		w.repaired = append(w.repaired, o)
		return true
	}
	if !j.reported {
		w.logOf(o).Error("no replica has the right bytes", "event", "verify-damage", "what", FoundNoMajority, "repair", false,
			"detail", fmt.Sprintf("%d MiB stay damaged: trinas verify lists them; restore the file from a backup", j.damaged))
	}
	j.next, j.damaged, j.reported = j.resume, 0, true
	return true
}

// forgetLosses makes the repair of lost objects durable, and then removes their records. The log cannot
// restore the checksums that a repair has confirmed.
func (w *repairWorker) forgetLosses(ctx context.Context) error {
	for len(w.repaired) > 0 && !w.g.CheckpointApplied(ctx) { // another one is running, or the disk is full
		if err := w.idle(ctx); err != nil {
			return err
		}
	}
	for _, o := range w.repaired {
		if err := w.g.Volume.ForgetLoss(o); err != nil {
			w.g.Fail(err)
			return err
		}
		delete(w.jobs, jobKey{lostObject, volume.ExtentAt(o)}) // a new loss is a new job
		w.logOf(o).Info("replica is repaired", "event", "verify-repaired")
	}
	w.repaired = nil
	return nil
}

func (w *repairWorker) logOf(o volume.LostObject) *slog.Logger {
	return w.g.Log.With("path", w.g.Volume.Path(o.ID), "offset", o.Offset, "peer", w.vf.Host.NodeName(w.vf.Self))
}

// idle waits for pollEvery. It fails if ctx ends or the replica has left service.
func (w *repairWorker) idle(ctx context.Context) error {
	select {
	case <-time.After(pollEvery):
	case <-ctx.Done():
		return ctx.Err()
	}
	if w.vf.Host.Replica(w.g.ID) != w.g {
		return group.ErrClosed
	}
	return nil
}
