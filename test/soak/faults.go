package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"trinas/replica"
	"trinas/test/lab"
	"trinas/test/soak/inside"
)

// haDelay passes before the guests of a dead node start elsewhere. An activation fences only the nodes
// that have been silent for 10 s, and Proxmox HA waits far longer than that.
const haDelay = 15 * time.Second

// injected is a fault that the cluster has recovered from.
type injected struct {
	kind     faultKind
	from, to time.Duration // since the start of the run
	wait     time.Duration // the guests' longest
}

// injectFaults follows the plan until the time is up and its first round is complete. A fault begins
// only when the cluster has recovered from the previous one.
func (s *soak) injectFaults(ctx context.Context) error {
	s.faultsFrom = s.elapsed()
	for f := range plan(s.seed) {
		if len(s.faults) >= len(faultKinds) && s.elapsed()-s.faultsFrom >= s.duration {
			break
		}
		if err := s.beforeFault(ctx, f); err != nil {
			return fmt.Errorf("before fault %d: %w", len(s.faults)+1, err)
		}
		done := injected{kind: f.kind, from: s.elapsed()}
		s.say("fault %d: %s", len(s.faults)+1, s.describe(f))
		if err := s.survive(ctx, f); err != nil {
			return fmt.Errorf("fault %d (%s): %w", len(s.faults)+1, f.kind, err)
		}
		if err := s.takeLongestWait(&done.wait); err != nil {
			return err
		}
		done.to = s.elapsed()
		s.faults = append(s.faults, done)
		s.say("    recovered; the longest I/O wait was %.1f s", done.wait.Seconds())
	}
	s.faultsTo = s.elapsed()
	return nil
}

// survive injects a fault, and waits until the cluster and the guests have recovered.
func (s *soak) survive(ctx context.Context, f fault) error {
	if err := s.inject(ctx, f); err != nil {
		return err
	}
	if err := s.awaitRedundancy(ctx); err != nil {
		return err
	}
	return s.awaitProgress(ctx)
}

func (s *soak) beforeFault(ctx context.Context, f fault) error {
	if err := s.useTrash(ctx); err != nil {
		return err
	}
	if g, victim := s.guests[f.guest], s.lab.Nodes[f.victim]; f.kind == killNode && g.node != victim {
		if err := s.migrate(ctx, g, victim); err != nil {
			return err
		}
	}
	if err := s.office.SetPrimary(ctx, volume, s.lab.Nodes[f.primary]); err != nil {
		return err
	}
	if err := s.sleep(ctx, f.pause); err != nil {
		return err
	}
	return errors.Join(s.awaitRedundancy(ctx), s.takeLongestWait(&s.calmWait))
}

// destination is where the fault migrateGuest takes its guest.
func (s *soak) destination(f fault) *lab.Node {
	if to := s.lab.Nodes[f.victim]; to != s.guests[f.guest].node {
		return to
	}
	return s.lab.Nodes[f.other]
}

func (s *soak) describe(f fault) string {
	victim, other := s.lab.Nodes[f.victim].Name, s.lab.Nodes[f.other].Name
	detail := fmt.Sprintf("%s for %s", victim, f.outage)
	switch f.kind {
	case cutOneWay:
		detail = fmt.Sprintf("from %s to %s for %s", victim, other, f.outage)
	case damageSectors:
		detail = victim
	case migrateGuest:
		detail = fmt.Sprintf("%s to %s", s.guests[f.guest].role, s.destination(f).Name)
	}
	return fmt.Sprintf("%s: %s (primary on %s, database on %s, files on %s)",
		f.kind, detail, s.lab.Nodes[f.primary].Name, s.guests[0].node.Name, s.guests[1].node.Name)
}

// inject causes a fault, and ends it as an admin would.
func (s *soak) inject(ctx context.Context, f fault) error {
	victim, other := s.lab.Nodes[f.victim], s.lab.Nodes[f.other]
	switch f.kind {
	case killAgent:
		return errors.Join(s.crash(ctx, victim), s.sleep(ctx, f.outage), s.restart(ctx, victim))
	case killNode:
		return s.killNode(ctx, victim, other, f.outage)
	case cutCable:
		return errors.Join(s.lab.Cut(ctx, victim), s.sleep(ctx, f.outage), s.lab.Heal(ctx, victim))
	case cutOneWay:
		return errors.Join(s.lab.Lose(ctx, victim, other), s.sleep(ctx, f.outage), s.lab.Deliver(ctx, victim, other))
	case damageSectors:
		return s.damageSectors(ctx, victim, f.seed)
	case replaceDisk:
		return s.replaceDisk(ctx, victim, f.outage)
	default:
		return s.migrate(ctx, s.guests[f.guest], s.destination(f))
	}
}

func (s *soak) crash(ctx context.Context, n *lab.Node) error {
	s.killed = n
	return n.Crash(ctx)
}

func (s *soak) restart(ctx context.Context, n *lab.Node) error {
	s.killed = nil
	return n.Start(ctx)
}

// killNode ends a node and its guests at once, and starts the guests on another node, as HA would.
func (s *soak) killNode(ctx context.Context, victim, other *lab.Node, outage time.Duration) error {
	err := errors.Join(s.lab.Cut(ctx, victim), s.crash(ctx, victim))
	var lost []*guest
	for _, g := range s.guests {
		if g.node == victim {
			lost, err = append(lost, g), errors.Join(err, s.powerOff(g))
		}
	}
	if err = errors.Join(err, s.sleep(ctx, haDelay)); err != nil {
		return err
	}
	for _, g := range lost {
		if err := s.boot(ctx, g, other, inside.Work, g.ledger); err != nil {
			return err
		}
	}
	return errors.Join(s.sleep(ctx, outage), s.lab.Heal(ctx, victim), s.restart(ctx, victim))
}

// replaceDisk empties a node's data directory. The node runs diskless for a while, and is then rebuilt.
func (s *soak) replaceDisk(ctx context.Context, n *lab.Node, outage time.Duration) error {
	if err := s.crash(ctx, n); err != nil {
		return err
	}
	s.recorder.newDisk(n)
	if err := errors.Join(os.RemoveAll(n.DataDir()), os.Mkdir(n.DataDir(), 0o700), s.restart(ctx, n), s.sleep(ctx, outage)); err != nil {
		return err
	}
	return s.awaitCommand(ctx, n, stepLimit, "node", "rebuild")
}

// awaitRedundancy waits until every node of the office sees all replicas as current, and could stop.
func (s *soak) awaitRedundancy(ctx context.Context) error {
	return s.await(ctx, "full redundancy", s.bulkLimit(), func(ctx context.Context) error {
		for _, n := range s.office.Nodes {
			v, err := n.Volume(ctx, volume)
			if err != nil {
				return err
			}
			if len(v.Replicas) != officeNodes {
				return fmt.Errorf("%s sees %d replicas", n.Name, len(v.Replicas))
			}
			for _, r := range v.Replicas {
				if r.State != replica.UpToDate || r.Damaged > 0 {
					return fmt.Errorf("%s sees the replica on %s as %s, with %d damaged ranges", n.Name, r.Node, r.State, r.Damaged)
				}
			}
			if _, err := n.CLI(ctx, "node", "ok-to-stop"); err != nil {
				return err
			}
		}
		return nil
	})
}
