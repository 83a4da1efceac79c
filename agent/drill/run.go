package drill

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"trinas/agent/internal/timing"
	"trinas/replica"
)

// MaxRounds limits the rounds of one drill.
const MaxRounds = 100

// Plan describes a drill.
type Plan struct {
	Volume string
	Kind   Kind
	Rounds int // the faults for each node with a replica; twice as many for slow-disk
}

// Leader coordinates a drill from outside the agents. Its functions may fail while an agent is down, and are
// then called again.
type Leader struct {
	Ask    func(ctx context.Context, node, topic string, body []byte) ([]byte, error)
	Status func(ctx context.Context) (replica.Status, error)
	Say    func(line string) // reports the progress; may be nil
	// After, if set, is called after each fault, once the cluster has recovered.
	After func(ctx context.Context, round Round) error

	plan    Plan
	session string
	nodes   []string // all
	members []string // those with a replica, in order
	self    string   // the node that receives the requests
}

// Run carries out a plan. It refuses without any change if a replica is not UpToDate, a node is missing or
// another drill is running. It always cleans up, and after a failure the report has the results so far.
func (l *Leader) Run(ctx context.Context, plan Plan) (report *Report, err error) {
	l.plan = plan
	if err := l.survey(ctx); err != nil {
		return nil, err
	}
	l.session = rand.Text()
	report = &Report{Volume: plan.Volume, Kind: plan.Kind, Rounds: plan.Rounds, Nodes: l.nodes, Begun: time.Now()}
	begun, err := l.begin(ctx)
	if err != nil {
		return nil, errors.Join(err, l.end(ctx, begun))
	}
	err = l.strikes(ctx, report)
	report.Ended = time.Now()
	// Check the acknowledged writes and clean up even after an interrupt.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), roundTimeout)
	defer cancel()
	return report, errors.Join(err, l.check(ctx, report), l.end(ctx, l.nodes))
}

func (l *Leader) say(format string, args ...any) {
	if l.Say != nil {
		l.Say(fmt.Sprintf(format, args...))
	}
}

// survey finds the nodes that take part, and checks that the drill is safe.
func (l *Leader) survey(ctx context.Context) error {
	if err := l.plan.Kind.Check(); err != nil {
		return err
	}
	if l.plan.Rounds < 1 || l.plan.Rounds > MaxRounds {
		return fmt.Errorf("%d rounds: use between 1 and %d", l.plan.Rounds, MaxRounds)
	}
	st, err := l.Status(ctx)
	if err != nil {
		return err
	}
	if err := Ready(st, l.plan.Volume); err != nil {
		return err
	}
	if st.Node.Witness {
		return replica.ErrWitness
	}
	v := volumeOf(st, l.plan.Volume)
	l.self, l.nodes, l.members = st.Node.Name, probing(st), v.DataNodes()
	if len(v.Replicas) < 3 {
		return fmt.Errorf("volume %s has %d replicas: a drill needs three, or two and a witness, so that losing a node leaves a majority", l.plan.Volume, len(l.members))
	}
	for _, node := range l.nodes {
		hello, err := askAgent(ctx, l.Ask, node, request{Do: doHello})
		if err != nil {
			return err
		}
		if l.plan.Kind == Kill && !hello.Supervised {
			return fmt.Errorf("the agent of %s was not started by systemd, so nothing would restart it after a kill", node)
		}
	}
	return nil
}

// volumeOf returns the status of a volume, which is empty if the volume does not exist.
func volumeOf(st replica.Status, name string) replica.VolumeStatus {
	for _, v := range st.Volumes {
		if v.Name == name {
			return v
		}
	}
	return replica.VolumeStatus{}
}

// probing returns the nodes that run a probe, which are all that serve guests.
func probing(st replica.Status) (nodes []string) {
	for _, n := range st.Nodes {
		if !n.Witness {
			nodes = append(nodes, n.Name)
		}
	}
	return nodes
}

// begin starts a session on every node, in order. So the first node refuses one of two simultaneous drills.
func (l *Leader) begin(ctx context.Context) (begun []string, err error) {
	for _, node := range l.nodes {
		if err := l.ask(ctx, node, request{Do: doBegin, Volume: l.plan.Volume, Kind: l.plan.Kind}, nil); err != nil {
			return begun, err
		}
		begun = append(begun, node)
	}
	return begun, nil
}

// end ends the session on the given nodes. On an unreachable node it ends with its lease.
func (l *Leader) end(ctx context.Context, nodes []string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), LeaseTime)
	defer cancel()
	var errs []error
	for _, node := range nodes {
		if err := l.ask(ctx, node, request{Do: doEnd}, nil); err != nil {
			errs = append(errs, fmt.Errorf("end the drill on %s: %w; it ends automatically within %s", node, err, LeaseTime))
		}
	}
	return errors.Join(errs...)
}

// strikes injects the fault on each node in turn.
func (l *Leader) strikes(ctx context.Context, report *Report) error {
	ctx, cancel := context.WithCancel(ctx)
	var beside sync.WaitGroup
	defer beside.Wait()
	defer cancel()
	beside.Go(func() { l.renew(ctx) })
	times := l.plan.Rounds
	if l.plan.Kind == SlowDisk {
		times *= 2
	}
	for number := range times * len(l.members) {
		victim := l.members[number%len(l.members)]
		to := l.members[(number+1)%len(l.members)]
		if l.plan.Kind == SlowDisk && number/len(l.members)%2 == 1 {
			to = victim // the victim is the primary
		}
		round, err := l.inject(ctx, request{Do: doInject, Number: number + 1, Victim: victim, To: to})
		if err != nil {
			return fmt.Errorf("strike %d, %s of %s: %w", number+1, l.plan.Kind, victim, err)
		}
		report.add(*round)
		l.say("%d of %d: %s", number+1, times*len(l.members), round.text(l.plan.Kind))
		if l.After != nil {
			if err := l.After(ctx, *round); err != nil {
				return err
			}
		}
	}
	return nil
}

// inject asks a node other than the victim to inject a fault, and waits for the result.
func (l *Leader) inject(ctx context.Context, req request) (*Round, error) {
	injector := l.self
	if injector == req.Victim || !slices.Contains(l.members, injector) {
		i := slices.Index(l.members, req.Victim)
		injector = l.members[(i+1)%len(l.members)]
	}
	ctx, cancel := context.WithTimeout(ctx, roundTimeout+askTimeout)
	defer cancel()
	if err := l.ask(ctx, injector, req, nil); err != nil {
		return nil, err
	}
	for {
		var a answer
		if err := l.ask(ctx, injector, request{Do: doRound, Number: req.Number}, &a); err != nil {
			return nil, err
		}
		if a.Round != nil && a.Round.Error != "" {
			return nil, errors.New(a.Round.Error)
		}
		if a.Round != nil {
			return a.Round, nil
		}
		if err := timing.Sleep(ctx, retryEvery); err != nil {
			return nil, err
		}
	}
}

// renew renews the sessions until ctx ends. An agent that is down gets its renewal when it is back.
func (l *Leader) renew(ctx context.Context) {
	for timing.Sleep(ctx, renewEvery) == nil {
		for _, node := range l.nodes {
			once, cancel := context.WithTimeout(ctx, renewEvery)
			_, _ = askAgent(once, l.Ask, node, request{Do: doRenew, Session: l.session}) // a failure is retried at the next renewal
			cancel()
		}
	}
}

// check stops the probes, and compares the acknowledged writes of each with what another node reads.
func (l *Leader) check(ctx context.Context, report *Report) error {
	var errs []error
	for i, node := range l.nodes {
		var stopped, checked answer
		err := l.ask(ctx, node, request{Do: doStop}, &stopped)
		if err == nil && stopped.Tally.Error != "" {
			err = fmt.Errorf("the probe on %s has failed: %s", node, stopped.Tally.Error)
		}
		if err == nil {
			other := l.nodes[(i+1)%len(l.nodes)]
			err = l.ask(ctx, other, request{Do: doCheck, Node: node, Ledger: &stopped.Tally.Ledger}, &checked)
		}
		if err != nil {
			errs = append(errs, err)
			continue
		}
		report.Acknowledged += stopped.Tally.Ledger.Acknowledged
		report.Stale += stopped.Tally.Stale
		report.Lost += checked.Losses.Lost
		report.Damaged += checked.Losses.Damaged
		if checked.Losses.First != "" {
			report.First = append(report.First, node+": "+checked.Losses.First)
		}
		report.Checked++
	}
	return errors.Join(errs...)
}

// ask repeats a request until it is answered. Any agent may be down for a while, including the local one.
func (l *Leader) ask(ctx context.Context, node string, req request, into *answer) error {
	ctx, cancel := context.WithTimeout(ctx, LeaseTime)
	defer cancel()
	req.Session = l.session
	return poll(ctx, retryEvery, func() error {
		once, cancel := context.WithTimeout(ctx, askTimeout)
		defer cancel()
		a, err := askAgent(once, l.Ask, node, req)
		if err == nil && into != nil {
			*into = a
		}
		return err
	})
}

// Describe says what a plan would do, so that the admin can confirm it.
func Describe(plan Plan, st replica.Status) string {
	v, witness := volumeOf(st, plan.Volume), ""
	nodes := v.DataNodes()
	if len(nodes) < len(v.Replicas) {
		witness = "No fault is injected on the witness. During a fault, new writes are on one disk only.\n"
	}
	return fmt.Sprintf("Drill %s of volume %s: for each of %s, in turn, %d times: %s.\n"+
		"A probe on every node writes to a file of its own in the volume meanwhile (1 MiB, removed at the end).\n"+
		"Guests pause for the times that the report will show; nothing is lost.\n",
		plan.Kind, plan.Volume, strings.Join(nodes, ", "), plan.Rounds, plan.Kind.Does()) + witness
}
