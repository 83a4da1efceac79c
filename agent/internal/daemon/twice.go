package daemon

import (
	"context"
	"errors"

	"trinas/replica"
)

// serveControlOnly stops everything but the control API, which says why, and waits until ctx ends: another machine runs as this node. An agent that ended
// would be started again, and turned away again.
func (d *daemon) serveControlOnly(ctx context.Context, node *replica.Node) error {
	why := node.Err()
	stopping, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	d.endBesides(stopping)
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
