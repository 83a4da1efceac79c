package staging

import (
	"context"
	"slices"
	"time"

	"trinas/replica/internal/backlog"
	"trinas/replica/wal"
)

const (
	// batchBytes is the most that is staged at once. With a slow flush, the sync then takes a third of the time.
	batchBytes = 8 << 20
	// An image's writes wait for those that are on their way for at most gatherFlushes, and longestGather.
	gatherFlushes = 12
	longestGather = 250 * time.Millisecond
)

// leastBytes returns how much of one image is worth a sync. That takes two flushes, whereas all logged writes share one.
func leastBytes(flush time.Duration) int {
	if flush >= wal.SlowFlush {
		return 2 << 20
	}
	return 512 << 10
}

// Entry is a staged write that has been admitted.
type Entry struct {
	Data      []byte // it must not change any more
	Reference []byte // to the followers' copies; nil if they have none
	Proposal  any    // for Options.Propose
}

// batcher is the state of the batches. Guarded by Pipeline.mu.
type batcher struct {
	images  []*image // those with ready writes, the one that has waited longest first
	running bool     // a batch is being staged
	timer   *time.Timer
}

// Submit takes the entry of a write that is Staged. It is passed to Options.Propose once, whatever happens.
func (w *Write) Submit(e Entry) {
	p, im := w.pipeline, w.image
	w.staged = false // a second attempt goes through the log
	p.change(func() {
		w.state, w.entry, w.readyAt = submitted, e, time.Now()
		im.comingBytes, im.readyBytes = im.comingBytes-w.bytes(), im.readyBytes+w.bytes()
		if im.ready = append(im.ready, w); len(im.ready) == 1 {
			p.batches.images = append(p.batches.images, im)
		}
	})
}

// gatherTime returns how long an image's ready writes may wait for others that would share their sync. Half of a deep
// queue is enough, because the other half can then cross the network meanwhile.
func (im *image) gatherTime(flush time.Duration) time.Duration {
	switch {
	case im.readyBytes >= min(im.holeBytes, batchBytes):
		return 0
	case im.readyBytes < leastBytes(flush): // the guest will send more when its other writes end
	case im.comingBytes == 0:
		return 0
	case im.readyBytes >= max(im.holeBytes/2, turnBytes):
		return flush
	}
	return min(gatherFlushes*flush, longestGather)
}

// startBatch stages the writes that are due, unless a batch is running. It needs mu.
func (p *Pipeline) startBatch() {
	b := &p.batches
	if b.running || len(b.images) == 0 {
		return
	}
	batch, wait := p.takeBatch()
	switch {
	case len(batch) > 0:
		b.running = true
		go p.run(batch)
	case b.timer == nil:
		b.timer = time.AfterFunc(wait, p.wake)
	default:
		b.timer.Reset(wait)
	}
}

// takeBatch returns the next batch, or else the time until one is due. Each image needs a sync of its own, so a second
// image joins only with all its ready writes. It needs mu.
func (p *Pipeline) takeBatch() (batch []*Write, wait time.Duration) {
	b, flush, freeBytes := &p.batches, p.opt.FlushTime(), batchBytes
	var skipped, served []*image
	wait = longestGather
	for _, im := range b.images {
		left := im.gatherTime(flush) - time.Since(im.ready[0].readyAt)
		if left > 0 && p.ctx.Err() == nil || len(batch) > 0 && im.readyBytes > freeBytes {
			skipped, wait = append(skipped, im), min(wait, left)
			continue
		}
		for little := im.readyBytes < leastBytes(flush); len(im.ready) > 0 && freeBytes > 0; {
			w := im.ready[0]
			w.unstaged = little
			batch, im.ready = append(batch, w), slices.Delete(im.ready, 0, 1)
			freeBytes, im.readyBytes = freeBytes-w.bytes(), im.readyBytes-w.bytes()
		}
		if len(im.ready) > 0 {
			served = append(served, im)
		}
	}
	b.images = append(skipped, served...)
	return batch, wait
}

// run stages and proposes a batch. It does not outlast the leadership.
func (p *Pipeline) run(batch []*Write) {
	var entries, staged []Entry
	for _, w := range batch {
		if entries = append(entries, w.entry); !w.unstaged {
			staged = append(staged, w.entry)
		}
	}
	if len(staged) > 0 {
		p.stage(staged)
	}
	p.opt.Propose(entries)
	p.change(func() {
		for _, w := range batch {
			p.leaveWindow(w)
		}
		p.batches.running = false
	})
}

// stage returns when the leader and the followers have staged what they can. An entry that reached a follower sooner
// would be written twice. But a follower is left out if it takes far longer than a majority has.
func (p *Pipeline) stage(entries []Entry) {
	var data [][]byte
	var references []byte
	for _, e := range entries {
		data, references = append(data, e.Data), append(references, e.Reference...)
	}
	ctx, cancel := context.WithCancel(p.ctx)
	defer cancel()
	began, members := time.Now(), p.spreader.members()
	answers := make(chan *member, len(members))
	for _, m := range members {
		go func() {
			calling, cancel := within(ctx, m.ctx, longestCall)
			defer cancel()
			_ = p.opt.Peers.Stage(calling, m.id, references) // a node of release 0.7.0 refuses, and stores the entries by itself
			answers <- m
		}()
	}
	p.opt.StageHere(ctx, data)
	var late <-chan time.Time
	for pending := slices.Clone(members); len(pending) > 0; {
		if late == nil && len(members)-len(pending) >= len(members)/2 {
			late = time.After(max((backlog.Outlier-1)*time.Since(began), shortestCall))
		}
		select {
		case answered := <-answers:
			pending = slices.DeleteFunc(pending, func(m *member) bool { return m == answered })
		case <-late:
			for _, m := range pending {
				p.spreader.leaveOut(m, errSlowDisk)
			}
			return
		}
	}
}
