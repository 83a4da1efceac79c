package group

import (
	"runtime"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// inlineAfterRounds is the number of consecutive rounds with at most one operation after which the group
// starts to run operations inline. When several operations arrive together, it is better to wake
// the log and the applier, and let work accumulate meanwhile.
const inlineAfterRounds = 16

// inlineRounds is for how many rounds the work of an inline round may wait for its caller. A late
// response to the previous operation often causes another round, which is quicker than a wake-up.
const inlineRounds = 3

// event is one piece of work for the owner of the Raft loop. Exactly one of the fields msg, prop,
// read, tick and call is set, and determines the kind of event.
type event struct {
	msg   *raftpb.Message // from a peer, or from the local log or applier
	round int64           // for a heartbeat or its response: when the leader sent it
	// For a peer's message or a tick: the group's clock after arrival; 0 if not read.
	at        time.Duration
	freeSpace FreeSpace // for a heartbeat response: the sender's free space
	slow      bool      // for a heartbeat response: the sender's log is slow
	prop      *proposal
	read      *indexRead
	tick      bool
	beat      bool // for a tick: idle groups send their heartbeats too
	call      func()

	closing chan struct{} // for call: closed instead of running call if the group is closed
}

// post submits events to the owner of the Raft loop. If there is no owner, the caller becomes the
// owner and processes them. It waits for a disk only if Raft reads old entries, and never for one that
// is the group's own.
func (g *Group) post(es ...event) {
	switch {
	case !g.push(es):
	case g.opt.OwnDisk:
		go g.run(false)
	default:
		g.run(false)
	}
}

// postInline is like post, for a goroutine that would otherwise just wait for the disk. On an idle
// group, the caller writes the log and applies the committed entry itself, without waking another
// goroutine. It does so only for one small piece of work, only if no other goroutine is doing that
// work, and only if the log's last write took less than a millisecond. A disk that hangs therefore
// blocks one request's goroutine, once.
//
// On this path a slow write to the leader's own log delays the request, whereas on a busy group the
// followers' logs hide it. Ticks and heartbeats never run inline.
func (g *Group) postInline(es ...event) {
	if g.opt.OwnDisk {
		g.post(es...)
		return
	}
	if !g.push(es) {
		return
	}
	if es[0].prop != nil && g.proposed.inFlight() > 2 {
		runtime.Gosched() // requests that are ready to run join this round, and share its messages
	}
	appended, committed := g.run(true)
	if appended {
		g.wal.WriteInline()
	}
	if committed {
		g.applyNow()
	}
}

// push adds events to the inbox. If it returns true, the caller has become the owner of the Raft
// loop and must call run.
func (g *Group) push(es []event) bool {
	g.mu.Lock()
	if g.closed {
		g.mu.Unlock()
		for _, e := range es {
			e.refuse()
		}
		return false
	}
	g.inbox = append(g.inbox, es...)
	baton := !g.running
	g.running = true
	g.mu.Unlock()
	return baton
}

// refuse releases the goroutine that waits for an event that will not be processed.
func (e event) refuse() {
	switch {
	case e.prop != nil:
		e.prop.fail(ErrNotPrimary)
	case e.read != nil:
		e.read.resolve(0, ErrNotPrimary)
	case e.closing != nil:
		close(e.closing)
	}
}

// run processes events until the inbox is empty. The caller must be the owner of the Raft loop. If
// lend is set, the last round may run inline: it may queue work for the log (appended) or the
// applier (committed) without waking them, and the caller must then see that work done.
func (g *Group) run(lend bool) (appended, committed bool) {
	defer g.recoverLogRead()
	for rounds := 1; ; rounds++ {
		g.mu.Lock()
		if len(g.inbox) == 0 {
			appended, committed = g.logWakePending, g.applyWakePending
			g.logWakePending, g.applyWakePending = false, false
			g.running = false
			g.mu.Unlock()
			return appended, committed
		}
		g.inbox, g.round = g.round[:0], g.inbox
		work := g.round
		closed := g.closed
		g.mu.Unlock()
		if closed {
			g.wakeWorkers()
			for _, e := range work {
				e.refuse()
			}
			g.round = nil
			continue
		}
		g.countOperations(work)
		g.moment = 0
		if g.inline = lend && g.singleOpRounds > inlineAfterRounds; !g.inline || rounds > inlineRounds {
			g.wakeWorkers()
		}
		for i := range work {
			g.handle(&work[i])
			work[i] = event{}
		}
		if g.witnessTracker.troubled() {
			g.updateWitnessPosition(g.opt.Clock())
		}
		g.proposeBatch()
		g.askReads()
		g.processReady()
	}
}

// countOperations updates singleOpRounds and idle. An operation is a proposal, made either here or
// on the leader. On the leader, the responses from the followers and from the log belong to one
// operation, even if several arrive in one round. Only the owner of the Raft loop may call it.
func (g *Group) countOperations(round []event) {
	n := 0
	for i := range round {
		// MsgStorageApplyResp only repeats entries that were applied.
		if m := round[i].msg; m.GetType() != raftpb.MsgStorageApplyResp {
			n += len(m.GetEntries())
		}
		if round[i].prop != nil {
			n++
		}
	}
	if g.singleOpRounds++; n > 1 || g.proposed.inFlight() > 1 {
		g.singleOpRounds = 0
	}
	if n > 0 {
		g.idle = 0
	}
}

// wakeWorkers wakes the log and the applier if an inline round left work for them, because the
// caller has more events to process and cannot do that work. Only the owner of the Raft loop may
// call it.
func (g *Group) wakeWorkers() {
	if g.logWakePending {
		g.wal.Wake()
	}
	if g.applyWakePending {
		g.queue.wake()
	}
	g.logWakePending, g.applyWakePending = false, false
}

func (g *Group) handle(e *event) {
	g.moment = max(g.moment, e.at)
	switch {
	case e.msg != nil:
		g.step(e)
	case e.prop != nil:
		g.batch = append(g.batch, e.prop)
	case e.read != nil:
		g.reads.waiting = append(g.reads.waiting, e.read)
	case e.tick:
		g.tick(g.when(e), e.beat)
	default:
		e.call()
	}
}
