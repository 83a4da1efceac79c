package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"trinas/agent/drill"
	"trinas/replica"
	"trinas/test/internal/wait"
	"trinas/test/lab"
)

const (
	cableGoal  = 2500 * time.Millisecond // the longest pause of I/O on the others
	cableTime  = 4 * time.Second         // how long a cable is out: longer than any takeover
	cableSlots = 64                      // of each writer's file
)

// cables pulls the cable of each node in turn while it is the primary, and shows the longest that a write of another node
// took. A host that has vanished is more than the drill silence has: the kernel of an agent that is stopped goes on acknowledging
// what it is sent.
func cables(ctx context.Context, l *lab.Lab, rounds int) error {
	writing, stop := context.WithCancelCause(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop(nil)
	writers := make([]*lab.Writer, len(l.Servers()))
	for i, n := range l.Servers() {
		writers[i] = lab.NewWriter(n.File(volume, cableFile(n), true), cableSlots, blockBytes)
		running.Go(func() {
			if err := writers[i].Run(writing); err != nil {
				stop(fmt.Errorf("write through %s: %w", n.Name, err))
			}
		})
	}
	var pauses []time.Duration
	for strike := range rounds * len(l.Servers()) {
		pause, err := cable(writing, l, writers, strike%len(l.Servers()))
		if err != nil {
			return fmt.Errorf("strike %d: %w", strike+1, errors.Join(err, context.Cause(writing)))
		}
		pauses = append(pauses, pause)
		if pause > cableGoal {
			fmt.Printf("strike %d, of %s, was over at %s: %v; the agents' logs may tell why (-keep)\n",
				strike+1, l.Servers()[strike%len(l.Servers())].Name, time.Now().Format(time.TimeOnly), pause.Round(time.Millisecond))
		}
	}
	stop(nil)
	running.Wait()
	writes := uint64(0)
	for i, n := range l.Servers() {
		through := l.Servers()[(i+1)%len(l.Servers())]
		found, err := writers[i].Check(ctx, through.File(volume, cableFile(n), false))
		if err == nil && found != (drill.Losses{}) {
			err = fmt.Errorf("%d lost, %d damaged, first %s", found.Lost, found.Damaged, found.First)
		}
		if err != nil {
			return fmt.Errorf("what was written through %s, read through %s: %w", n.Name, through.Name, err)
		}
		writes += writers[i].Acknowledged()
	}
	fmt.Printf("cable: %d times the primary's cable was pulled for %v; %d writes were acknowledged, none is lost\n", len(pauses), cableTime, writes)
	fmt.Println("  " + timesText("longest write of the others", pauses, cableGoal))
	return nil
}

func cableFile(n *lab.Node) string { return "cable-" + n.Name }

// cable is one strike: the longest write of the others from then until all replicas are UpToDate.
func cable(ctx context.Context, l *lab.Lab, writers []*lab.Writer, victim int) (longest time.Duration, err error) {
	if err := awaitFit(ctx, l); err != nil {
		return 0, err
	}
	if err := l.SetPrimary(ctx, volume, l.Servers()[victim]); err != nil {
		return 0, err
	}
	for _, w := range writers {
		w.Longest() // what that move cost is not the cable's
	}
	if err := l.Cut(ctx, l.Servers()[victim]); err != nil {
		return 0, err
	}
	_ = wait.Sleep(ctx, cableTime)
	if err := l.Heal(ctx, l.Servers()[victim]); err != nil {
		return 0, err
	}
	for _, n := range l.Servers() {
		if err := n.AwaitUpToDate(ctx, volume, l.Servers()[victim].Name); err != nil {
			return 0, err
		}
	}
	for i, w := range writers {
		if i != victim {
			longest = max(longest, w.Longest())
		}
	}
	return longest, nil
}

// awaitFit waits until each node finds that one may be struck. One whose log is slow, or that has not reached the witness again, does not take over: the
// strike would measure that.
func awaitFit(ctx context.Context, l *lab.Lab) error {
	for _, n := range l.Servers() {
		err := n.Await(ctx, "nodes that are all fit", func(ctx context.Context) (bool, error) {
			st, err := n.Status(ctx)
			if err != nil || st.Status == nil {
				return false, err
			}
			if i := slices.IndexFunc(st.Nodes, func(n replica.NodeStatus) bool { return n.Health == replica.Unfit }); i >= 0 {
				return false, fmt.Errorf("%s: %s", st.Nodes[i].Name, st.Nodes[i].HealthReason)
			}
			if slices.ContainsFunc(st.Health.Problems, func(p replica.Problem) bool { return p.Check == "log-slow" }) {
				return false, errors.New("a node's log is slow")
			}
			err = drill.Ready(*st.Status, volume)
			return err == nil, err
		})
		if err != nil {
			return err
		}
	}
	return nil
}
