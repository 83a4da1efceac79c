package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"trinas/test/lab"
	"trinas/test/soak/inside"
)

// This file has the faults in which whole nodes go down.

// haDelay passes before the guests of a dead node start elsewhere. An activation fences only the nodes
// that have been silent for 10 s, and Proxmox HA waits far longer than that.
const haDelay = 15 * time.Second

// cutPower ends the nodes' agents and guests at once, and loses what their disks have not flushed. It returns
// those guests.
func (s *soak) cutPower(ctx context.Context, seed uint64, nodes ...*lab.Node) (lost []*guest, err error) {
	for _, n := range nodes {
		n.Kill(syscall.SIGKILL)
	}
	random := rand.New(rand.NewPCG(seed, 0))
	for _, n := range nodes {
		err = errors.Join(err, s.crash(ctx, n))
		for _, d := range s.disks[n] {
			err = errors.Join(err, d.cyclePower(ctx, random), d.mount())
		}
	}
	for _, g := range slices.Clone(s.running) {
		if slices.Contains(nodes, g.node) {
			lost, err = append(lost, g), errors.Join(err, s.powerOff(g))
		}
	}
	return lost, err
}

// killNode cuts a node's power, and starts its guests on another node, as HA would.
func (s *soak) killNode(ctx context.Context, f fault) error {
	victim, other := s.lab.Nodes[f.victim], s.lab.Nodes[f.other]
	if err := s.lab.Cut(ctx, victim); err != nil {
		return err
	}
	lost, err := s.cutPower(ctx, f.seed, victim)
	if err = errors.Join(err, s.sleep(ctx, haDelay)); err != nil {
		return err
	}
	for _, g := range lost {
		if err := s.boot(ctx, g, other, inside.Work, g.ledger); err != nil {
			return err
		}
	}
	return errors.Join(s.sleep(ctx, f.outage), s.lab.Heal(ctx, victim), s.restart(ctx, victim))
}

// loseSite takes all nodes of the office down during a move between pools, and starts them one after the other.
// The move must then continue.
func (s *soak) loseSite(ctx context.Context, f fault) error {
	v := volumes[f.volume]
	if err := s.commands(ctx, s.lab.Nodes[spared], append(v.moveAway(), "--wait=false")); err != nil {
		return err
	}
	if f.kind == shutDownAll {
		if err := s.shutDown(ctx, f.outage); err != nil {
			return err
		}
	} else if err := s.sleep(ctx, f.outage); err != nil {
		return err
	}
	if _, err := s.cutPower(ctx, f.seed, s.office.Nodes...); err != nil {
		return err
	}
	for i := range officeNodes {
		if err := errors.Join(s.restart(ctx, s.lab.Nodes[(f.victim+i)%officeNodes]), s.sleep(ctx, f.outage/officeNodes)); err != nil {
			return err
		}
	}
	for _, g := range s.guests {
		if err := s.boot(ctx, g, g.node, inside.Work, g.ledger); err != nil {
			return err
		}
	}
	return s.moveBetweenPools(ctx, v)
}

// shutDown shuts the office's hosts down as their units would. The database's host begins late, and its guest
// must still work then.
func (s *soak) shutDown(ctx context.Context, delay time.Duration) error {
	last, ended := s.guests[0].node, make(chan error, officeNodes)
	begin := func(n *lab.Node) error {
		if err := errors.Join(s.stopUnit(ctx, n, "announce-shutdown"), s.stopGuests(ctx, n)); err != nil {
			return err
		}
		s.down[n] = true
		go func() { ended <- s.stopHost(ctx, n) }()
		return nil
	}
	for _, n := range s.office.Nodes {
		if n == last {
			continue
		}
		if err := begin(n); err != nil {
			return err
		}
	}
	if err := errors.Join(s.sleep(ctx, delay), s.awaitProgress(ctx)); err != nil {
		return err
	}
	if err := begin(last); err != nil {
		return err
	}
	var err error
	for range officeNodes {
		err = errors.Join(err, <-ended)
	}
	return err
}

// stopGuests shuts down the guests of a node, and deactivates their disks.
func (s *soak) stopGuests(ctx context.Context, n *lab.Node) error {
	for _, g := range slices.Clone(s.running) {
		if g.node != n {
			continue
		}
		if err := g.machine.Console.Tell("stop"); err != nil {
			return err
		}
		if err := s.finish(ctx, g, "the shutdown"); err != nil {
			return err
		}
	}
	return nil
}

// stopHost runs the command of trinas-shutdown.service, stops the agent, and syncs the disks. It may run beside
// the goroutine that drives the soak.
func (s *soak) stopHost(ctx context.Context, n *lab.Node) error {
	ctx, cancel := context.WithTimeout(ctx, guestLimit)
	defer cancel()
	if err := s.stopUnit(ctx, n, "await-guests"); err != nil {
		return err
	}
	n.Kill(syscall.SIGTERM)
	err := n.Wait(ctx)
	for _, d := range s.disks[n] {
		err = errors.Join(err, d.sync())
	}
	return err
}

// stopUnit runs the command with which a unit stops. It acts only while systemd is stopping, and the lab has none.
func (s *soak) stopUnit(ctx context.Context, n *lab.Node, command string) error {
	if err := os.WriteFile(filepath.Join(n.Dir, "systemctl"), []byte("#!/bin/sh\necho stopping\n"), 0o700); err != nil {
		return err
	}
	unit := exec.CommandContext(ctx, s.binary, command, "--socket", n.Socket())
	unit.Env = []string{"PATH=" + n.Dir}
	if out, err := unit.CombinedOutput(); err != nil {
		return fmt.Errorf("trinas %s on %s: %w: %s", command, n.Name, err, out)
	}
	return nil
}
