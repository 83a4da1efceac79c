package group

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// calmRounds is after how many rounds in a row with one operation at most a group counts as used by one operation at a
// time. Where more come together it pays to wake others and let work gather meanwhile.
const calmRounds = 16

// event is one piece of work for the baton holder; exactly one field of msg, prop, read, tick
// and call says what it is.
type event struct {
	msg   *raftpb.Message // from a peer, or from the local log or applier
	round int64           // with a heartbeat or its answer: when the leader sent it
	at    time.Duration   // with a message of a peer or tick: the group's clock after it had come; 0: not read
	room  FreeSpace       // with a heartbeat's answer
	slow  bool            // the same
	prop  *proposal
	read  *indexRead
	tick  bool
	beat  bool // with a tick: groups at rest send their heartbeats
	call  func()

	closing chan struct{} // with call: closed instead when the group is closed already
}

// post hands events to the baton holder, or becomes it. Never blocks on disk or network.
func (g *Group) post(es ...event) {
	if g.push(es) {
		g.run(false)
	}
}

// postInline is post for a goroutine that has nothing better to do than to wait for the disk: on an idle group
// it writes the log and applies what is committed itself, without waking anybody. It does so only for one small
// piece of work, when nobody else is at it and the log's last write took less than a millisecond. A disk that
// hangs so holds up one request's goroutine, once. What a slow write of the primary's own log costs shows here,
// where on a busy group the others' logs hide it. Clocks and heartbeats never lend themselves.
func (g *Group) postInline(es ...event) {
	if !g.push(es) {
		return
	}
	appended, committed := g.run(true)
	if appended {
		g.wal.WriteInline()
	}
	if committed {
		g.applyNow()
	}
}

// push puts events into the inbox; true: the caller has the baton now and must run.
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

// refuse answers whoever waits on an event that will not be worked on.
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

// run works until the inbox is empty; the caller has the baton. With lend the caller looks after what
// the last round has given to the log (appended) or the applier (committed) without waking them.
func (g *Group) run(lend bool) (appended, committed bool) {
	defer g.endUnread()
	for {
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
		g.wakeWorkers()
		if closed {
			for _, e := range work {
				e.refuse()
			}
			g.round = nil
			continue
		}
		g.countOperations(work)
		g.moment = 0
		g.inline = lend && g.singleOpRounds > calmRounds
		for i := range work {
			g.handle(&work[i])
			work[i] = event{}
		}
		if g.witnessTracker.troubled() {
			g.keepMark(g.opt.Clock())
		}
		g.proposeBatch()
		g.askReads()
		g.processReady()
	}
}

// countOperations keeps calm and idle. An operation is what was proposed, here or at the primary: on a primary the answers of
// followers and of the log, of which several may come in one round, belong to one. Baton holder only.
func (g *Group) countOperations(round []event) {
	n := 0
	for i := range round {
		if m := round[i].msg; m.GetType() != raftpb.MsgStorageApplyResp { // which repeats what was applied
			n += len(m.GetEntries())
		}
		if round[i].prop != nil {
			n++
		}
	}
	if g.singleOpRounds++; n > 1 || g.proposed.underWay() > 1 {
		g.singleOpRounds = 0
	}
	if n > 0 {
		g.idle = 0
	}
}

// wakeWorkers wakes who was to be spared: there is more to do. Baton holder only.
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
