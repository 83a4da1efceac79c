package request

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/env"
	"trinas/replica/internal/status"
	"trinas/replica/volume"
)

// This file detects that guests are waiting. It measures their requests instead of inferring delays
// from the cluster's state, so that a delay with an unknown cause shows too. A request costs two
// atomic additions and reads no clock. It joins the volume's current batch, and check starts
// a new batch every checkEvery. The age of the oldest batch with unfinished requests is the waiting
// time.

const (
	checkEvery  = 500 * time.Millisecond
	reasonEvery = 2 * time.Second
	statusWait  = 250 * time.Millisecond // see askStatus
)

// ErrNoPrimary means that a request has stopped waiting for a primary, and was not executed.
var ErrNoPrimary = errors.New("the volume has no primary")

// Tracker follows this node's requests.
type Tracker struct {
	*env.Env
	Cluster *catalog.Catalog
	// Status returns the cluster's status, which explains a wait. It may block while a disk stalls.
	Status func(context.Context) status.Status
	// Serves reports whether a request for a volume could reach a primary now. It never blocks.
	Serves func(*cluster.Volume) bool

	Order   Order
	Blocked Blocked
	Outages Outages

	slots   sync.Map                      // a node's ID to *Slots
	volumes sync.Map                      // volume.ID to *requests
	waits   atomic.Pointer[[]status.Wait] // as of the last check
	asked   chan status.Status            // of the last call of Status; only check uses it
}

// Start begins to check the waiting times, until the node closes.
func (d *Tracker) Start() { d.Every(checkEvery, d.check) }

// Ticket stands for one request, from Enter to Leave.
type Ticket struct {
	volume *requests
	batch  *batch
}

// requests tracks the requests for one volume.
type requests struct {
	current  atomic.Pointer[batch]
	refusals atomic.Uint64
	// A client that was told to retry has no request in flight, but is still waiting. Each count is
	// reset by the next answered request of its kind.
	readsSentAway, writesSentAway atomic.Uint64

	// Only check uses the remaining fields. Times are on the node's clock, and 0 means unset.
	closed            []*batch // batches with unfinished requests, oldest first
	refused, sentAway streak
	since             time.Duration // start of the reported Wait
	outage            time.Duration // start of the first Wait whose end has not been logged
	wait              status.Wait
	explained         time.Duration
}

// batch counts the unfinished requests that arrived between two checks.
type batch struct {
	unfinished atomic.Int64
	closedAt   time.Duration
}

// streak is a period during which a counter has kept rising.
type streak struct {
	count       uint64
	first, last time.Duration
}

func (s *streak) look(count uint64, now time.Duration) {
	if count > s.count {
		s.first, s.last = cmp.Or(s.first, now), now
	}
	s.count = count
}

func (d *Tracker) of(vol volume.ID) *requests {
	if r, known := d.volumes.Load(vol); known {
		return r.(*requests)
	}
	fresh := &requests{}
	fresh.current.Store(&batch{})
	r, _ := d.volumes.LoadOrStore(vol, fresh)
	return r.(*requests)
}

// Waits returns the volumes whose requests were waiting at the last check, sorted by name.
func (d *Tracker) Waits() []status.Wait {
	if waits := d.waits.Load(); waits != nil {
		return *waits
	}
	return nil
}

// Enter counts a new request for a volume.
func (d *Tracker) Enter(vol volume.ID) Ticket {
	r := d.of(vol)
	b := r.current.Load()
	b.unfinished.Add(1)
	return Ticket{r, b}
}

// Leave records the outcome of the request.
func (t Ticket) Leave(op *volume.Op, res *volume.Result, err error) {
	r := t.volume
	t.batch.unfinished.Add(-1)
	sentAway := &r.readsSentAway
	if op.Kind.Mutates() {
		sentAway = &r.writesSentAway
	}
	switch {
	case errors.Is(err, ErrNoPrimary):
		sentAway.Add(1)
	case err != nil:
	// Snapshots and clones are requested by admins, who see the error.
	case res.Err == volume.ENOSPC && op.Kind != volume.Snapshot && op.Kind != volume.Clone:
		r.refusals.Add(1)
	case sentAway.Load() != 0:
		sentAway.Store(0)
	}
}

// look starts a new batch. If clients have waited for WaitLimit or longer, it returns the start of
// the wait and the number of requests that have waited that long.
func (r *requests) look(now time.Duration) (since time.Duration, count int) {
	if b := r.current.Load(); b.unfinished.Load() > 0 {
		b.closedAt = now
		r.current.Store(&batch{})
		r.closed = append(r.closed, b)
	}
	r.closed = slices.DeleteFunc(r.closed, func(b *batch) bool { return b.unfinished.Load() == 0 })
	for _, b := range r.closed {
		if now-b.closedAt >= status.WaitLimit {
			since, count = cmp.Or(since, b.closedAt), count+int(b.unfinished.Load())
		}
	}
	r.refused.look(r.refusals.Load(), now)
	away := &r.sentAway
	if away.look(r.readsSentAway.Load()+r.writesSentAway.Load(), now); away.count == 0 || now-away.last > waitingKept {
		away.first = 0
	}
	if began := away.first - OutageAfter; away.first != 0 && now-began >= status.WaitLimit && (since == 0 || began < since) {
		since = began
	}
	return since, count
}

func (d *Tracker) check(ctx context.Context) {
	var waits []status.Wait
	current := sync.OnceValue(func() *status.Status { return d.askStatus(ctx) })
	d.volumes.Range(func(id, value any) bool {
		r := value.(*requests)
		if d.checkVolume(id.(volume.ID), r, current); r.since != 0 {
			waits = append(waits, r.wait)
		}
		return true
	})
	slices.SortFunc(waits, func(a, b status.Wait) int { return strings.Compare(a.Volume, b.Volume) })
	d.waits.Store(&waits)
}

// askStatus returns the cluster's status, or nil if that takes longer than statusWait. A stalled disk
// must not keep the waits that it causes from being reported. At most one call of Status is in flight.
func (d *Tracker) askStatus(ctx context.Context) *status.Status {
	if d.asked == nil || len(d.asked) > 0 { // an answer that came too late is outdated
		asked := make(chan status.Status, 1)
		d.asked = asked
		d.Go(func() { asked <- d.Status(ctx) })
	}
	select {
	case st := <-d.asked:
		d.asked = nil
		return &st
	case <-time.After(statusWait):
		return nil
	}
}

func (d *Tracker) checkVolume(id volume.ID, r *requests, current func() *status.Status) {
	now, state := d.Clock(), d.Cluster.State()
	since, count := r.look(now)
	v := state.VolumeByID(id)
	if v == nil && len(r.closed) == 0 && r.outage == 0 {
		d.volumes.Delete(id)
		return
	}
	// QEMU pauses a guest on ENOSPC and sends no further requests. A refusal therefore counts for
	// as long as the volume stays full.
	if r.refused.first != 0 && now-r.refused.last > waitingKept && now-r.explained >= reasonEvery && current() != nil && !status.IsFull(current(), id) {
		r.refused.first = 0
	}
	refused := since == 0 && r.refused.first != 0
	if refused {
		since = r.refused.first
	}
	began := since != 0 && r.since == 0
	switch {
	case since == 0:
		// Requests also stop waiting when their guests are killed. That does not end the outage.
		if r.since = 0; r.outage != 0 && (v == nil || d.Serves(v)) {
			d.Log.Info("requests are served again", "event", "guests-continue", "volume", r.wait.Volume, "took", (now - r.outage).Round(time.Second))
			r.outage = 0
		}
	case began:
		r.outage = cmp.Or(r.outage, since)
		r.since, r.wait = since, status.Wait{Node: d.Name, Volume: d.Cluster.VolumeName(id), Since: d.WallClock().Add(since - now)}
	}
	if r.since == 0 {
		return
	}
	if began || refused != r.wait.Refused || now-r.explained >= reasonEvery {
		r.wait.Reason, r.wait.Next = status.ExplainWait(current(), id, refused)
		r.explained = now
	}
	r.wait.Requests, r.wait.Refused = count, refused
	if began {
		d.Log.Error("requests are not served", "event", "guests-wait", "volume", r.wait.Volume, "reason", r.wait.Reason, "next", r.wait.Next)
	}
}
