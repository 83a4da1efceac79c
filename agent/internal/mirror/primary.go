package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/ask"
	"trinas/agent/internal/protect"
	"trinas/agent/internal/store"
	"trinas/agent/internal/timing"
	"trinas/replica"
	"trinas/replica/volume"
)

// This file has the requests that need a mirror's puller. Any node passes them to the volume's primary.

// topic carries those requests. The type of the reply depends on primaryRequest.Do.
const topic ask.Topic[primaryRequest, any] = "mirror"

// Register adds the topic of mirrors. service returns the agent's service, or why it has none.
func Register(handlers ask.Handlers, service func() (*Service, error)) {
	topic.Handle(handlers, ask.With(service, (*Service).answer))
}

type primaryRequest struct {
	Pair  string            `json:"pair"`
	Do    string            `json:"do"` // "status", "verify", "handover" or "remove"
	Job   control.MirrorJob `json:"job"`
	Guest string            `json:"guest,omitempty"`
}

func askPrimary[Reply any](ctx context.Context, s *Service, name string, req primaryRequest) (reply Reply, err error) {
	m, err := s.findMirror(ctx, name)
	if err != nil {
		return reply, err
	}
	req.Pair = m.id
	service, err := s.Node.Service(ctx, m.Name)
	if err == nil {
		reply, err = ask.Topic[primaryRequest, Reply](topic).Call(ctx, s.Node.Ask, service.Primary, req)
	}
	if declined, ok := errors.AsType[*replica.DeclinedError](err); ok {
		err = errors.New(declined.Text)
	}
	if err != nil {
		return reply, fmt.Errorf("mirror %s: %w", m.settings.Name, err)
	}
	return reply, nil
}

func (s *Service) answer(ctx context.Context, _ string, req primaryRequest) (any, error) {
	p, err := s.awaitPuller(ctx, req.Pair)
	if err != nil {
		return nil, err
	}
	switch req.Do {
	case "status":
		err := p.loadMarks(ctx)
		return p.status(), err
	case "verify":
		return p.verifyJob(req.Job)
	case "handover":
		return p.handOverJob(ctx, req.Job)
	case "remove":
		return s.remove(ctx, p, req.Guest)
	}
	return nil, fmt.Errorf("node %s does not know the request %.20q: upgrade it", s.Node.Name(), req.Do)
}

// awaitPuller waits for the puller of a new mirror, or of a new primary.
func (s *Service) awaitPuller(ctx context.Context, id string) (*puller, error) {
	for began := time.Now(); ; {
		for _, p := range s.currentPullers() {
			if p.id == id && p.loaded.Load() {
				return p, nil
			}
		}
		if time.Since(began) > store.PrimaryWait || timing.Sleep(ctx, tickEvery/20) != nil {
			return nil, errors.New("its volume's primary is changing: try again")
		}
	}
}

// VerifyMirror implements control.Mirrorer.
func (s *Service) VerifyMirror(ctx context.Context, name string, job control.MirrorJob) (control.MirrorJobState, error) {
	return askPrimary[control.MirrorJobState](ctx, s, name, primaryRequest{Do: "verify", Job: job})
}

// HandOver implements control.Mirrorer.
func (s *Service) HandOver(ctx context.Context, name string, job control.MirrorJob) (control.MirrorJobState, error) {
	return askPrimary[control.MirrorJobState](ctx, s, name, primaryRequest{Do: "handover", Job: job})
}

// eachGuest calls do for the job's guests. A job that names none has those with copies that the source
// still runs.
func (p *puller) eachGuest(job control.MirrorJob, do func(*guestState) control.MirrorJobGuest) (control.MirrorJobState, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer p.wakeUp()
	state := control.MirrorJobState{Since: job.Since, Guests: []control.MirrorJobGuest{}}
	for _, id := range job.Guests {
		if p.guests[id] == nil {
			return state, fmt.Errorf("it has no guest %.20q: see trinas mirror status", id)
		}
	}
	for _, g := range p.sortedGuests() {
		if slices.Contains(job.Guests, g.Guest) || len(job.Guests) == 0 && g.copies > 0 && !g.Removed && !g.taken {
			state.Guests = append(state.Guests, do(g))
		}
	}
	return state, nil
}

func (p *puller) verifyJob(job control.MirrorJob) (control.MirrorJobState, error) {
	isNew := job.Since.IsZero()
	job.Since = cmp.Or(job.Since, p.Node.WallClock())
	return p.eachGuest(job, func(g *guestState) control.MirrorJobGuest {
		for _, t := range []*time.Time{&g.check.Time, &g.check.failed, &g.check.wanted} {
			if isNew && t.After(job.Since) { // a wrong clock has set it
				*t = time.Time{}
			}
		}
		out := control.MirrorJobGuest{Guest: g.Guest}
		switch g.check.wanted = later(g.check.wanted, job.Since); {
		case !g.check.Time.Before(job.Since):
			out.DifferingBytes = g.check.DifferingBytes
		case !g.check.failed.Before(job.Since):
			out.Error = g.check.err.Error()
		default:
			out.Pending = true
		}
		return out
	})
}

// handOverJob has the source block the guests, and then wants copies from after that.
func (p *puller) handOverJob(ctx context.Context, job control.MirrorJob) (control.MirrorJobState, error) {
	if len(job.Guests) == 0 {
		return control.MirrorJobState{}, errors.New("a handover must name its guests")
	}
	if job.Since.IsZero() {
		if _, err := p.client.probe(ctx); err != nil {
			return control.MirrorJobState{Unreachable: err.Error(), Guests: []control.MirrorJobGuest{}}, nil
		}
		if err := p.client.call(ctx, routeHandOver, job.Guests, &nothing{}); err != nil {
			return control.MirrorJobState{}, err
		}
		job.Since = p.Node.WallClock()
	}
	return p.eachGuest(job, func(g *guestState) control.MirrorJobGuest {
		out := control.MirrorJobGuest{Guest: g.Guest}
		switch from, known := g.handovers[job.Since.UnixNano()]; {
		case job.NoPull || g.Removed:
		case !known:
			g.finalFrom, g.finalErrs, g.next, out.Pending = g.transfers+1, 0, time.Time{}, true
			g.handovers[job.Since.UnixNano()] = g.finalFrom
		case g.finalCopy >= from:
		case !g.isFinalDue():
			out.Error = g.finalErr.Error()
		default:
			out.Pending = true
		}
		return out
	})
}

// RemoveMirror implements control.Mirrorer.
func (s *Service) RemoveMirror(ctx context.Context, name, guest string) (control.Deleted, error) {
	if err := protect.CheckGuest(guest, true); err != nil {
		return control.Deleted{}, err
	}
	return askPrimary[control.Deleted](ctx, s, name, primaryRequest{Do: "remove", Guest: guest})
}

// remove deletes the copies before the setting, so that a removal that fails can be repeated.
func (s *Service) remove(ctx context.Context, p *puller, guest string) (done control.Deleted, err error) {
	setRemoving := func(removing bool) {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.removing[p.id] = removing; !removing {
			delete(s.removing, p.id)
		}
	}
	setRemoving(true)
	defer setRemoving(false)
	p.cancel()
	<-p.ended
	copies, err := p.pointsAndRemains(ctx, volume.CopyPrefix, guest)
	if err == nil && guest != "" && len(copies) == 0 {
		err = fmt.Errorf("it has no copies of guest %s: see trinas mirror status", guest)
	}
	if err == nil {
		err = p.inOthers(ctx, func(ctx context.Context, other pair) error {
			return other.removeAll(ctx, path.Join(incomingDir, guest))
		})
	}
	if err == nil {
		err = cmp.Or(newest(copies).unknown, deletePoints(ctx, copies))
	}
	copies = slices.DeleteFunc(copies, p.isRemainder)
	change := "was removed"
	if err == nil && guest == "" {
		err = p.clearMirror(ctx)
	} else if err == nil {
		change = "has lost the copies of guest " + guest
		err = p.removeAll(ctx, path.Join(incomingDir, guest), path.Join(copiesDir, guest), path.Join(verifiedDir, guest), path.Join(formerDir, guest))
	}
	if err == nil {
		s.Log.Info("copies were deleted", "event", "mirror-changed", "volume", p.Name, "mirror", p.currentSettings().Name, "change", change)
	}
	return control.Deleted{Points: len(copies)}, err
}
