package verify

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"strings"
	"time"

	"trinas/replica/group"
	"trinas/replica/volume"
)

const (
	digestTimeout = 20 * time.Second // for one replica to reach an entry and to digest 1 MiB
	notePeriod    = 10 * time.Second // the most work that a new leader repeats
	repairTries   = 10               // for an extent that is written to all the time

	// tableTimeout is the additional time for the digest of a VerifyTable entry, which can cover
	// gigabytes of metadata. A shorter wait would repeat the entry forever on a large volume.
	tableTimeout = 5 * time.Minute
)

// pass is a verification that is running on this leader. For a single repair, the field progress is nil.
type pass struct {
	*progress
	vf    *Verifier
	g     *Replica
	view  *group.View
	noted time.Time

	peers        map[uint64]*peer // see pass.peer
	absent       []uint64         // the nodes that are left out of the current step
	batchExtents int              // of the next scan

	cancel context.CancelFunc
	ended  chan struct{} // closed when its goroutine has returned
}

var (
	errNotLeader = errors.New("the leadership has ended") // the next leader continues
	// errReplicaUnavailable means that a replica cannot provide its digest at an entry. The
	// comparison is repeated at a later entry.
	errReplicaUnavailable = errors.New("the replicas cannot be compared now")
)

func (vf *Verifier) newPass(g *Replica, v *group.View, from *progress) *pass {
	if from != nil && from.UpTo == 0 { // it is new, or an older release has led it
		from.UpTo, _ = g.Volume.Applied()
	}
	return &pass{vf: vf, g: g, view: v, progress: from, noted: time.Now(), batchExtents: firstBatchExtents}
}

// start runs a pass in the background, until it ends or the leadership does. The caller has g.control.
func (vf *Verifier) start(p *pass) {
	p.restartIfOlder()
	var ctx context.Context
	ctx, p.cancel = p.view.Within(vf.Host.Context())
	p.ended = make(chan struct{})
	s := &p.g.state
	s.mu.Lock()
	s.pass, s.running, s.began, s.beganDone = p.clone(), p, time.Now(), p.Done
	s.mu.Unlock()
	vf.Host.Go(func() {
		defer close(p.ended)
		defer p.cancel()
		if err := p.run(ctx); err != nil {
			p.g.Log.Debug("verification stops here", "err", err)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.running, s.waiting = nil, ""
	})
}

// stop returns once the pass's goroutine has. The progress record still says that it is running.
func (p *pass) stop(ctx context.Context) error {
	p.cancel()
	select {
	case <-p.ended:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// run has the nodes check their files. It then compares the inodes, the reply cache and then every extent.
func (p *pass) run(ctx context.Context) error {
	for {
		began := time.Now()
		more, err := p.advance(ctx)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, errReplicaUnavailable):
			p.noteFailure(err, began)
			err = p.wait(ctx, err.Error())
		case err == nil && !more && !p.returnToGap(ctx):
			return p.end(ctx, Done)
		}
		if err != nil {
			return err
		}
	}
}

// advance runs one step with the replicas that can take part. more reports that steps remain.
func (p *pass) advance(ctx context.Context) (more bool, err error) {
	if p.Seq == 0 || time.Since(p.noted) >= notePeriod {
		if err := p.note(ctx); err != nil {
			return false, err
		}
	}
	members, absent, err := p.members(ctx)
	if err != nil {
		return false, err
	}
	p.absent = absent
	from, done := p.position(), p.Done
	switch more = true; {
	case p.Files:
		err = p.stepFiles(ctx, members, absent)
	case p.Table:
		err = p.stepTable(ctx, members)
	default:
		more, err = p.stepData(ctx, members)
	}
	if err != nil {
		return false, err
	}
	p.noteSuccess(members)
	p.widenGap(absent, from, done)
	p.endFindings(members, !more)
	p.publish()
	return more, nil
}

// end records that the verification is over.
func (p *pass) end(ctx context.Context, state State) error {
	p.State, p.Ended = state, time.Now().UnixNano()
	if err := p.note(ctx); err != nil {
		return err
	}
	damaged := p.unlisted()
	for _, f := range p.Findings {
		if !f.Repaired {
			damaged++
		}
	}
	var unverified slog.Attr // an empty one is left out
	if p.Gap != nil {
		unverified = slog.String("unverified", strings.Join(p.vf.names(p.Gap.Nodes), ","))
	}
	p.g.Log.Info("verification has ended", "event", "verify-end", "state", string(p.State), "bytes", p.Done,
		"took", time.Since(time.Unix(0, p.ID)).Round(time.Second), "found", len(p.Findings)+p.unlisted(), "damaged", damaged,
		"uncompared_bytes", p.uncompared(), unverified)
	return nil
}

// publish makes the progress visible to VerifyStatus.
func (p *pass) publish() {
	s := &p.g.state
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pass, s.waiting = p.clone(), ""
}

// note returns once a majority has synced the progress.
func (p *pass) note(ctx context.Context) error {
	p.Seq++
	raw, err := json.Marshal(p.progress)
	if err != nil {
		return err
	}
	p.noted = time.Now()
	if _, _, err = p.propose(ctx, &volume.Op{Kind: volume.VerifyNote, Data: raw}); err != nil {
		return err
	}
	if p.publish(); p.Seq == 1 {
		p.g.Log.Info("verification begins", "event", "verify-begin", "bytes", p.Total, "repair", p.Repair, "scheduled", p.Scheduled)
	}
	return nil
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
	if p.File != 0 {
		p.File = c.layout().Next
		return nil
	}
	p.Table, p.File, p.Offset = false, max(p.Range.From.File, volume.RootID), p.Range.From.Offset
	return nil
}
