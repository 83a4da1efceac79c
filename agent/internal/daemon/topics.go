package daemon

import (
	"context"
	"fmt"

	"trinas/agent/control"
	"trinas/agent/drill"
	"trinas/agent/internal/alert"
	"trinas/agent/internal/ask"
	"trinas/agent/internal/imageusers"
	"trinas/agent/internal/mirror"
	"trinas/agent/internal/monitor"
	"trinas/agent/internal/netcheck"
	"trinas/agent/internal/power"
	"trinas/agent/internal/space"
	"trinas/replica"
)

// newHandlers registers the topics of all features. It runs before any of them has started, so each
// gets a function that finds its service when a request arrives.
func (d *daemon) newHandlers() ask.Handlers {
	node := service(d, func(s *services) *replica.Node { return s.node })
	handlers := ask.Handlers{drill.Topic: d.answerDrill}
	alert.Register(handlers, d.alertMonitor)
	imageusers.Register(handlers, service(d, func(s *services) *imageusers.Node { return s.guarded }))
	mirror.Register(handlers, service(d, func(s *services) *mirror.Service { return s.mirrors }))
	monitor.Register(handlers, d.loadMonitor)
	netcheck.Register(handlers, node)
	power.Register(handlers, node)
	space.Register(handlers, node)
	d.reporter.Register(handlers)
	eventsTopic.Handle(handlers, d.answerEvents)
	rebuildTopic.Handle(handlers, d.answerRebuild)
	return handlers
}

// service returns a function that returns one of the current services, or why there is no node.
func service[S any](d *daemon, choose func(*services) *S) func() (*S, error) {
	return func() (*S, error) {
		s, err := d.currentServices()
		if err != nil {
			return nil, err
		}
		return choose(s), nil
	}
}

// answer answers the agents of all nodes (replica.Options.Answer).
func (d *daemon) answer(ctx context.Context, from, topic string, body []byte) ([]byte, error) {
	if handle := d.handlers[topic]; handle != nil {
		return handle(ctx, from, body)
	}
	return nil, fmt.Errorf("%w %q is: install the same version of trinas on all nodes", control.ErrUnknownTopic, topic)
}

// rebuildTopic asks a node to rebuild its replica of a volume.
const rebuildTopic ask.Topic[control.RebuildRequest, struct{}] = control.RebuildTopic

func (d *daemon) answerRebuild(ctx context.Context, _ string, req control.RebuildRequest) (struct{}, error) {
	c, err := d.Cluster()
	if err == nil {
		err = c.RebuildReplica(ctx, req.Volume, req.Discard)
	}
	return struct{}{}, err
}
