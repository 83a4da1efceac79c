// Package alert tells the admin of new health problems and of changes of the verdict, by Proxmox's
// notifications, by mail or by a command.
//
// It must never depend on a majority, because the loss of the majority is the most important
// message. It must never delay guests or the agent's stop. agent/DESIGN.md describes the protocol.
//
// Floor 5.
package alert

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
)

const (
	// tick is how often a node reads its verdict and exchanges its state with the other nodes.
	tick = 2 * time.Second
	// stopGrace is how long a delivery may continue after the agent was asked to stop.
	stopGrace = 500 * time.Millisecond

	// After a failed delivery, a node leaves the message to the other nodes for firstRetry. That
	// time doubles with each further failure, up to lastRetry.
	firstRetry = 30 * time.Second
	lastRetry  = 10 * time.Minute

	// waitingChanges is how many lists of changes may wait for a slow channel. Further ones are dropped.
	waitingChanges = 16
)

// Node is what a Monitor needs of *replica.Node.
type Node interface {
	Known() replica.Status
	Ask(ctx context.Context, node, topic string, body []byte) ([]byte, error)
}

// Options configures a Monitor.
type Options struct {
	Node    Node
	Channel Channel
	// Passive means that this node shares its verdict, and leaves the sending to the others.
	Passive bool
	// Delay is how long a verdict must last before it is sent.
	Delay time.Duration
	// Interval is the minimum time between a message and a later one that is no worse.
	Interval time.Duration
	// Drilling reports whether this node takes part in a drill. It must not block.
	Drilling func() bool
	// Disk is the data directory, which keeps the record of the last message.
	Disk disk.FS
	Log  *slog.Logger
}

// Monitor watches the verdict on one node. Its methods may be called concurrently.
type Monitor struct {
	Options
	started time.Time
	changes chan []Change // those that this node is to record

	mu        sync.Mutex
	cluster   string
	members   []replica.NodeStatus
	own       view
	observed  time.Time             // when own was last updated
	peers     map[uint64]heardState // by node ID
	history   history
	problems  problemHistory
	last      record
	unsaved   bool
	improveAt time.Time // no message before this time, unless it is worse than the last one
	holdUntil time.Time // no message at all before this time
	readyAt   time.Time // this node leaves the sending to others before this time
	retry     time.Duration
	failure   error // of the last delivery
	// undelivered is the failure of an alert that no other node has sent either, or that some recipients lack.
	undelivered error
	alertFailed bool // failure belongs to an alert that is still unsent
	tracker     changeTracker
	drilled     time.Time // when a node was last seen in a drill
}

// NewMonitor returns a Monitor that continues from the record on disk.
func NewMonitor(o Options) *Monitor {
	m := &Monitor{Options: o, peers: map[uint64]heardState{}, history: history{delay: o.Delay},
		problems: problemHistory{delay: o.Delay, present: map[string]time.Duration{}, ended: map[string]bool{}}}
	m.started, m.changes = time.Now(), make(chan []Change, waitingChanges)
	m.tracker = changeTracker{delay: o.Delay, problems: map[string]*trackedProblem{}}
	// A node that has just started knows too little of the verdict's history. It must not take the
	// sending from another node, or a crash loop would suppress all messages.
	m.readyAt = time.Now().Add(o.Delay)
	m.setRecord(loadRecord(o.Disk))
	m.unsaved = false
	return m
}

// Run watches the verdict and sends the messages. It returns within stopGrace after ctx ends,
// unless the disk hangs.
func (m *Monitor) Run(ctx context.Context) {
	sending, abort := context.WithCancel(context.WithoutCancel(ctx))
	defer abort()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(stopGrace, abort) })()
	var delivery sync.WaitGroup
	defer m.save()
	defer delivery.Wait()
	delivery.Go(func() { m.recordChanges(ctx) })
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	for ctx.Err() == nil {
		m.observe()
		m.exchange(ctx)
		if m.claim() {
			delivery.Go(func() { m.deliver(sending) })
		}
		m.save()
		select {
		case <-ticker.C:
		case <-ctx.Done():
		}
	}
}

// observe updates this node's view and the history of the verdict and the problems.
func (m *Monitor) observe() {
	st, drilling := m.Node.Known(), m.Drilling()
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	m.cluster, m.members = st.Cluster.Name, st.Nodes
	m.own = newView(st, m.own.Sending)
	m.own.Ready = !m.Passive && !now.Before(m.readyAt)
	m.own.Started, m.own.Drill = m.started.UnixNano(), drilling
	// Time during which the process was frozen says nothing about the verdict.
	span, views, problems := min(now.Sub(m.observed), 2*tick), m.views(), st.Health.Problems
	m.history.add(worst(views).Verdict, span)
	for _, other := range views[1:] {
		problems = slices.Concat(problems, other.Problems)
	}
	m.problems.add(problems, span, m.last)
	if changes := m.tracker.add(st.Health.Problems, span); len(changes) > 0 && m.isRecorder() {
		select {
		case m.changes <- changes:
		default:
		}
	}
	if slices.ContainsFunc(views, func(v view) bool { return v.Drill }) {
		m.drilled = now
	}
	if m.alertFailed && !slices.ContainsFunc(views, func(v view) bool { return v.Ready || v.Sending }) {
		m.undelivered = m.failure
	}
	m.observed = now
}

// claim reports whether this node is to send a message, and then marks it as sending.
func (m *Monitor) claim() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.own.Sending || !m.isSender() {
		return false
	}
	_, m.own.Sending = m.dueMessage()
	return m.own.Sending
}

// dueMessage returns the message that is to be sent now, if there is one. m.mu must be held.
func (m *Monitor) dueMessage() (Message, bool) {
	now, seen := time.Now(), worst(m.views())
	news, lasting := m.problems.unreported(m.last)
	due := false
	switch {
	case now.Before(m.holdUntil) || !m.history.hasLasted(seen.Verdict):
	case seen.Verdict.Code() > m.last.Verdict.Code():
		due = true
	case seen.Verdict != m.last.Verdict || m.last.Disputed:
		due = m.history.worseHasEnded(seen.Verdict) && !now.Before(m.improveAt)
	case lasting:
		due = !now.Before(m.improveAt)
	}
	return Message{
		Cluster: m.cluster, Node: m.own.Name, Time: now, Verdict: seen.Verdict,
		Previous: m.last.Verdict, Problems: seen.Problems, More: seen.More, Muted: seen.Muted, New: news[:min(len(news), maxProblems)],
		Drill: now.Sub(m.drilled) <= m.Delay+2*tick,
	}, due
}

// deliver sends the message that this node has claimed. It publishes the claim first, and then
// reads the claims of the others. So of two nodes that claim at the same time, at least one
// withdraws.
func (m *Monitor) deliver(ctx context.Context) {
	m.exchange(ctx)
	m.mu.Lock()
	message, due := m.dueMessage()
	due = due && m.isSender()
	m.own.Sending = due
	keys := m.problems.keys()
	m.mu.Unlock()
	if !due {
		return
	}
	target, err := m.Channel.Send(ctx, message)
	m.finish(message, keys, err)
	log := m.Log.With("verdict", string(message.Verdict))
	if err != nil {
		log.Warn("an alert could not be sent", "event", "alert-failed", "err", err)
	} else {
		log.Info("an alert was sent", "event", "alert-sent", "target", target)
	}
	m.exchange(ctx) // now, because this node may be about to stop
}

// finish notes the outcome of a delivery. keys are those of the problems at its start.
func (m *Monitor) finish(message Message, keys []string, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	// A retry repeats the message for the targets that work. So a node gives up at its second partial delivery in a row.
	givesUp := isPartial(err) && isPartial(m.failure)
	m.own.Sending, m.failure, m.alertFailed = false, err, err != nil
	if err != nil && !givesUp {
		m.retry = min(max(2*m.retry, firstRetry), lastRetry)
		m.own.Ready, m.readyAt = false, time.Now().Add(m.retry)
		return
	}
	m.retry = 0
	next := m.last.after(m.own.ID, message.Verdict, time.Now())
	next.Problems = keys
	m.setRecord(next)
	if message.Verdict != replica.OK { // or a failing target that gets only OK would make the verdict flap
		m.undelivered = err
	}
}

// setRecord replaces the record of the last message. m.mu must be held.
func (m *Monitor) setRecord(r record) {
	m.last, m.unsaved = r, true
	m.alertFailed, m.undelivered = false, nil
	clear(m.problems.ended)
	// r.Time may come from a clock that is ahead.
	m.improveAt = time.Now().Add(m.Interval - max(time.Since(r.Time), 0))
}

// save writes the record if it has changed. The other nodes have it too, so a failure matters only
// if all of them restart.
func (m *Monitor) save() {
	m.mu.Lock()
	r, unsaved := m.last, m.unsaved
	m.unsaved = false
	m.mu.Unlock()
	if !unsaved {
		return
	}
	if err := r.save(m.Disk); err != nil {
		m.Log.Debug("the record of the last alert cannot be saved", "err", err)
	}
}
