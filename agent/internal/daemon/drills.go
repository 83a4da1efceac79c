package daemon

import (
	"context"
	"encoding/json"
	"fmt"

	"trinas/agent/control"
	"trinas/agent/drill"
	"trinas/agent/internal/alert"
	"trinas/agent/internal/imageusers"
	"trinas/agent/internal/mirror"
	"trinas/agent/internal/monitor"
	"trinas/agent/internal/netcheck"
	"trinas/agent/internal/space"
	"trinas/agent/notify"
	"trinas/nfsgw/nfs3"
	"trinas/replica"
)

// answer answers the agents of all nodes (replica.Options.Answer).
func (d *daemon) answer(ctx context.Context, from, topic string, body []byte) ([]byte, error) {
	switch topic {
	case drill.Topic:
		d.mu.Lock()
		host := d.drilled
		d.mu.Unlock()
		if host == nil {
			return nil, fmt.Errorf("the agent is starting or stopping")
		}
		return host.Answer(ctx, from, body)
	case control.RebuildTopic:
		return d.answerRebuild(ctx, body)
	case imageusers.UsersTopic, imageusers.ActiveTopic:
		return d.answerUsage(topic, body)
	case monitor.TopTopic:
		return d.answerTop()
	case space.Topic:
		return d.answerSpace(ctx, body)
	case alert.ExchangeTopic, alert.CheckTopic, alert.TestTopic:
		return d.answerAlert(ctx, from, topic, body)
	case netcheck.Topic:
		return d.answerMeasure(ctx, body)
	case mirror.Topic:
		return d.answerMirror(ctx, body)
	case eventsTopic:
		return d.answerEvents(body)
	}
	return nil, fmt.Errorf("%w %q is: install the same version of trinas on all nodes", control.ErrUnknownTopic, topic)
}

// answerRebuild has this node's replica of a volume rebuilt.
func (d *daemon) answerRebuild(ctx context.Context, body []byte) ([]byte, error) {
	var req control.RebuildRequest
	if err := json.Unmarshal(body, &req); err != nil {
		return nil, fmt.Errorf("request to rebuild a replica: %w", err)
	}
	c, err := d.Cluster()
	if err != nil {
		return nil, err
	}
	return []byte("{}"), c.RebuildReplica(ctx, req.Volume, req.Discard)
}

// takePartInDrills lets this node strike and be struck, through its own gateway.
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

func (d *daemon) setDrilled(host *drill.Host) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.drilled = host
}

// leaveDrills ends this node's part; another start of the agent continues with it.
func (d *daemon) leaveDrills() {
	if d.drills != nil {
		d.setDrilled(nil)
		d.drills.Close()
	}
}
