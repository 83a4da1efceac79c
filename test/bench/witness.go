package main

import (
	"context"
	"errors"
	"fmt"
	"syscall"

	"trinas/test/lab"
)

// witness has two nodes with a witness at another site take turns with three copies; then one of the two is lost.
func (b *longBench) witness(ctx context.Context) (err error) {
	l, err := lab.Open(ctx, lab.Options{Binary: b.binary, Dir: b.dir, Nodes: 3, Name: "pair", Witness: true})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.Close(), l.Remove()) }()
	if err := l.MoveAway(ctx, l.Nodes[2], lab.WitnessLink()); err != nil {
		return err
	}
	pair, err := startCluster(ctx, l)
	if err != nil {
		return err
	}
	pair.name = "2 + 1"
	servers := []*server{b.ours.of("three.img"), pair}
	for _, s := range servers {
		if err := s.warm(ctx, crowdBytes); err != nil {
			return err
		}
	}
	compare := func(p pattern, who string) error {
		r, err := b.inTurn(ctx, p, servers)
		if err == nil {
			b.note(trial{Name: p.name + ": " + who + " over three copies", Value: r[1].PerSecond / r[0].PerSecond, Goal: 1,
				Detail: fmt.Sprintf("%.0f, %.0f/s", r[1].PerSecond, r[0].PerSecond)})
		}
		return err
	}
	for _, p := range patterns() {
		if !p.write {
			continue
		}
		if err := compare(p, pair.name); err != nil {
			return err
		}
	}
	l.Nodes[1].Kill(syscall.SIGKILL)
	pair.ready, pair.pids = nil, func() []int { return []int{l.Nodes[0].PID()} }
	if err := compare(patterns()[0], "1 + 1"); err != nil {
		return err
	}
	_, peak, err := lab.Memory(l.Nodes[2].PID())
	if err != nil {
		return err
	}
	b.note(trial{Name: "the witness, resident at most", Value: float64(peak) / (1 << 20), Goal: 64, Most: true, Unit: " MiB"})
	return pair.verify(ctx, b.scratch+"/pair.img", crowdBytes)
}
