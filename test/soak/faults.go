package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"trinas/replica"
	"trinas/test/lab"
)

// injected is a fault that the cluster has recovered from.
type injected struct {
	kind     faultKind
	from, to time.Duration // since the start of the run
	wait     time.Duration // the guests' longest
}

// injectFaults shuts the office down, follows the plan until the time is up and its first round is complete,
// and then cuts the office's power.
func (s *soak) injectFaults(ctx context.Context) error {
	p, began := newPlan(s.seed, s.dataNodes()), s.elapsed()
	first, last := p.choose(shutDownAll), p.choose(crashAll)
	if err := s.runFault(ctx, first); err != nil {
		return err
	}
	s.faultsFrom = s.elapsed()
	for f := range p.rounds() {
		if len(s.faults) > len(roundKinds) && s.elapsed()-began >= s.duration {
			break
		}
		if err := s.runFault(ctx, f); err != nil {
			return err
		}
	}
	s.faultsTo = s.elapsed()
	return s.runFault(ctx, last)
}

// runFault prepares a fault, injects it, and records it once the cluster has recovered.
func (s *soak) runFault(ctx context.Context, f fault) error {
	number := len(s.faults) + 1
	if err := s.beforeFault(ctx, f); err != nil {
		return fmt.Errorf("before fault %d: %w", number, err)
	}
	done := injected{kind: f.kind, from: s.elapsed()}
	s.say("fault %d: %s", number, s.describe(f))
	if err := s.survive(ctx, f); err != nil {
		return fmt.Errorf("fault %d (%s): %w", number, f.kind, err)
	}
	if err := s.takeLongestWait(&done.wait); err != nil {
		return err
	}
	done.to = s.elapsed()
	s.faults = append(s.faults, done)
	s.say("    recovered; the longest I/O wait was %.1f s", done.wait.Seconds())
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
	if g, victim := s.guests[f.guest], s.lab.Nodes[f.victim]; (f.kind == killNode || f.kind == killCaching) && g.node != victim {
		if err := s.migrate(ctx, g, victim); err != nil {
			return err
		}
	}
	for i, v := range volumes {
		if err := s.setPrimary(ctx, v.name, s.lab.Nodes[f.primaries[i]]); err != nil {
			return err
		}
	}
	if err := s.sleep(ctx, f.pause); err != nil {
		return err
	}
	return errors.Join(s.awaitRedundancy(ctx), s.takeCalmWait())
}

// setPrimary hands a volume over to a node once its disks are fast. A hard disk that catches up after a fault can
// count as slow, and the node then refuses for longer than lab.SetPrimary asks. Any other failure ends the run.
func (s *soak) setPrimary(ctx context.Context, volume string, to *lab.Node) error {
	var failure error
	err := s.await(ctx, "fast disks on "+to.Name, stepLimit, func(ctx context.Context) error {
		if err := checkDisksFast(ctx, to); err != nil {
			return err
		}
		if failure = s.office.SetPrimary(ctx, volume, to); failure != nil {
			return checkDisksFast(ctx, to) // one may have become slow meanwhile
		}
		return nil
	})
	return errors.Join(err, failure)
}

// checkDisksFast fails if a node reports its log or one of its pools as slow.
func checkDisksFast(ctx context.Context, n *lab.Node) error {
	st, err := n.Status(ctx)
	if err != nil {
		return err
	}
	if st.Status == nil {
		return fmt.Errorf("the agent of %s reports no cluster", n.Name)
	}
	if st.Log.Slow {
		return fmt.Errorf("the log of %s is slow", n.Name)
	}
	for _, p := range st.Node.PoolList() {
		if p.Slow != "" {
			return fmt.Errorf("the disk of pool %s on %s %s", p.Name, n.Name, p.Slow)
		}
	}
	return nil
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
	case damageSectors, badSector:
		detail = victim
	case movePools:
		detail = volumes[f.volume].name
	case shutDownAll, crashAll:
		detail = fmt.Sprintf("%s into a move of %s; %s starts first", f.outage, volumes[f.volume].name, victim)
	case migrateGuest:
		detail = fmt.Sprintf("%s to %s", s.guests[f.guest].role, s.destination(f).Name)
	}
	return fmt.Sprintf("%s: %s (primaries on %s and %s, database on %s, files on %s)",
		f.kind, detail, s.lab.Nodes[f.primaries[0]].Name, s.lab.Nodes[f.primaries[1]].Name, s.guests[0].node.Name, s.guests[1].node.Name)
}

// inject causes a fault, and ends it as an admin would.
func (s *soak) inject(ctx context.Context, f fault) error {
	victim, other := s.lab.Nodes[f.victim], s.lab.Nodes[f.other]
	switch f.kind {
	case killAgent:
		return errors.Join(s.crash(ctx, victim), s.sleep(ctx, f.outage), s.restart(ctx, victim))
	case killCaching:
		return s.killWithCachedWrites(ctx, victim, f.outage)
	case killNode:
		return s.killNode(ctx, f)
	case cutCable:
		return errors.Join(s.lab.Cut(ctx, victim), s.sleep(ctx, f.outage), s.lab.Heal(ctx, victim))
	case cutOneWay:
		return errors.Join(s.lab.Lose(ctx, victim, other), s.sleep(ctx, f.outage), s.lab.Deliver(ctx, victim, other))
	case damageSectors:
		return s.damageSectors(ctx, victim, f.seed)
	case replaceDisk:
		return s.replaceDisk(ctx, victim, f)
	case badSector:
		return s.spoilSector(ctx, victim, f.seed)
	case movePools:
		return s.moveBetweenPools(ctx, volumes[f.volume])
	case shutDownAll, crashAll:
		return s.loseSite(ctx, f)
	default:
		return s.migrate(ctx, s.guests[f.guest], s.destination(f))
	}
}

func (s *soak) crash(ctx context.Context, n *lab.Node) error {
	s.down[n] = true
	return n.Crash(ctx)
}

func (s *soak) restart(ctx context.Context, n *lab.Node) error {
	delete(s.down, n)
	return n.Start(ctx)
}

// killWithCachedWrites cuts the node's cable first, because a write is otherwise cached only for milliseconds. That can
// take several attempts: a guest that waits for a read may write nothing.
func (s *soak) killWithCachedWrites(ctx context.Context, n *lab.Node, outage time.Duration) error {
	for range 10 {
		if err := errors.Join(s.lab.Cut(ctx, n), s.sleep(ctx, 3*time.Second)); err != nil {
			return err
		}
		cached, err := n.Metric(ctx, "trinas_nbd_write_cache_bytes")
		if cached > 0 {
			s.say("    its cached writes take %.0f KiB", cached/1024)
			return errors.Join(s.crash(ctx, n), s.sleep(ctx, outage), s.lab.Heal(ctx, n), s.restart(ctx, n))
		}
		if err := errors.Join(err, s.lab.Heal(ctx, n), s.awaitProgress(ctx)); err != nil {
			return err
		}
	}
	return fmt.Errorf("%s never had cached writes: look for write-cache-missing in its log", n.Name)
}

// replaceDisk gives a node an empty data disk. The node runs diskless for a while, and is then rebuilt.
func (s *soak) replaceDisk(ctx context.Context, n *lab.Node, f fault) error {
	if err := s.crash(ctx, n); err != nil {
		return err
	}
	s.recorder.newDisk(n)
	d := s.disks[n][0]
	if err := errors.Join(d.cyclePower(ctx, rand.New(rand.NewPCG(f.seed, 0))), d.format(ctx)); err != nil {
		return err
	}
	if err := errors.Join(s.restart(ctx, n), s.sleep(ctx, f.outage)); err != nil {
		return err
	}
	return s.awaitCommand(ctx, n, stepLimit, "node", "rebuild")
}

// moveBetweenPools moves a volume to the other pool, or follows such a move, and then moves it back.
func (s *soak) moveBetweenPools(ctx context.Context, v pooledVolume) error {
	n := s.lab.Nodes[spared]
	if err := s.awaitCommand(ctx, n, 2*s.bulkLimit(), v.moveAway()...); err != nil {
		return err
	}
	return s.awaitCommand(ctx, n, 2*s.bulkLimit(), v.moveBack()...)
}

// awaitRedundancy waits until every node of the office sees all replicas as current, and could stop.
func (s *soak) awaitRedundancy(ctx context.Context) error {
	return s.await(ctx, "full redundancy", s.bulkLimit(), func(ctx context.Context) error {
		for _, n := range s.office.Nodes {
			for _, v := range volumes {
				if err := checkReplicas(ctx, n, v.name); err != nil {
					return err
				}
			}
			if _, err := n.CLI(ctx, "node", "ok-to-stop"); err != nil {
				return err
			}
		}
		return nil
	})
}

// checkReplicas fails unless a node sees all replicas of a volume as current and undamaged.
func checkReplicas(ctx context.Context, n *lab.Node, volume string) error {
	v, err := n.Volume(ctx, volume)
	if err != nil {
		return err
	}
	if len(v.Replicas) != officeNodes {
		return fmt.Errorf("%s sees %d replicas of %s", n.Name, len(v.Replicas), volume)
	}
	for _, r := range v.Replicas {
		if r.State != replica.UpToDate || r.Damaged > 0 {
			return fmt.Errorf("%s sees the replica of %s on %s as %s, with %d damaged ranges", n.Name, volume, r.Node, r.State, r.Damaged)
		}
	}
	return nil
}
