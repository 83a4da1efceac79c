package daemon

import (
	"context"
	"slices"
	"time"

	"trinas/agent/check"
	"trinas/agent/internal/power"
	"trinas/agent/internal/problem"
	"trinas/replica"
)

const (
	risksEvery     = time.Minute
	stayedOffEvery = 10 * time.Second
	// versionsGrace lets an upgrade of one node after the other take a weekend.
	versionsGrace = 3 * 24 * time.Hour
)

// watchHost starts the checks that concern a host which runs the agent as a service. They end with ctx.
func (d *daemon) watchHost(ctx context.Context, node *replica.Node) {
	if _, inUnit := dataHelper(); inUnit {
		d.background.Go(func() { d.watchRisks(ctx, node) })
		d.background.Go(func() { d.watchStayedOff(ctx, node) })
	}
}

// watchStayedOff has health report the guests that stayed off at the boot, until ctx ends.
func (d *daemon) watchStayedOff(ctx context.Context, node *replica.Node) {
	tick := time.NewTicker(stayedOffEvery)
	defer tick.Stop()
	for {
		var state power.ImageState
		if d.released.Load() {
			state = node.ImageState
		}
		d.stayedOff.Update(ctx, power.StayedOffFile, state)
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// watchRisks has health report the lasting risks that trinas check finds, until ctx ends.
func (d *daemon) watchRisks(ctx context.Context, node *replica.Node) {
	tick := time.NewTicker(risksEvery)
	defer tick.Stop()
	sameVersions := time.Now()
	for {
		d.mu.Lock()
		s := check.Subject{Config: d.config, AgentVersion: d.version, Limits: d.limits}
		d.mu.Unlock()
		s.Member = &replica.Membership{Node: node.Name(), Witness: node.IsWitness()}
		s.TableBytes, s.Probe = d.tableMemory(), &replica.Probe{Peers: node.Present(ctx)}
		found := check.Problems(ctx, s, check.This())
		if !slices.ContainsFunc(found, problem.VersionsDiffer.Matches) {
			sameVersions = time.Now()
		} else if time.Since(sameVersions) < versionsGrace {
			found = slices.DeleteFunc(found, problem.VersionsDiffer.Matches)
		}
		d.risks.Store(&found)
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

func (d *daemon) riskProblems() []replica.Problem {
	if found := d.risks.Load(); found != nil {
		return *found
	}
	return nil
}
