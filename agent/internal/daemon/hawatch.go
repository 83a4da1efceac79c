package daemon

import (
	"context"
	"time"

	"trinas/agent/ha"
	"trinas/agent/pve"
	"trinas/replica"
)

// watchHA watches HA's rules and hung guests for trinas health, and begins what ha.evacuate and ha.kill_stuck allow. It
// ends with ctx.
func (d *daemon) watchHA(ctx context.Context, node *replica.Node) {
	c := d.config.HA
	if d.config.PVE.Dir == "" {
		return
	}
	dir, log := d.proxmox(), d.log.With("node", node.Name())
	d.background.Go(func() { d.haRules.Run(ctx, dir, node.Known, log) })
	h := &d.hungGuests
	h.Dir, h.Status, h.Images, h.Log = dir, node.Known, node.Images, log
	d.background.Go(func() { h.Run(ctx) })
	if !c.Evacuate && !c.KillStuck {
		return
	}
	d.background.Go(func() {
		name := awaitProxmox(ctx, dir, node.Name())
		if ctx.Err() != nil {
			return
		}
		if c.Evacuate {
			e := ha.Evacuator{Node: name, Dir: dir, Look: node.Summary, After: time.Duration(c.EvacuateAfter),
				Return: time.Duration(c.ReturnAfter), Status: node.Known, Command: ha.Command, Log: log}
			d.background.Go(func() { e.Run(ctx) })
		}
		if c.KillStuck {
			k := ha.Killer{Node: name, Dir: dir, Stuck: node.Stuck, After: time.Duration(c.StuckAfter), PIDs: ha.PIDDir, Log: log}
			d.background.Go(func() { k.Run(ctx) })
		}
	})
}

// awaitProxmox waits until Proxmox's cluster file system is mounted and lists this node. It returns the
// node's name in Proxmox.
func awaitProxmox(ctx context.Context, dir pve.Dir, name string) string {
	tick := time.NewTicker(acceptEvery)
	defer tick.Stop()
	for {
		if found := ha.LocalNode(dir, name); found != "" {
			return found
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ""
		}
	}
}
