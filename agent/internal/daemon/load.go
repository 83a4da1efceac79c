package daemon

import (
	"context"
	"slices"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/monitor"
	"trinas/agent/load"
	"trinas/replica"
)

// startMonitor begins to measure the load.
func (d *daemon) startMonitor(s *services) error {
	dataDir := d.config.DataDir
	if d.diskFailure != nil {
		dataDir = "" // an access to it may hang
	}
	c := monitor.Config{Node: s.node, Name: s.node.Name(), Host: renamedHost(s.node.Name()), DataDir: dataDir, Proxmox: d.proxmox(),
		Interval: time.Duration(d.config.Load.Interval), Log: d.log, Activity: d.takeActivity,
		Problems: func() []replica.Problem {
			return slices.Concat(s.protection.Problems(), s.mirrors.Problems(), d.haRules.Problems(), d.hungGuests.Problems(), d.nextStart.Problems(),
				d.alertProblems(), d.crashes.problems(s.node.Name()), d.portProblems(s.node.Name()), d.riskProblems(), d.stayedOff.Problems(s.node.Name()),
				thinPoolProblems(s.node.Name(), d.thinPools.Verdicts()), s.containers.Problems())
		}}
	m, err := unlessDiskHangs(d, func() *monitor.Monitor { return monitor.Start(c) }, func(m *monitor.Monitor) { m.Stop(context.Background()) })
	d.mu.Lock()
	defer d.mu.Unlock()
	d.load = m
	return err
}

// stopMonitor ends the measurements. Their results stay available.
func (d *daemon) stopMonitor(ctx context.Context) {
	if d.load != nil {
		ctx, cancel := context.WithTimeout(ctx, besidesTimeout)
		defer cancel()
		d.load.Stop(ctx)
	}
}

func (d *daemon) loadMonitor() *monitor.Monitor {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.load
}

// takeActivity returns the activity since its previous call. Only the load monitor may call it.
func (d *daemon) takeActivity() (a monitor.Activity) {
	if disks := d.currentDisks(); disks != nil {
		a.Waits, a.Opens = disks.Waits(load.WaitAfter)
	}
	if gateway := d.currentGateway(); gateway != nil {
		a.Completed = gateway.TakeFiles()
		a.Waits = append(a.Waits, gateway.Waits(load.WaitAfter)...)
	}
	return a
}

// Top implements control.Agent.
func (d *daemon) Top(ctx context.Context, history time.Duration) (control.Top, error) {
	if m := d.loadMonitor(); m != nil {
		return m.Top(ctx, history)
	}
	return control.Top{}, d.whyNoNode()
}

// Load implements control.Agent.
func (d *daemon) Load(history time.Duration) (control.Load, error) {
	if m := d.loadMonitor(); m != nil {
		return m.Load(history), nil
	}
	return control.Load{}, d.whyNoNode()
}
