package group

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/internal/flow"
	"trinas/replica/internal/remote"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// This file is the resyncing replica's side of a resync. source.go is the leader's side.
//
// The replica adopts the leader's table, and notes the extents that have changed as missing. It then
// alternates between two things: it applies the entries that the leader has applied meanwhile, and
// it fetches a batch of missing extents. So it never falls behind the leader's log, however long the
// copying takes. Checkpoints save the progress, and any leader can take over as the source.
//
// The entries are fetched outside Raft and are not logged, so the replica does not count towards a
// majority until it is complete. Otherwise it could hold the only surviving copy of an acknowledged
// write, while it lacks the rest of that extent and cannot lead.

// errSource means that fetching from the resync source failed. A retry may reach the same source or
// a new one.
var errSource = errors.New("cannot fetch from the primary")

// errNeedTable means that the resync cannot continue from the replica's own table.
var errNeedTable = errors.New("the resync needs a newer table")

const (
	// followEvery is the longest pause between two requests for entries.
	followEvery = 250 * time.Millisecond

	// fetchers is the number of requests for blocks that are in flight at once.
	fetchers = 4
	// A batch of missing extents is sized to take about batchTime, between these bounds.
	batchTime     = 250 * time.Millisecond
	minBatchBytes = 256 << 10
	maxBatchBytes = 64 << 20

	// A checkpoint is begun this often. It costs a hard disk 16 flushes, so the amount of data must not
	// decide. The next one waits for it, so an interruption loses at most twice this time, and a batch.
	saveEvery = 10 * time.Second

	// compareDiscount is how much less a byte counts against the rate limit if it was only compared.
	// It costs the source a read, but no traffic.
	compareDiscount = 8
)

// resyncer is one resync. Only the applier uses it.
type resyncer struct {
	*Group
	least uint64 // the index to reach

	endChanges func() // nil until beginChanges
	needsTable bool
	batchBytes uint64
	nextBatch  time.Duration // the earliest time for it, by the rate limit

	saving  sync.WaitGroup // the checkpoint in the background
	savedAt time.Duration
}

// resyncVolume resyncs the volume to index or later, and returns when that is durable. It retries
// while the source is unavailable.
func (g *Group) resyncVolume(index uint64) error {
	g.Log.Info("resync begins", "event", "resync-begin", "from", g.applied.get(), "to", max(index, g.applied.get()))
	began := time.Now()
	g.resync.begin()
	defer g.resync.leave()
	r := &resyncer{Group: g, least: index, needsTable: g.Volume.HasIndirectWrites(), batchBytes: minBatchBytes, savedAt: g.opt.Clock()}
	if err := r.run(); err != nil {
		return err
	}
	g.count.resyncs.Add(1)
	g.Log.Info("resync is done", "event", "resync-end", "bytes", g.resync.receivedBytes(), "took", time.Since(began).Round(time.Millisecond))
	return nil
}

func (r *resyncer) run() error {
	defer r.settleSoon()
	defer r.saving.Wait()
	defer func() {
		if r.endChanges != nil {
			r.endChanges()
		}
	}()
	for failures := 0; !r.isComplete(); {
		err := r.round()
		switch {
		case r.ctx.Err() != nil:
			return ErrClosed
		case errors.Is(err, errNeedTable):
			r.needsTable = true
		case errors.Is(err, errSource):
			r.Log.Debug("resync is interrupted", "err", err)
			r.resync.interrupted(err)
			if failures++; !r.sleep(min(retryFirst<<min(failures, 10), time.Second)) {
				return ErrClosed
			}
		case err != nil:
			return err
		default:
			failures = 0
		}
	}
	r.saving.Wait()
	return r.awaitCheckpoint()
}

// beginChanges marks the replica as inconsistent, which keeps readers out. It is called only once a
// source has answered: until then the replica is old but complete, and good for a forced recovery.
func (r *resyncer) beginChanges() (err error) {
	if r.endChanges != nil {
		return nil
	}
	r.readers.exclude()
	defer r.readers.admit()
	if err = r.saveCommit(r.Volume.LastIndirectEntry()); err == nil {
		r.endChanges, err = r.Volume.BeginResync(r.ctx)
	}
	return err
}

func (r *resyncer) isComplete() bool {
	_, incomplete := r.Volume.Missing()
	return !incomplete && r.applied.get() >= r.least
}

// round catches up with the leader's log, or adopts its table, and then fetches one batch of extents.
func (r *resyncer) round() error {
	err := r.catchUp()
	if errors.Is(err, remote.ErrUnknownCall) {
		return r.restoreWhole(max(r.least, r.applied.get()))
	}
	if err != nil || r.isComplete() {
		return err
	}
	if wait := r.nextBatch - r.opt.Clock(); wait > 0 && !r.resync.awaited.Load() {
		r.sleep(min(wait, followEvery))
	} else if err := r.fetchBatch(); err != nil {
		return err
	}
	r.saveProgress()
	return nil
}

// catchUp applies the entries that the leader had applied when it was called.
func (r *resyncer) catchUp() error {
	for goal := uint64(math.MaxUint64); r.applied.get() < goal; {
		if !r.needsTable {
			if err := r.awaitSpace(r.ctx, r.Volume.Stat().UsedBytes); err != nil {
				return err
			}
		}
		answer, err := r.fetchEntries()
		if err != nil {
			return err
		}
		if answer.status == entriesCompacted {
			r.needsTable = true
			return r.adoptTable(answer.tableMemory)
		}
		if err := r.beginChanges(); err != nil {
			return err
		}
		if err := r.applyFetched(answer.entries); err != nil {
			return err
		}
		if goal = min(goal, answer.last); len(answer.entries) == 0 {
			break
		}
		r.saveProgress()
	}
	if _, incomplete := r.Volume.Missing(); !incomplete && r.applied.get() < r.least {
		r.sleep(retryFirst) // the leader has applied entries that are not in its own log yet
	}
	return nil
}

// entriesAnswer is a decoded answer of answerEntries.
type entriesAnswer struct {
	status      byte
	last        uint64
	tableMemory int64
	entries     []*raftpb.Entry
}

func (r *resyncer) fetchEntries() (a entriesAnswer, err error) {
	index, term := r.sm.Applied()
	least := max(index, r.least)
	if r.needsTable {
		index, term = 0, 0
	}
	b, err := r.callLeader(r.ctx, r.newCall(callEntries, least, index, term))
	if err != nil {
		return a, err
	}
	if a, err = decodeEntries(b, index); a.status == entriesDiverged {
		return a, ErrOtherHistory
	}
	return a, err
}

// decodeEntries decodes the answer to a request for the entries after index.
func decodeEntries(b []byte, index uint64) (a entriesAnswer, err error) {
	const headBytes, entryHeadBytes = 17, 13
	word := binary.LittleEndian.Uint64
	if len(b) < headBytes || b[0] > entriesDiverged {
		return a, fmt.Errorf("%w: its answer is malformed", errSource)
	}
	a = entriesAnswer{status: b[0], last: word(b[1:]), tableMemory: int64(word(b[9:]))}
	for b = b[headBytes:]; len(b) > 0; {
		if len(b) < entryHeadBytes || uint64(binary.LittleEndian.Uint32(b[9:])) > uint64(len(b)-entryHeadBytes) {
			return entriesAnswer{}, fmt.Errorf("%w: its answer is cut short", errSource)
		}
		end := entryHeadBytes + int(binary.LittleEndian.Uint32(b[9:]))
		index++
		a.entries = append(a.entries, &raftpb.Entry{Index: new(index), Term: new(word(b)),
			Type: raftpb.EntryType(b[8]).Enum(), Data: b[entryHeadBytes:end:end]})
		b = b[end:]
	}
	return a, nil
}

func (r *resyncer) applyFetched(entries []*raftpb.Entry) error {
	upcoming := upcomingEntries{entries: entries}
	for _, e := range entries {
		upcoming.prefetch(r.Volume, e.GetIndex())
		if e.GetType() != raftpb.EntryNormal {
			if err := r.applyConfWithoutRaft(e); err != nil {
				return err
			}
			continue
		}
		if err := r.awaitOverflow(); err != nil {
			return err
		}
		if err := r.Volume.ApplyFetched(e.GetIndex(), e.GetTerm(), e.GetData()); err != nil {
			return fmt.Errorf("apply entry %d of %s: %w", e.GetIndex(), r.Name, err)
		}
		r.applied.set(e.GetIndex())
		if r.opt.Applied != nil {
			r.opt.Applied(volume.ID(r.ID), e.GetIndex(), volume.PeekKind(e.GetData()), r.Volume.Digest)
		}
	}
	r.noteProgress(0, 0)
	return nil
}

// adoptTable fetches and adopts the leader's table, which takes tableMemory bytes there.
func (r *resyncer) adoptTable(tableMemory int64) error {
	if err := r.checkTableFits(tableMemory); err != nil {
		return err
	}
	r.saving.Wait()
	table, err := r.fetchTable(max(r.least, r.applied.get()))
	if err == nil {
		err = r.freeBy(table)
	}
	if err == nil {
		err = r.beginChanges()
	}
	if err != nil {
		return err
	}
	r.resync.setWaiting("it is saving the volume's metadata")
	if err := r.Volume.Adopt(r.ctx, table); err != nil {
		return err
	}
	index, _ := r.sm.Applied()
	r.applied.set(index)
	r.needsTable, r.savedAt = false, r.opt.Clock()
	r.resync.adopted()
	r.noteProgress(0, 0)
	return nil
}

// checkTableFits refuses a table that would exhaust this node's memory. The limit is higher than the
// one for snapshots, because writes make a table grow beyond that one.
func (r *resyncer) checkTableFits(tableMemory int64) error {
	limit := r.opt.TableBytes + r.opt.TableBytes/2
	if limit <= 0 || tableMemory <= limit {
		return nil
	}
	err := fmt.Errorf("%w: the volume's metadata needs %s of memory, and this node allows %s: raise memory.tables here, or delete snapshots",
		errSource, text.Bytes(uint64(tableMemory)), text.Bytes(uint64(limit)))
	if r.resync.refuse() {
		r.Log.Error("resync is refused", "event", "resync-refused", "err", err)
	}
	return err
}

// fetchBatch fetches and stores the next missing extents.
func (r *resyncer) fetchBatch() error {
	rate := uint64(r.opt.ResyncBytesPerSecond)
	if r.resync.awaited.Load() {
		rate = 0 // commits may be waiting for this replica
	}
	size := r.batchBytes
	if rate > 0 {
		size = min(size, rate/uint64(time.Second/batchTime))
	}
	began, requests := r.opt.Clock(), r.Volume.PlanFetch(size)
	var mu sync.Mutex // guards requests and the results
	var cost uint64
	var failure error
	var workers sync.WaitGroup
	for range min(fetchers, len(requests)) {
		workers.Go(func() {
			mu.Lock()
			defer mu.Unlock()
			for len(requests) > 0 && failure == nil {
				request := requests[0]
				requests = requests[1:]
				mu.Unlock()
				done, received, err := r.fetchBlocks(request)
				mu.Lock()
				if failure == nil || err != nil && !errors.Is(err, errSource) {
					failure = err
				}
				cost += received + (done-received)/compareDiscount
				r.noteProgress(done, received)
			}
		})
	}
	workers.Wait()
	took := r.opt.Clock() - began
	if r.batchBytes = nextBatchBytes(r.batchBytes, took); failure != nil {
		r.batchBytes = max(size/2, minBatchBytes)
	}
	r.nextBatch = r.opt.Clock() + r.opt.ResyncPace.reserve(cost, int64(rate), took)
	return failure
}

// nextBatchBytes returns the size of the batch that follows one which took that long.
func nextBatchBytes(bytes uint64, took time.Duration) uint64 {
	switch {
	case took > 2*batchTime:
		return max(bytes/2, minBatchBytes)
	case took < batchTime:
		return min(bytes*2, maxBatchBytes)
	}
	return bytes
}

func (r *resyncer) fetchBlocks(request *volume.BlockRequest) (doneBytes, receivedBytes uint64, err error) {
	call, store := request.Encode(r.newCall(callChecked, r.applied.get())), request.StoreChecked
	ctx := r.ctx
	if id := request.Object(); id != 0 {
		ctx = flow.With(ctx, flow.ID{Volume: r.ID, File: uint64(id)})
	}
	answer, err := r.callLeader(ctx, call)
	if errors.Is(err, remote.ErrUnknownCall) { // the leader is of release 0.3.0 or older
		call[0], store = callBlocks, request.Store
		answer, err = r.callLeader(r.ctx, call)
	}
	if err != nil {
		return 0, 0, err
	}
	defer r.net.Free(answer)
	if doneBytes, receivedBytes, err = store(answer); errors.Is(err, volume.ErrBadAnswer) {
		err = fmt.Errorf("%w: %w", errSource, err)
	}
	return doneBytes, receivedBytes, err
}

func (r *resyncer) noteProgress(doneBytes, receivedBytes uint64) {
	left, _ := r.Volume.Missing()
	r.count.resyncBytes.Add(receivedBytes)
	r.resync.advance(doneBytes, receivedBytes, left)
}

// saveProgress begins a checkpoint in the background if one is due.
func (r *resyncer) saveProgress() {
	if r.opt.Clock()-r.savedAt < saveEvery {
		return
	}
	r.saving.Wait()
	r.savedAt = r.opt.Clock()
	r.saving.Go(func() { r.failUnlessPostponed(r.takeCheckpoint(r.ctx)) })
}

// awaitCheckpoint returns once a checkpoint has succeeded. Called by the applier.
func (g *Group) awaitCheckpoint() error {
	for {
		pause := retryFirst
		switch err := g.takeCheckpoint(g.ctx); {
		case errors.Is(err, volume.ErrNoSpace):
			g.resync.setWaiting(waitsForSpace)
			pause = fullPause
			if err := g.freeAhead(); err != nil {
				return err
			}
		case !errors.Is(err, volume.ErrBusy):
			return err
		}
		if !g.sleep(pause) {
			return ErrClosed
		}
	}
}

// sleep returns false if the group has closed.
func (g *Group) sleep(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-g.ctx.Done():
		return false
	}
}
