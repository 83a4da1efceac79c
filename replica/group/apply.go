package group

import (
	"fmt"
	"sync"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"trinas/replica/internal/backlog"
	"trinas/replica/volume"
)

// applyQueue holds committed entries and snapshots from Raft until they are applied. One goroutine
// applies at a time, which busy enforces. That is normally the applier (applyLoop). On an idle
// group it may be another goroutine that has time to apply inline (Group.postInline). Raft bounds
// the queue: once maxApplyBytes are outstanding, it hands out no more until they are applied.
type applyQueue struct {
	mu     sync.Mutex
	ready  sync.Cond
	jobs   []applyJob
	turns  uint64 // how many times a goroutine has taken jobs
	busy   bool
	closed bool
}

// applyJob is either a message from Raft or a function to run between two entries.
type applyJob struct {
	msg *raftpb.Message
	do  func() error // an error means that this replica is broken
}

// promptBytes is the size of the largest entry that is applied inline. A larger entry is left to
// the applier, where it does not block a caller.
const promptBytes = 64 << 10

// canApplyInline reports whether the job may be applied inline. It must be a single small entry, such as an
// operation on an idle group produces.
func (j applyJob) canApplyInline() bool {
	es := j.msg.GetEntries()
	return j.msg.GetSnapshot() == nil && len(es) == 1 && es[0].GetType() == raftpb.EntryNormal &&
		len(es[0].GetData()) <= promptBytes
}

func (q *applyQueue) init() { q.ready.L = &q.mu }

func (q *applyQueue) put(j applyJob) {
	q.putQuietly(j)
	q.wake()
}

// putQuietly is like put but does not wake the applier. The caller must ensure that the job runs.
func (q *applyQueue) putQuietly(j applyJob) {
	q.mu.Lock()
	q.jobs = append(q.jobs, j)
	q.mu.Unlock()
}

// wake makes the applier check the queue.
func (q *applyQueue) wake() {
	q.mu.Lock()
	q.ready.Broadcast()
	q.mu.Unlock()
}

// take waits until there are jobs and no other goroutine is applying, and returns the jobs. It
// returns nil if the queue is closed. A caller that gets jobs must call done.
func (q *applyQueue) take() []applyJob {
	q.mu.Lock()
	defer q.mu.Unlock()
	for (q.busy || len(q.jobs) == 0) && !q.closed {
		q.ready.Wait()
	}
	return q.takeLocked()
}

// takeNow is a non-blocking take for goroutines other than the applier. It returns only a single
// quick job, and only if no other goroutine is applying. Otherwise it returns nil and leaves the
// jobs to the applier.
func (q *applyQueue) takeNow() []applyJob {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.busy || len(q.jobs) == 0: // if busy, done checks the queue again
		return nil
	case len(q.jobs) > 1 || !q.jobs[0].canApplyInline():
		q.ready.Broadcast()
		return nil
	}
	return q.takeLocked()
}

func (q *applyQueue) takeLocked() []applyJob {
	if q.closed {
		return nil
	}
	jobs := q.jobs
	q.jobs, q.busy = nil, true
	q.turns++
	return jobs
}

// done ends the turn that take began. After a failure (ok is false) the queue hands out no more
// jobs.
func (q *applyQueue) done(ok bool) {
	q.mu.Lock()
	q.busy = false
	q.closed = q.closed || !ok
	if len(q.jobs) > 0 || q.closed {
		q.ready.Broadcast()
	}
	q.mu.Unlock()
}

// close closes the queue and waits until no goroutine is applying.
func (q *applyQueue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.ready.Broadcast()
	for q.busy {
		q.ready.Wait()
	}
}

// applyLoop is the applier goroutine. It runs until the queue is closed.
func (g *Group) applyLoop() {
	for {
		jobs := g.queue.take()
		if jobs == nil {
			return
		}
		g.queue.done(g.applyAll(jobs))
	}
}

// applyNow applies a single quick job inline, on the calling goroutine instead of the applier.
func (g *Group) applyNow() {
	if g.Volume != nil && g.Volume.Overflow() > 0 { // the entry may have to wait for space
		g.queue.wake()
		return
	}
	if jobs := g.queue.takeNow(); jobs != nil {
		g.queue.done(g.applyAll(jobs))
	}
}

// applyPlace is the last observed position of the applying goroutine. Only the node's tick accesses
// it.
type applyPlace struct {
	turn, applied uint64
	since         time.Duration // by the node's clock
}

// applyPatience is how long one entry may take to apply before the node checks whether the disk
// hangs. A write that blocks during apply would otherwise go unnoticed if every goroutine that
// could write to the log is waiting for it.
const applyPatience = time.Second

// ProbeApply probes the log's disk if applying one entry, or storing one batch of indirect writes,
// has taken applyPatience or longer.
func (g *Group) ProbeApply(now time.Duration) {
	g.queue.mu.Lock()
	turn, busy := g.queue.turns, g.queue.busy
	g.queue.mu.Unlock()
	if g.storer != nil && g.storer.BusyFor(applyPatience) {
		g.store.Probe()
	}
	p := &g.applyPlace
	if applied := g.applied.get(); !busy || p.turn != turn || p.applied != applied {
		*p = applyPlace{turn, applied, now}
	} else if now-p.since >= applyPatience {
		g.store.Probe()
	}
}

// upcomingEntries holds the entries that a goroutine is about to apply, in order. Only it accesses them.
type upcomingEntries struct {
	entries []*raftpb.Entry
	next    int // the first one that prefetch has not reached
}

func (u *upcomingEntries) add(entries []*raftpb.Entry) { u.entries = append(u.entries, entries...) }

func (u *upcomingEntries) reset() {
	clear(u.entries)
	u.entries, u.next = u.entries[:0], 0
}

// prefetch starts the reads of the entries that follow index. It takes only a few more at each call,
// because the volume reads ahead only in objects that an earlier entry has opened.
func (u *upcomingEntries) prefetch(v *volume.Volume, index uint64) {
	const step = 4
	for taken := 0; taken < step && u.next < len(u.entries); u.next++ {
		e := u.entries[u.next]
		if e.GetIndex() > index+volume.PrefetchEntries {
			return
		}
		if e.GetIndex() > index {
			v.Prefetch(entryOf(e))
			taken++
		}
	}
}

// applyAll applies committed entries in order and completes the requests that wait for them. It
// returns false if this replica has failed.
func (g *Group) applyAll(jobs []applyJob) bool {
	for _, j := range jobs {
		g.upcoming.add(j.msg.GetEntries())
	}
	defer g.upcoming.reset()
	for _, j := range jobs {
		if err := g.applyJob(j); err != nil {
			g.Fail(err)
			return false
		}
	}
	return true
}

func (g *Group) applyJob(j applyJob) error {
	if j.do != nil {
		return j.do()
	}
	if j.msg.GetSnapshot() != nil {
		return g.restore(j.msg)
	}
	for _, e := range j.msg.GetEntries() {
		if err := g.applyEntry(e); err != nil {
			return err
		}
	}
	for _, r := range j.msg.GetResponses() {
		g.post(event{msg: r})
	}
	return nil
}

func (g *Group) applyEntry(e *raftpb.Entry) error {
	index, term := e.GetIndex(), e.GetTerm()
	if index <= g.applied.get() {
		// The entry is already applied, for example through a snapshot that was installed
		// meanwhile. The snapshot's configuration belongs to an earlier index, so Raft must still
		// see a configuration change.
		if e.GetType() != raftpb.EntryNormal {
			_, err := g.changeConf(e)
			return err
		}
		return nil
	}
	if g.Volume != nil {
		g.upcoming.prefetch(g.Volume, index)
		if err := g.awaitOverflow(); err != nil {
			return err
		}
		if err := g.saveCommit(g.Volume.RequiredCommit(entryOf(e), g.store.SavedCommit)); err != nil {
			return err
		}
	}
	var res volume.Result
	var err error
	if e.GetType() == raftpb.EntryNormal {
		began := time.Now()
		res, err = g.sm.Apply(index, term, e.GetData())
		g.applySpeed.Add(backlog.Seek, time.Since(began))
	} else {
		err = g.applyConf(e)
	}
	if err != nil {
		return fmt.Errorf("apply entry %d of %s: %w", index, g.Name, err)
	}
	g.applied.set(index)
	g.noteApplied(len(e.GetData()))
	g.countWrite(index, e.GetData(), &res)
	g.proposed.finish(index, term, &res)
	if g.Volume == nil {
		return nil
	}
	if g.opt.Applied != nil {
		g.opt.Applied(volume.ID(g.ID), index, volume.PeekKind(e.GetData()), g.Volume.Digest)
	}
	if err := g.Volume.RemoveDeferred(); err != nil {
		return fmt.Errorf("apply entry %d of %s: %w", index, g.Name, err)
	}
	return nil
}

// applyConf changes the group's membership.
func (g *Group) applyConf(e *raftpb.Entry) error {
	cs, err := g.changeConf(e)
	if err != nil {
		return err
	}
	conf, err := proto.Marshal(cs)
	if err != nil {
		return fmt.Errorf("encode the configuration: %w", err)
	}
	return g.sm.ApplyConf(e.GetIndex(), e.GetTerm(), conf)
}

// changeConf applies the entry's configuration change to Raft and returns the new configuration.
func (g *Group) changeConf(e *raftpb.Entry) (*raftpb.ConfState, error) {
	cc, err := decodeChange(e)
	if err != nil {
		return nil, err
	}
	changed := make(chan *raftpb.ConfState, 1)
	g.post(event{call: func() {
		before := g.raft.Status().Config.Voters.IDs()
		cs := g.raft.ApplyConfChange(cc)
		g.marks.noteEntered(before, g.raft.Status().Config.Voters.IDs(), e.GetIndex())
		g.publishVoters()
		// Heartbeat responses from the old majority no longer count toward the lease.
		g.lease.setVoters(g.view.Load(), g.raft.Status().Config.Voters)
		changed <- cs
	}})
	select {
	case cs := <-changed:
		return cs, nil
	case <-g.ctx.Done():
		return nil, ErrClosed
	}
}

// decodeChange decodes the configuration change in e.
func decodeChange(e *raftpb.Entry) (cc raftpb.ConfChangeI, err error) {
	if e.GetType() == raftpb.EntryConfChange {
		v1 := &raftpb.ConfChange{}
		cc, err = v1, proto.Unmarshal(e.GetData(), v1)
	} else {
		v2 := &raftpb.ConfChangeV2{}
		cc, err = v2, proto.Unmarshal(e.GetData(), v2)
	}
	if err != nil {
		return nil, fmt.Errorf("decode the configuration change: %w", err)
	}
	return cc, nil
}

// Fail takes this replica out of service because its disk has malfunctioned. The group continues
// without it.
func (g *Group) Fail(err error) {
	if g.ctx.Err() != nil {
		return
	}
	g.failure.CompareAndSwap(nil, &err)
	g.Log.Error("replica has failed and leaves service", "event", "replica-failed", "err", err,
		"next", "repair the disk; the node retries automatically, and the other replicas continue")
	g.host.Failed()
}

// Failure returns the error that took this member out of service, or nil if it has not failed.
func (g *Group) Failure() error {
	if err := g.failure.Load(); err != nil {
		return *err
	}
	return nil
}
