package daemon

import (
	"context"
	"errors"

	"trinas/agent/drill"
	"trinas/agent/notify"
	"trinas/nfsgw/nfs3"
	"trinas/replica"
)

func (d *daemon) answerDrill(ctx context.Context, from string, body []byte) ([]byte, error) {
	d.mu.Lock()
	host := d.drilled
	d.mu.Unlock()
	if host == nil {
		return nil, errors.New("the agent is starting or stopping")
	}
	return host.Answer(ctx, from, body)
}

// takePartInDrills lets this node inject and suffer the faults of drills. Its probe uses its own gateway.
func (d *daemon) takePartInDrills(node *replica.Node) (err error) {
	address, privileged := d.gateway.Addrs()[0].String(), d.config.NFS.PrivilegedPorts
	dir, _ := d.ownDir()
	o := drill.HostOptions{
		Node: node,
		Gateway: func(ctx context.Context) (*nfs3.Client, error) {
			return nfs3.Dial(ctx, address, node.Name(), privileged)
		},
		Dir: dir, Lease: d.lease, Throttle: &d.throttle, Supervised: notify.Supervised(), Log: d.log.With("node", node.Name()),
	}
	d.drills, err = unlessDiskHangs(d, func() *drill.Host { return drill.NewHost(o) }, (*drill.Host).Close)
	d.setDrilled(d.drills)
	return err
}

// isDrilling reports whether this node takes part in a drill.
func (d *daemon) isDrilling() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.drilled != nil && d.drilled.InDrill()
}

func (d *daemon) setDrilled(host *drill.Host) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.drilled = host
}

// leaveDrills stops this node's part in a drill. The next start of the agent continues it.
func (d *daemon) leaveDrills() {
	if d.drills != nil {
		d.setDrilled(nil)
		d.drills.Close()
	}
}
