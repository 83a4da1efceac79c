package verify

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"trinas/replica/group"
	"trinas/replica/transport"
	"trinas/replica/volume"
)

const (
	pollEvery     = time.Second      // how often to look for due verifications, and to retry a paused one
	digestTimeout = 20 * time.Second // for one replica to reach an entry and to digest 1 MiB
	notePeriod    = 10 * time.Second // the most work that a new leader repeats
	repairTries   = 10               // for an extent that is written to all the time
	minPacedBytes = 64 << 10         // the least that an entry counts towards the rate limit

	// tableTimeout is the additional time for the digest of a VerifyTable entry, which can cover
	// gigabytes of metadata. A shorter wait would repeat the entry forever on a large volume.
	tableTimeout = 5 * time.Minute
)

// Run starts verifications of the volumes that this node leads, and continues those of their
// previous leaders, until ctx ends. A scheduled verification starts only while no other is running in
// its pool.
func (vf *Verifier) Run(ctx context.Context) {
	t := time.NewTicker(pollEvery)
	defer t.Stop()
	var known []*Replica
	for {
		select {
		case <-t.C:
		case <-ctx.Done():
			return
		}
		groups := vf.Host.Replicas()
		known = append(vf.forwardFromClosed(ctx, known, groups), groups...)
		busy := map[string]bool{} // by pool
		for _, g := range groups {
			g.state.mu.Lock()
			busy[g.Pool] = busy[g.Pool] || g.state.running
			g.state.mu.Unlock()
		}
		for _, g := range groups {
			if g.Volume == nil {
				continue
			}
			vf.startLostRepair(ctx, g)
			vf.startBadRepair(ctx, g)
			vf.compareUnchecked(ctx, g)
			if p := vf.nextPass(ctx, g, busy[g.Pool]); p != nil {
				busy[g.Pool] = true
				vf.Host.Go(func() { vf.runPass(ctx, g, p) })
			}
		}
	}
}

// nextPass returns the verification to continue or start, and marks it as running. It returns nil
// if there is none.
func (vf *Verifier) nextPass(ctx context.Context, g *Replica, busy bool) *pass {
	v, s := g.View(), &g.state
	if v.Leader != vf.Self && v.Leader != 0 {
		vf.forwardRequest(ctx, g)
	}
	if !g.Serves(v) {
		return nil
	}
	s.mu.Lock()
	running, learned := s.running, s.learned == v
	s.mu.Unlock()
	if running {
		return nil
	}
	if !learned {
		newest := vf.newestNote(ctx, g)
		s.mu.Lock()
		s.pass, s.learned = newest, v
		s.mu.Unlock()
	}
	info := vf.Host.Volume(volume.ID(g.ID))
	if info == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now().UnixNano()
	p := &progress{ID: now, State: Running, Files: true, Table: true, File: volume.RootID, Total: g.Volume.Stat().UsedBytes}
	due := dueAt(g.ID, vf.Interval, info.Created, s.pass)
	switch {
	case s.pass != nil && s.pass.State == Running:
		p = s.pass.clone()
	case s.asked != nil:
		p.Repair = s.asked.Repair
	case due != 0 && now >= due && !busy:
		p.Scheduled, p.Repair = true, vf.Repair
	default:
		return nil
	}
	if s.pass != nil && s.pass.ID >= p.ID && s.pass.State != Running {
		p.ID = s.pass.ID + 1 // the clock was set back
	}
	s.pass, s.asked, s.running = p.clone(), nil, true
	s.began, s.beganDone = time.Now(), p.Done
	return &pass{vf: vf, g: g, view: v, progress: p, noted: time.Now(), knows: map[uint64]uint64{}}
}

func (p *progress) clone() *progress {
	c := *p
	c.Findings = slices.Clone(p.Findings)
	c.FilesDone = slices.Clone(p.FilesDone)
	return &c
}

// forwardFromClosed calls forwardRequest for the known replicas that are no longer open, as after a move
// to another pool. It returns those whose verification has yet to stop, for the next call.
func (vf *Verifier) forwardFromClosed(ctx context.Context, known, open []*Replica) (stopping []*Replica) {
	for _, g := range known {
		if slices.Contains(open, g) {
			continue
		}
		g.state.mu.Lock()
		running := g.state.running
		g.state.mu.Unlock()
		if running {
			stopping = append(stopping, g)
		} else {
			vf.forwardRequest(ctx, g)
		}
	}
	return stopping
}

// forwardRequest passes an admin's request to the new leader, if this replica lost the leadership
// before it had recorded the verification in the log.
func (vf *Verifier) forwardRequest(ctx context.Context, g *Replica) {
	s := &g.state
	s.mu.Lock()
	req, p := s.asked, s.pass
	if req == nil && !s.running && p != nil && p.Seq == 0 && p.State == Running && !p.Scheduled {
		req, s.pass = &Request{Repair: p.Repair}, nil
	}
	s.asked = nil
	s.mu.Unlock()
	if req == nil {
		return
	}
	info := vf.Host.Volume(volume.ID(g.ID))
	if info == nil {
		return // deleted
	}
	vf.Host.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, digestTimeout)
		defer cancel()
		if err := vf.Host.Verify(ctx, info.Name, *req); err != nil {
			g.Log.Warn("a requested verification did not start: request it again", "event", "verify-forgotten", "err", err)
		}
	})
}

// newestNote asks all replicas for their progress records, and returns the newest.
func (vf *Verifier) newestNote(ctx context.Context, g *Replica) (newest *progress) {
	take := func(raw []byte) {
		var p progress
		if len(raw) > 0 && json.Unmarshal(raw, &p) == nil && p.newer(newest) {
			newest = &p
		}
	}
	take(g.Volume.Note())
	ctx, cancel := context.WithTimeout(ctx, vf.CallTimeout)
	defer cancel()
	st, _ := g.Status()
	for _, id := range st.DataNodes() {
		if id != vf.Self && vf.Net.Connected(id) {
			if raw, err := vf.Net.Call(ctx, id, newCall(g.ID, callHello)); err == nil {
				take(raw)
			}
		}
	}
	return newest
}

// pass is a verification that is running on this leader.
type pass struct {
	*progress
	vf    *Verifier
	g     *Replica
	view  *group.View
	noted time.Time
	knows map[uint64]uint64 // the nodes that can take part, and the Host.Connection on which they said so
	pace  group.RateLimiter
	rate  int64     // bytes per second; see bytesPerSecond
	rated time.Time // when rate was computed
}

var (
	errNotLeader   = errors.New("the leadership has ended") // the next leader continues
	errPassStopped = errors.New("an admin has stopped it")
	// errReplicaUnavailable means that a replica cannot provide its digest at an entry. The
	// comparison is repeated at a later entry.
	errReplicaUnavailable = errors.New("a replica cannot tell")
)

func (vf *Verifier) runPass(ctx context.Context, g *Replica, p *pass) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(p.view.Context(), cancel)()
	if p.Seq == 0 {
		g.Log.Info("verification begins", "event", "verify-begin", "bytes", p.Total, "repair", p.Repair, "scheduled", p.Scheduled)
	}
	err := p.run(ctx)
	s := &g.state
	s.mu.Lock()
	s.running, s.waiting = false, ""
	s.mu.Unlock()
	if err != nil {
		g.Log.Debug("verification stops here; the next leader continues", "err", err)
		return
	}
	damaged := 0
	for _, f := range p.Findings {
		if !f.Repaired {
			damaged++
		}
	}
	g.Log.Info("verification has ended", "event", "verify-end", "state", string(p.State), "bytes", p.Done,
		"took", time.Since(time.Unix(0, p.ID)).Round(time.Second), "found", len(p.Findings)+p.More, "damaged", damaged+p.More)
}

// run has the nodes check their files. It then compares the inodes, the reply cache and then every extent.
func (p *pass) run(ctx context.Context) error {
	for p.State == Running {
		more, err := p.turn(ctx)
		switch {
		case errors.Is(err, errReplicaUnavailable):
			err = p.wait(ctx, err.Error())
		case err == nil && !more:
			p.State = Done
		}
		if errors.Is(err, errPassStopped) {
			p.State, err = Stopped, nil
		}
		if err != nil {
			return err
		}
	}
	p.Ended = time.Now().UnixNano()
	p.publish()
	if st, _ := p.g.Status(); !p.known(st.DataNodes()) {
		return nil // it was stopped before all replicas had answered
	}
	return p.note()
}

// turn waits until all replicas can take part, and runs one step.
func (p *pass) turn(ctx context.Context) (more bool, err error) {
	members, err := p.members(ctx)
	if err != nil {
		return false, err
	}
	if p.Seq == 0 || time.Since(p.noted) >= notePeriod {
		if err := p.note(); err != nil {
			return false, err
		}
	}
	more, err = p.step(ctx, members)
	if err == nil {
		p.publish()
	}
	return more, err
}

// stopped reports whether an admin has asked to stop, and clears that request.
func (p *pass) stopped() bool {
	s := &p.g.state
	s.mu.Lock()
	defer s.mu.Unlock()
	stop := s.stop
	s.stop = false
	return stop
}

// publish makes the progress visible to VerifyStatus.
func (p *pass) publish() {
	s := &p.g.state
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pass, s.waiting = p.clone(), ""
}

// note records the progress in the log.
func (p *pass) note() error {
	p.Seq++
	raw, err := json.Marshal(p.progress)
	if err != nil {
		return err
	}
	p.noted = time.Now()
	if _, _, err = p.propose(context.Background(), &volume.Op{Kind: volume.VerifyNote, Data: raw}); err != nil && p.Seq == 1 {
		p.Seq = 0 // perhaps no replica has the record
	}
	p.publish()
	return err
}

func (p *pass) propose(ctx context.Context, op *volume.Op) (index uint64, e volume.Errno, err error) {
	enc, err := op.Encode(nil)
	if err != nil {
		return 0, 0, err
	}
	p.g.Stamp(enc)
	if index, e, err = p.g.ProposeAsLeader(ctx, enc); err != nil {
		return 0, 0, cmp.Or(ctx.Err(), errNotLeader)
	}
	return index, e, nil
}

// members waits until every replica is reachable and in service, and returns their nodes.
func (p *pass) members(ctx context.Context) ([]uint64, error) {
	for {
		if p.stopped() {
			return nil, errPassStopped
		}
		st, _ := p.g.Status()
		ids := st.DataNodes()
		why := ""
		switch {
		case len(ids) == 0:
			return nil, errNotLeader
		case st.Moving:
			why = "a replica moves"
		}
		for _, id := range ids {
			if why == "" {
				why = p.whyUnavailable(ctx, id)
			}
		}
		if why == "" {
			return ids, nil
		}
		if err := p.wait(ctx, why); err != nil {
			return nil, err
		}
	}
}

// known reports whether all these nodes have answered whyUnavailable.
func (p *pass) known(ids []uint64) bool {
	return !slices.ContainsFunc(ids, func(id uint64) bool {
		_, knows := p.knows[id]
		return id != p.vf.Self && !knows
	})
}

// whyUnavailable returns the reason why a node cannot take part, or "" if it can.
func (p *pass) whyUnavailable(ctx context.Context, id uint64) string {
	if id == p.vf.Self {
		return ""
	}
	name := p.vf.Host.NodeName(id)
	if !p.vf.Net.Connected(id) {
		return fmt.Sprintf("node %s is unreachable", name)
	}
	connection := p.vf.Host.Connection(id)
	if by, knows := p.knows[id]; knows && by == connection {
		return "" // after a reconnect it is asked again
	}
	ctx, cancel := context.WithTimeout(ctx, p.vf.CallTimeout)
	defer cancel()
	_, err := p.vf.Net.Call(ctx, id, newCall(p.g.ID, callHello))
	var remote *transport.RemoteError
	switch {
	case err == nil:
		p.knows[id] = connection
		return ""
	case errors.As(err, &remote):
		return fmt.Sprintf("the replica on node %s is not in service: %v", name, err)
	}
	return fmt.Sprintf("node %s does not answer", name)
}

// wait publishes why the verification is paused, and sleeps for pollEvery.
func (p *pass) wait(ctx context.Context, why string) error {
	s := &p.g.state
	s.mu.Lock()
	before := s.waiting
	s.waiting = why
	s.mu.Unlock()
	if before == "" {
		p.g.Log.Warn("verification waits", "event", "verify-paused", "reason", why)
	}
	select {
	case <-time.After(pollEvery):
		return nil
	case <-ctx.Done():
		return errNotLeader
	}
}

// step compares the range that one entry names, and repairs it if requested. more reports that
// ranges remain. An entry takes about 100 bytes of the log, and covers 1 MiB or 64 small files.
func (p *pass) step(ctx context.Context, members []uint64) (more bool, err error) {
	if p.Files {
		return true, p.stepFiles(ctx, members)
	}
	if p.Table {
		return true, p.stepTable(ctx, members)
	}
	c, err := p.compare(ctx, members, &volume.Op{Kind: volume.VerifyRange, File: p.File, Offset: p.Offset, Count: volume.MaxVerifyBytes})
	if err != nil {
		return false, err
	}
	right := c.layout()
	bytes := uint64(0)
	if err := p.check(ctx, members, c); err != nil {
		return false, err
	}
	for _, part := range right.Parts {
		bytes += part.Bytes
	}
	p.Done = min(p.Done+bytes, p.Total)
	p.File, p.Offset = right.Next, right.NextOffset
	if right.Next == 0 {
		p.Done = p.Total
		return false, nil
	}
	return true, p.pace.Wait(ctx, int(max(bytes, minPacedBytes)), p.bytesPerSecond())
}

// stepTable compares a batch of inodes. After the last batch it compares the reply cache (File 0).
func (p *pass) stepTable(ctx context.Context, members []uint64) error {
	c, err := p.compare(ctx, members, &volume.Op{Kind: volume.VerifyTable, File: p.File, Count: volume.MaxVerifyInodes})
	if err != nil {
		return err
	}
	if bad := c.judgeTable(); bad != nil {
		if err := p.found(ctx, members, bad.part); err != nil {
			return err
		}
	}
	if p.File == 0 {
		p.Table, p.File = false, volume.RootID
		return nil
	}
	p.File = c.layout().Next
	return nil
}
