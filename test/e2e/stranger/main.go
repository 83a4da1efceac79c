// Command stranger is scenario stranger: whoever reaches port 7370 and has shown no certificate yet cannot
// make guests wait, keep a node out, or hide what happens.
//
// n3, the primary, is killed and started six times while clients write through n1 and n2. Every second time
// two strangers hold 160 connections to each node and ask to join with wrong tokens, again and again.
//
// Expected: all replicas are UpToDate each time; the longest write beside strangers takes at most three
// times as long as in other rounds, and 5 s; trinas events keeps what came first, with wrong tokens in at
// most a line of ten; a new node joins meanwhile.
//
// It must never touch a port outside of the lab that it opens.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"trinas/agent/drill"
	"trinas/test/lab"
)

const (
	volume     = "stranger"
	rounds     = 6 // every second one with the stranger at work
	formLimit  = 2 * time.Minute
	roundLimit = 2 * time.Minute // a node that is kept out never comes back
	slack      = 5 * time.Second
)

func main() {
	if len(os.Args) > 2 && os.Args[1] == holdWord {
		hold(os.Args[2:])
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := play(ctx); err != nil {
		fmt.Printf("not ok stranger: %s\n", strings.ReplaceAll(err.Error(), "\n", "; "))
		stop()
		os.Exit(1)
	}
}

// trial is the cluster of the first three nodes, and who writes through the first two.
type trial struct {
	nodes     []*lab.Node
	strangers []*lab.Node // the first holds connections, both ask to join
	newcomer  *lab.Node
	writers   []*lab.Writer
}

func play(ctx context.Context) (err error) {
	dir, err := os.Getwd() // the scenario's copy of its kit, in the runner's folder
	if err != nil {
		return err
	}
	l, err := lab.Open(ctx, lab.Options{Binary: os.Getenv("BINARY"), Dir: dir, Nodes: 6})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.Close()) }()
	t := &trial{nodes: l.Nodes[:3], strangers: l.Nodes[3:5], newcomer: l.Nodes[5]}
	if err := t.form(ctx, l.Nodes); err != nil {
		return err
	}
	writing, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	ended := make(chan error, 2)
	for _, n := range t.nodes[:2] {
		w := lab.NewWriter(n.File(volume, n.Name, true), 64, 4096)
		t.writers = append(t.writers, w)
		go func() {
			err := w.Run(writing)
			stop(err)
			ended <- err
		}()
	}
	err = t.compare(writing)
	stop(nil)
	if err := errors.Join(err, <-ended, <-ended); err != nil {
		return err
	}
	return t.check(ctx)
}

// form makes the cluster and its volume. The other agents run without one.
func (t *trial) form(ctx context.Context, all []*lab.Node) error {
	ctx, cancel := context.WithTimeout(ctx, formLimit)
	defer cancel()
	for _, n := range all {
		if err := n.Start(ctx); err != nil {
			return err
		}
	}
	if _, err := t.nodes[0].CLI(ctx, "init", "--name", "lab"); err != nil {
		return err
	}
	for _, n := range t.nodes[1:] {
		if err := t.join(ctx, n); err != nil {
			return err
		}
	}
	if _, err := t.nodes[0].CLI(ctx, "volume", "create", volume); err != nil {
		return err
	}
	return t.awaitUpToDate(ctx)
}

func (t *trial) join(ctx context.Context, n *lab.Node) error {
	inv, err := t.nodes[0].Invite(ctx)
	if err == nil {
		_, err = n.CLI(ctx, "join", inv.Address, "--token", inv.Token)
	}
	return err
}

func (t *trial) awaitUpToDate(ctx context.Context) error {
	for _, watcher := range t.nodes {
		for _, n := range t.nodes {
			if err := watcher.AwaitUpToDate(ctx, volume, n.Name); err != nil {
				return err
			}
		}
	}
	return nil
}

// compare loses the primary again and again, without the stranger and with him, and then asks for what else he may not touch.
func (t *trial) compare(ctx context.Context) error {
	var calm, crowded time.Duration
	var s *stranger
	for round := range rounds {
		pause := &calm
		if round%2 == 1 {
			pause = &crowded
			var err error
			if s, err = t.begin(ctx); err != nil {
				return err
			}
		}
		took, err := t.strike(ctx)
		if err != nil {
			return fmt.Errorf("round %d: %w", round+1, errors.Join(err, context.Cause(ctx)))
		}
		*pause = max(*pause, took)
		if round%2 == 1 && round < rounds-1 {
			s.end()
		}
	}
	defer s.end()
	fmt.Println("ok the node comes back beside a stranger")
	fmt.Printf("= longest write: %v without him, %v with him; the last time %d requests of strangers were refused\n", calm.Round(time.Millisecond), crowded.Round(time.Millisecond), s.refused.Load())
	if crowded > 3*calm+slack {
		return fmt.Errorf("guests waited for %v, and for %v without the stranger", crowded, calm)
	}
	fmt.Println("ok guests pause as without him")
	if s.refused.Load() == 0 {
		return errors.New("the stranger's requests had no answer: nothing was shown")
	}
	if err := t.events(ctx); err != nil {
		return err
	}
	fmt.Println("ok events are readable")
	ctx, cancel := context.WithTimeout(ctx, roundLimit)
	defer cancel()
	if err := t.join(ctx, t.newcomer); err != nil {
		return err
	}
	fmt.Println("ok a real join works")
	return nil
}

// strike kills the primary's agent and starts it again, and gives the longest write of the others from then until all is well.
func (t *trial) strike(ctx context.Context) (longest time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, roundLimit)
	defer cancel()
	victim := t.nodes[2]
	err = t.nodes[0].Await(ctx, victim.Name+" as the primary", func(ctx context.Context) (bool, error) {
		st, err := t.nodes[0].Volume(ctx, volume)
		if err != nil || st.Primary == victim.Name {
			return err == nil, err
		}
		_, err = t.nodes[0].CLI(ctx, "volume", "primary", volume, victim.Name)
		return false, err
	})
	if err != nil {
		return 0, err
	}
	for _, w := range t.writers {
		w.Longest() // what that move cost is not the outage's
	}
	victim.Kill(syscall.SIGKILL)
	_ = victim.Wait(ctx) // "signal: killed"
	if _, err := t.nodes[0].AwaitPrimary(ctx, volume, t.nodes[0].Name, t.nodes[1].Name); err != nil {
		return 0, err
	}
	if err := victim.Start(ctx); err != nil {
		return 0, err
	}
	if err := t.awaitUpToDate(ctx); err != nil {
		return 0, err
	}
	for _, w := range t.writers {
		longest = max(longest, w.Longest())
	}
	return longest, nil
}

// events looks whether what happened is still to be seen.
func (t *trial) events(ctx context.Context) error {
	out, err := t.nodes[0].CLI(ctx, "events", "--since", "1h")
	if err != nil {
		return err
	}
	text := string(out)
	lines, wrong := strings.Count(text, "\n"), strings.Count(text, "  join-failed  ")
	if !strings.Contains(text, "  node-joined  ") || !strings.Contains(text, "  primary  ") || 10*wrong > lines {
		return fmt.Errorf("trinas events has %d lines, %d of them of wrong tokens; the first: %.300s", lines, wrong, text)
	}
	return nil
}

// check reads what was acknowledged through the other nodes.
func (t *trial) check(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, roundLimit)
	defer cancel()
	for i, w := range t.writers {
		found, err := w.Check(ctx, t.nodes[(i+1)%3].File(volume, t.nodes[i].Name, false))
		if err == nil && found != (drill.Losses{}) {
			err = fmt.Errorf("%d lost, %d damaged, first %s", found.Lost, found.Damaged, found.First)
		}
		if err != nil {
			return fmt.Errorf("what was written through %s: %w", t.nodes[i].Name, err)
		}
	}
	fmt.Println("ok nothing acknowledged is lost")
	return nil
}
