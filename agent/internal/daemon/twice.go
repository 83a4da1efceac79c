package daemon

import (
	"context"
	"errors"

	"trinas/replica"
)

// serveControlOnly is for an agent whose identity another machine uses. It stops everything except the
// control API, which reports that, and waits until ctx ends. If the agent exited, it would be restarted and
// refused again.
func (d *daemon) serveControlOnly(ctx context.Context, node *replica.Node) error {
	why := node.Err()
	stopping, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	d.endBackground(stopping)
	d.stopMonitor(stopping)
	d.leaveDrills()
	d.stopPage(stopping)
	if err := errors.Join(d.stopGuests(stopping), d.stopNode(stopping)); err != nil {
		return err
	}
	d.mu.Lock()
	d.services, d.load, d.lacks = nil, nil, why
	d.mu.Unlock()
	state := "stopped: " + why.Error()
	d.setState(state)
	d.systemd.Status(state)
	d.systemd.Ready()
	<-ctx.Done()
	return nil
}
