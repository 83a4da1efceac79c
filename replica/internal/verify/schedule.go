package verify

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"trinas/replica/group"
	"trinas/replica/internal/remote"
	"trinas/replica/volume"
)

// This file starts and stops verifications, by schedule and on request.

// pollEvery is how often to look for due work, and to retry a paused verification.
const pollEvery = time.Second

// Run starts verifications of the volumes that this node leads, continues those of their previous
// leaders, and feeds the repair queues, until ctx ends. A scheduled verification starts only while this
// node leads no other one in its pool.
func (vf *Verifier) Run(ctx context.Context) {
	t := time.NewTicker(pollEvery)
	defer t.Stop()
	for {
		select {
		case <-t.C:
		case <-ctx.Done():
			return
		}
		groups := vf.Host.Replicas()
		busy := map[string]bool{} // by pool
		for _, g := range groups {
			vf.isBusy(g.Pool, vf.limiterOf(g.Pool))
			busy[g.Pool] = busy[g.Pool] || g.state.current() != nil
		}
		for _, g := range groups {
			if g.Volume == nil {
				continue
			}
			vf.startRepairs(ctx, g)
			if vf.startIfDue(ctx, g, busy[g.Pool]) {
				busy[g.Pool] = true
			}
		}
	}
}

// startIfDue continues or starts a verification, and reports whether it did.
func (vf *Verifier) startIfDue(ctx context.Context, g *Replica, poolIsBusy bool) bool {
	v, info := g.View(), vf.Host.Volume(volume.ID(g.ID))
	if info == nil || !g.Serves(v) || g.state.current() != nil || !g.control.tryTake() {
		return false
	}
	defer g.control.release()
	last := vf.learn(ctx, g, v)
	due := dueAt(g.ID, vf.Interval, info.Created, last)
	switch {
	case g.state.current() != nil: // a request was quicker
		return false
	case last != nil && last.State == Running:
		vf.start(vf.newPass(g, v, last.clone()))
	case !poolIsBusy && g.Merges() == nil && g.disputed.takeUnverified(): // a merge could move the extent past it
		vf.start(vf.newPass(g, v, newProgress(g, last, vf.Repair)))
	case poolIsBusy || due == 0:
		return false
	case time.Now().UnixNano() >= due:
		p := vf.newPass(g, v, newProgress(g, last, vf.Repair))
		p.Scheduled = true
		vf.start(p)
	case last != nil && last.State == Done && last.Gap != nil:
		p := vf.newPass(g, v, last.clone())
		if !p.returnToGap(ctx) {
			return false
		}
		vf.start(p)
	default:
		return false
	}
	return true
}

// Request starts a verification, or stops the running one.
type Request struct {
	Repair bool `json:"repair"`
	Stop   bool `json:"stop"`
}

// Request carries out an admin's request on the leader, and returns once a majority has synced it. A
// running verification continues if it does all that was requested, and is otherwise replaced. After
// remote.ErrPrimaryChanged the request may have taken effect or not, and can be repeated.
func (vf *Verifier) Request(ctx context.Context, g *Replica, req Request) error {
	v := g.View()
	if !g.Serves(v) {
		return remote.ErrPrimaryChanged
	}
	ctx, cancel := v.Within(ctx)
	defer cancel()
	err := g.control.take(ctx)
	if err == nil {
		defer g.control.release()
		err = vf.carryOut(ctx, g, v, req)
	}
	if err != nil && (ctx.Err() != nil || errors.Is(err, errNotLeader)) {
		return remote.ErrPrimaryChanged
	}
	return err
}

func (vf *Verifier) carryOut(ctx context.Context, g *Replica, v *group.View, req Request) error {
	last := vf.learn(ctx, g, v)
	if running := g.state.current(); running != nil {
		if !req.Stop && last.serves(req) && last.Seq > 0 {
			return nil
		}
		if err := running.stop(ctx); err != nil {
			return err
		}
		last = g.state.newest()
	}
	var p *pass
	switch {
	case req.Stop && (last == nil || last.State != Running):
		return errors.New("it is not being verified")
	case req.Stop:
		p = vf.newPass(g, v, last.clone())
		return p.end(ctx, Stopped)
	case last.serves(req):
		p = vf.newPass(g, v, last.clone())
	default:
		p = vf.newPass(g, v, newProgress(g, last, req.Repair))
	}
	if err := p.note(ctx); err != nil {
		return fmt.Errorf("record the request: %w", err)
	}
	vf.start(p)
	return nil
}

// learn returns the newest progress record, or nil. Once in each leadership it asks all replicas, because
// a resync does not bring the record.
func (vf *Verifier) learn(ctx context.Context, g *Replica, v *group.View) *progress {
	s := &g.state
	s.mu.Lock()
	learned := s.learned == v
	s.mu.Unlock()
	if !learned {
		newest := vf.newestNote(ctx, g)
		s.mu.Lock()
		s.pass, s.learned = newest, v
		s.mu.Unlock()
	}
	return s.newest()
}

// newestNote asks all replicas for their progress records, and returns the newest.
func (vf *Verifier) newestNote(ctx context.Context, g *Replica) *progress {
	newest := decodeProgress(g.Volume.Note())
	ctx, cancel := context.WithTimeout(ctx, vf.CallTimeout)
	defer cancel()
	st, _ := g.Status()
	for _, id := range slices.DeleteFunc(slices.Clone(st.DataNodes()), func(id uint64) bool { return id == vf.Self || !vf.Net.Connected(id) }) {
		raw, err := vf.Net.Call(ctx, id, newCall(g.ID, callHello))
		if p := decodeProgress(raw); err == nil && p != nil && p.newer(newest) {
			newest = p
		}
	}
	return newest
}

// decodeProgress returns nil if raw is no progress record.
func decodeProgress(raw []byte) *progress {
	var p progress
	if json.Unmarshal(raw, &p) != nil {
		return nil
	}
	return &p
}
