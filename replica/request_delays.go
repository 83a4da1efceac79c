package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/volume"
)

// Whether guests wait is measured on their requests, and not concluded from the state of the cluster: an unknown cause must show too. A request
// costs two atomic additions and reads no clock. It joins the volume's current batch, and watchDelays starts a new batch every delayLook. The
// oldest batch with unfinished requests says how long they have waited.

const (
	// WaitLimit is how long a request may take before it is reported. A failover takes less.
	WaitLimit = 5 * time.Second

	delayLook   = 500 * time.Millisecond
	reasonEvery = 2 * time.Second
)

// Wait says that the requests of one node for one volume are not answered, or are refused.
type Wait struct {
	Node     string    `json:"node"`
	Volume   string    `json:"volume"`
	Since    time.Time `json:"since"`
	Requests int       `json:"requests"`          // unanswered for WaitLimit or longer; clients that were told to try again are not counted
	Refused  bool      `json:"refused,omitempty"` // writes get ENOSPC
	Reason   string    `json:"reason"`
	Next     string    `json:"next"`
}

// delays follows this node's requests.
type delays struct {
	volumes sync.Map               // volume.ID to *requests
	waits   atomic.Pointer[[]Wait] // as of the last look
}

// requests are those for one volume.
type requests struct {
	current  atomic.Pointer[batch]
	refusals atomic.Uint64
	// Clients that are told to try again have no request in flight, but still wait. The counts end with the next answer of that kind.
	readsSentAway, writesSentAway atomic.Uint64

	// watchDelays' own. Times are of the node's clock; 0: there is none.
	closed            []*batch // with unfinished requests, the oldest first
	refused, sentAway streak
	since             time.Duration // of the Wait that is reported
	wait              Wait
	explained         time.Duration
}

// batch counts the unfinished requests that came between two looks.
type batch struct {
	unfinished atomic.Int64
	closedAt   time.Duration
}

// streak is a time in which a counter has kept rising.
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

func (d *delays) of(vol volume.ID) *requests {
	if r, known := d.volumes.Load(vol); known {
		return r.(*requests)
	}
	fresh := &requests{}
	fresh.current.Store(&batch{})
	r, _ := d.volumes.LoadOrStore(vol, fresh)
	return r.(*requests)
}

func (d *delays) now() []Wait {
	if waits := d.waits.Load(); waits != nil {
		return *waits
	}
	return nil
}

func (r *requests) enter() *batch {
	b := r.current.Load()
	b.unfinished.Add(1)
	return b
}

func (r *requests) leave(b *batch, op *volume.Op, res *volume.Result, err error) {
	b.unfinished.Add(-1)
	sentAway := &r.readsSentAway
	if op.Kind.Mutates() {
		sentAway = &r.writesSentAway
	}
	switch {
	case errors.Is(err, ErrNoPrimary):
		sentAway.Add(1)
	case err != nil:
	case res.Err == volume.ENOSPC && op.Kind != volume.Snapshot && op.Kind != volume.Clone: // those come from admins, who see the error
		r.refusals.Add(1)
	case sentAway.Load() != 0:
		sentAway.Store(0)
	}
}

// look starts a new batch. It returns since when clients wait, if that is for WaitLimit or longer, and how many requests do.
func (r *requests) look(now time.Duration) (since time.Duration, count int) {
	if b := r.current.Load(); b.unfinished.Load() > 0 {
		b.closedAt = now
		r.current.Store(&batch{})
		r.closed = append(r.closed, b)
	}
	r.closed = slices.DeleteFunc(r.closed, func(b *batch) bool { return b.unfinished.Load() == 0 })
	for _, b := range r.closed {
		if now-b.closedAt >= WaitLimit {
			since, count = cmp.Or(since, b.closedAt), count+int(b.unfinished.Load())
		}
	}
	r.refused.look(r.refusals.Load(), now)
	away := &r.sentAway
	if away.look(r.readsSentAway.Load()+r.writesSentAway.Load(), now); away.count == 0 || now-away.last > waitingKept {
		away.first = 0
	}
	if began := away.first - outageAfter; away.first != 0 && now-began >= WaitLimit && (since == 0 || began < since) {
		since = began
	}
	return since, count
}

// watchDelays keeps n.delays.waits up to date until the node stops. It waits for nothing that guests may be waiting for.
func (n *Node) watchDelays() {
	ctx, cancel := n.whileOpen()
	defer cancel()
	tick := time.NewTicker(delayLook)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			n.lookAtDelays(ctx)
		case <-n.closing:
			return
		}
	}
}

func (n *Node) lookAtDelays(ctx context.Context) {
	var waits []Wait
	status := sync.OnceValue(func() *Status { return new(n.Status(ctx)) })
	n.delays.volumes.Range(func(id, value any) bool {
		r := value.(*requests)
		if n.lookAtVolume(id.(volume.ID), r, status); r.since != 0 {
			waits = append(waits, r.wait)
		}
		return true
	})
	slices.SortFunc(waits, func(a, b Wait) int { return strings.Compare(a.Volume, b.Volume) })
	n.delays.waits.Store(&waits)
}

func (n *Node) lookAtVolume(id volume.ID, r *requests, status func() *Status) {
	now, state := n.opt.Clock(), n.cluster.State()
	since, count := r.look(now)
	if state.VolumeByID(id) == nil && len(r.closed) == 0 && r.since == 0 {
		n.delays.volumes.Delete(id)
		return
	}
	// QEMU pauses a guest at ENOSPC and sends nothing more. So a refusal counts for as long as the volume stays full.
	if r.refused.first != 0 && now-r.refused.last > waitingKept && now-r.explained >= reasonEvery && !status().volume(id).Full {
		r.refused.first = 0
	}
	refused := since == 0 && r.refused.first != 0
	if refused {
		since = r.refused.first
	}
	began := since != 0 && r.since == 0
	switch {
	case since == 0 && r.since != 0:
		n.log.Info("requests are served again", "event", "guests-continue", "volume", r.wait.Volume, "took", (now - r.since).Round(time.Second))
		r.since = 0
	case began:
		r.since, r.wait = since, Wait{Node: n.identity.Name, Volume: n.volumeName(id), Since: n.opt.WallClock().Add(since - now)}
	}
	if r.since == 0 {
		return
	}
	if began || refused != r.wait.Refused || now-r.explained >= reasonEvery {
		r.wait.Reason, r.wait.Next = status().explainWait(id, refused)
		r.explained = now
	}
	r.wait.Requests, r.wait.Refused = count, refused
	if began {
		n.log.Error("requests are not served", "event", "guests-wait", "volume", r.wait.Volume, "reason", r.wait.Reason, "next", r.wait.Next)
	}
}

// volume gives a volume's status; an empty one if there is no such volume.
func (st *Status) volume(id volume.ID) *VolumeStatus {
	if i := slices.IndexFunc(st.Volumes, func(v VolumeStatus) bool { return v.ID == id }); i >= 0 {
		return &st.Volumes[i]
	}
	return &VolumeStatus{}
}

// explainWait gives the most likely reason why this node's requests for a volume are not served, and the next step.
func (st *Status) explainWait(id volume.ID, refused bool) (reason, next string) {
	v := st.volume(id)
	var troubles []string
	for _, r := range v.Replicas {
		if trouble := st.replicaTrouble(v, r); trouble != "" {
			troubles = append(troubles, trouble)
		}
	}
	full := st.fullNodes(v)
	switch primary := st.node(v.Primary); {
	case refused:
		return "the volume is full", nextFreeSpace
	case len(full) > len(v.Replicas)/2:
		return "no space is left on " + strings.Join(full, ", "), nextFreeSpace
	case v.Primary == "":
		return st.explainNoPrimary(v)
	case linkInUse(primary).State.Faulty():
		return fmt.Sprintf("the link to the primary, %s, %s", v.Primary, linkText(linkInUse(primary).State)), nextNetwork
	case len(v.Replicas)-len(troubles) <= len(v.Replicas)/2 && len(full) > 0:
		return "a majority of the replicas has to store each write, and " + strings.Join(troubles, ", and "),
			"free some space on " + strings.Join(full, ", ") + ", and start the nodes that are down"
	case len(v.Replicas)-len(troubles) <= len(v.Replicas)/2:
		return "a majority of the replicas has to store each write, and " + strings.Join(troubles, ", and "),
			"start the nodes that are down, and let a resync finish: trinas status shows its progress"
	case primary.HealthReason != "":
		return fmt.Sprintf("the primary, %s, does not answer in time: %s", v.Primary, primary.HealthReason), "see trinas load, and the journal on " + v.Primary
	}
	return fmt.Sprintf("the primary, %s, does not answer in time, and no fault is known", v.Primary),
		"look for a slow disk or network with trinas load, and see the journal on " + v.Primary
}

// fullNodes are those of a volume's nodes that report that they accept no new data.
func (st *Status) fullNodes(v *VolumeStatus) (names []string) {
	for _, r := range v.Replicas {
		if slices.ContainsFunc(st.Health.Problems, func(p Problem) bool { return p.Check == checkNodeFull && strings.HasPrefix(p.Text, r.Node+" ") }) {
			names = append(names, r.Node)
		}
	}
	return names
}
