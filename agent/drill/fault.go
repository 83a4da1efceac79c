package drill

import (
	"context"
	"errors"
	"fmt"
	"time"

	"trinas/agent/internal/ask"
	"trinas/agent/internal/timing"
	"trinas/replica"
)

// order starts the injection of a fault, once for each number.
func (h *Host) order(r *running, req request) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case h.closed:
		return fmt.Errorf("the agent is stopping")
	case req.Number == r.order:
		return nil // a repeated request
	case req.Victim == h.opt.Node.Name():
		return refuse("node %s does not inject a fault on itself", req.Victim)
	case r.order != 0 && r.round == nil:
		return refuse("node %s: fault %d is still being injected", h.opt.Node.Name(), r.order)
	}
	r.order, r.round = req.Number, nil
	h.running.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), roundTimeout)
		defer cancel()
		go func() {
			select {
			case <-h.quit:
				cancel()
			case <-r.over:
				cancel()
			case <-ctx.Done():
			}
		}()
		s := &inject{host: h, run: r, req: req, round: Round{Number: req.Number, Victim: req.Victim}}
		if err := s.carryOut(ctx); err != nil {
			s.round.Error = err.Error()
		}
		h.mu.Lock()
		r.round = &s.round
		h.mu.Unlock()
	})
	return nil
}

func (h *Host) roundOf(r *running, number int) *Round {
	h.mu.Lock()
	defer h.mu.Unlock()
	if r.order != number {
		return &Round{Number: number, Error: fmt.Sprintf("node %s has no record of the fault: its agent was restarted meanwhile", h.opt.Node.Name())}
	}
	return r.round
}

// inject is one fault, which this node injects on another one.
type inject struct {
	host  *Host
	run   *running
	req   request
	round Round
	nodes []string // those with a probe
	boot  int64    // that of the victim's agent before the fault
}

func (s *inject) carryOut(ctx context.Context) error {
	kind := s.run.Kind
	first := s.req.Victim
	if kind == SlowDisk {
		first = s.req.To
	}
	s.round.Role = "secondary"
	if first == s.req.Victim {
		s.round.Role = "primary"
	}
	// Repeat this until the cluster is healthy at the moment of the fault. It might not survive a second one.
	if err := s.poll(ctx, func() error { return s.prepare(ctx, first) }); err != nil {
		return err
	}
	hello, err := s.ask(ctx, s.req.Victim, request{Do: doHello})
	if err != nil {
		return err
	}
	s.boot = hello.Boot
	if _, err := s.marks(ctx, false); err != nil {
		return err
	}
	if kind == SlowDisk {
		return s.slow(ctx, first)
	}
	s.host.opt.Log.Warn("drill: a fault is injected on a node", "event", "drill-strike", "volume", s.run.Volume, "peer", s.req.Victim, "kind", kind)
	return s.move(ctx)
}

// prepare makes a node the primary. It returns an error unless the cluster is then ready for a fault.
func (s *inject) prepare(ctx context.Context, first string) error {
	if err := s.ready(ctx); err != nil {
		return err
	}
	if err := s.noneSlow(ctx); err != nil { // a node with a slow log does not take over, which would distort the result
		return err
	}
	if err := s.host.opt.Node.Transfer(ctx, s.run.Volume, first); err != nil {
		return fmt.Errorf("make %s the primary beforehand: %w", first, err)
	}
	soon, cancel := context.WithTimeout(ctx, stayTime)
	defer cancel()
	if _, err := s.run.probe.await(soon, func(w written) bool { return w.primary == first }); err != nil {
		return fmt.Errorf("wait until %s is primary: %w", first, err)
	}
	if err := timing.Sleep(ctx, tailTime); err != nil { // so that the pause of this handover is not counted for the fault
		return err
	}
	if p, _ := s.host.opt.Node.Primary(s.run.Volume); p != first {
		return fmt.Errorf("%s did not stay primary", first)
	}
	return s.ready(ctx)
}

// noneSlow returns an error if the disk of any node's log counts as slow.
func (s *inject) noneSlow(ctx context.Context) error {
	for _, node := range s.nodes {
		hello, err := s.askOnce(ctx, node, request{Do: doHello})
		if err != nil {
			return err
		}
		if hello.Slow {
			return fmt.Errorf("the log's disk of %s counts as slow", node)
		}
	}
	return nil
}

// move injects the fault. It waits for another primary, and then for all replicas.
func (s *inject) move(ctx context.Context) error {
	victim := s.req.Victim
	done := make(chan error, 1)
	s.round.At = time.Now()
	go func() {
		if s.run.Kind == Handover {
			done <- s.host.opt.Node.Transfer(ctx, s.run.Volume, s.req.To)
			return
		}
		_, err := s.askOnce(ctx, victim, request{Do: doAct, Kind: s.run.Kind}) // a killed agent does not answer
		done <- err
	}()
	// A node that returns before another has taken over may stay the primary.
	watch, enough := context.WithCancel(ctx)
	defer enough()
	acted := make(chan error, 1)
	go func() {
		err := <-done
		if s.run.Kind == Kill {
			err = s.returned(ctx)
		}
		acted <- err
		if s.run.Kind != Handover && timing.Sleep(watch, stayTime) == nil {
			enough()
		}
	}()
	w, err := s.run.probe.await(watch, func(w written) bool {
		return w.at.After(s.round.At) && w.primary != "" && w.primary != victim
	})
	switch {
	case err == nil:
		s.round.Move, s.round.To = w.at.Sub(s.round.At), w.primary
	case ctx.Err() == nil && watch.Err() != nil:
		s.round.To = victim
	default:
		return fmt.Errorf("wait for another primary than %s: %w", victim, err)
	}
	if err := <-acted; err != nil {
		return fmt.Errorf("%s: %w", victim, err)
	}
	if err := s.settled(ctx); err != nil {
		return err
	}
	s.round.UpToDate = time.Since(s.round.At)
	if err := timing.Sleep(ctx, tailTime); err != nil { // some pauses may not be over yet
		return err
	}
	s.round.Windows, err = s.marks(ctx, false)
	return err
}

// returned waits until the victim's agent has restarted.
func (s *inject) returned(ctx context.Context) error {
	return s.poll(ctx, func() error {
		hello, err := s.askOnce(ctx, s.req.Victim, request{Do: doHello})
		if err == nil && hello.Boot == s.boot {
			err = fmt.Errorf("the agent of %s still runs", s.req.Victim)
		}
		return err
	})
}

// slow measures three periods of slowTime: before a throttle on the victim, with it, and after it. The last
// one begins when the cluster has recovered, and no log counts as slow.
func (s *inject) slow(ctx context.Context, primary string) (err error) {
	if err := timing.Sleep(ctx, slowTime); err != nil {
		return err
	}
	if s.round.Before, err = s.marks(ctx, true); err != nil {
		return err
	}
	s.host.opt.Log.Warn("drill: a fault is injected on a node", "event", "drill-strike", "volume", s.run.Volume, "peer", s.req.Victim, "kind", s.run.Kind)
	s.round.At = time.Now()
	if _, err := s.ask(ctx, s.req.Victim, request{Do: doAct, Kind: SlowDisk}); err != nil {
		return err
	}
	if err := timing.Sleep(ctx, slowTime); err != nil {
		return err
	}
	if s.round.Windows, err = s.marks(ctx, true); err != nil {
		return err
	}
	s.round.To, _ = s.host.opt.Node.Primary(s.run.Volume)
	if err := s.settled(ctx); err != nil {
		return err
	}
	s.round.UpToDate = time.Since(s.round.At)
	if err := s.poll(ctx, func() error { return s.noneSlow(ctx) }); err != nil {
		return err
	}
	if _, err := s.marks(ctx, false); err != nil { // the time of the recovery belongs to no period
		return err
	}
	if err := timing.Sleep(ctx, slowTime); err != nil {
		return err
	}
	s.round.After, err = s.marks(ctx, true)
	return err
}

// settled waits until ready succeeds.
func (s *inject) settled(ctx context.Context) error {
	return s.poll(ctx, func() error { return s.ready(ctx) })
}

// ready returns an error if a replica is not UpToDate, or a node is not connected.
func (s *inject) ready(ctx context.Context) error {
	st := s.host.opt.Node.Status(ctx)
	s.nodes = probing(st)
	return Ready(st, s.run.Volume)
}

// Ready returns the reason why no fault may be injected now, or nil.
func Ready(st replica.Status, volume string) error {
	for _, n := range st.Nodes {
		if !n.Connected || n.Joining || n.Leaving {
			return fmt.Errorf("node %s is not connected, or joins or leaves: a drill needs all nodes", n.Name)
		}
	}
	v := volumeOf(st, volume)
	if v.Name == "" {
		return fmt.Errorf("volume %s: %w (see trinas volume list)", volume, replica.ErrNoVolume)
	}
	for _, r := range v.Replicas {
		if r.State != replica.UpToDate {
			return fmt.Errorf("the replica of volume %s on %s is %s: a drill needs all replicas UpToDate (see trinas status)", volume, r.Node, r.State)
		}
	}
	if v.Primary == "" {
		return fmt.Errorf("volume %s has no primary", volume)
	}
	if len(v.Replicas) >= 3 && v.Margin.Known() && v.Margin.MayFail == 0 {
		return fmt.Errorf("volume %s: %s (see trinas status)", volume, v.Margin)
	}
	return nil
}

// marks collects the measurements of all probes since the last call.
func (s *inject) marks(ctx context.Context, samples bool) (map[string]Window, error) {
	out := map[string]Window{}
	for _, node := range s.nodes {
		err := s.poll(ctx, func() error {
			a, err := s.askOnce(ctx, node, request{Do: doMark, Samples: samples})
			if err != nil {
				return err
			}
			out[node] = add(out[node], *a.Window)
			if out[node].Answers == 0 {
				return fmt.Errorf("the probe on %s has no answer yet", node)
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return out, nil
}

// add joins two windows of one node.
func add(a, b Window) Window {
	return Window{Answers: a.Answers + b.Answers, Longest: max(a.Longest, b.Longest), Pauses: a.Pauses + b.Pauses,
		Writes: append(a.Writes, b.Writes...)}
}

// poll calls f until it returns nil, a refusal, or ctx ends.
func (s *inject) poll(ctx context.Context, f func() error) error { return poll(ctx, pollEvery, f) }

// ask repeats a request until it is answered.
func (s *inject) ask(ctx context.Context, node string, req request) (a answer, err error) {
	err = s.poll(ctx, func() error {
		a, err = s.askOnce(ctx, node, req)
		return err
	})
	return a, err
}

func (s *inject) askOnce(ctx context.Context, node string, req request) (answer, error) {
	req.Session = s.run.ID
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	return askAgent(ctx, s.host.opt.Node.Ask, node, req)
}

// askAgent sends a request once. It returns a refusal as an error.
func askAgent(ctx context.Context, send ask.Sender, node string, req request) (answer, error) {
	a, err := topic.Call(ctx, send, node, req)
	if a.Refused != "" {
		return a, refusal(a.Refused)
	}
	return a, err
}

// poll calls f until it returns nil or a refusal, or ctx ends.
func poll(ctx context.Context, every time.Duration, f func() error) error {
	var last error
	err := timing.Poll(ctx, every, func() (bool, error) {
		last = f()
		return last == nil || errors.Is(last, errRefused), nil
	})
	if err != nil {
		return fmt.Errorf("%w (%w)", last, ctx.Err())
	}
	return last
}
