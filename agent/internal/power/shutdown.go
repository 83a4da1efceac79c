// Package power orders a host's boot and shutdown around its guests' storage: guests start once their volumes are
// served, and the node stays while other nodes' guests need it.
//
// It must never wait without a limit while guests could start, and leaves starting and stopping guests to Proxmox.
//
// Floor 6.
package power

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"trinas/agent/internal/ask"
	"trinas/agent/internal/timing"
	"trinas/replica"
)

const (
	pollEvery = 500 * time.Millisecond
	// askTimeout is how long the agent may take for one answer.
	askTimeout = 10 * time.Second
	// repeatEvery is how often the console is told again what is waited for.
	repeatEvery = 30 * time.Second
)

// shutdownTopic asks this host's agent for replica.Node.AnnounceShutdown.
const shutdownTopic ask.Topic[struct{}, []string] = "shutdown"

// Register adds the topics of this package.
func Register(handlers ask.Handlers, node func() (*replica.Node, error)) {
	shutdownTopic.Handle(handlers, func(ctx context.Context, from string, _ struct{}) ([]string, error) {
		n, err := node()
		if err != nil {
			return nil, err
		}
		if from != n.Name() {
			return nil, errors.New("only a node's own host can announce its shutdown")
		}
		return n.AnnounceShutdown(ctx), nil
	})
}

// AwaitOtherGuests announces the shutdown of the named node, which is this host's, and waits while other hosts
// need it. It gives up at once if the agent does not answer, because such a node has no vote to keep.
func AwaitOtherGuests(ctx context.Context, send ask.Sender, node string, limit time.Duration, say func(string)) error {
	var failure error
	reasons := await(ctx, limit, "before this node shuts down", say, func(ctx context.Context) (reasons []string) {
		reasons, failure = shutdownTopic.Call(ctx, send, node, struct{}{})
		return reasons
	})
	if len(reasons) > 0 {
		return fmt.Errorf("this node shuts down although %s, and guests there may hang: shut those nodes down sooner, or raise node.shutdown_wait in trinas.toml",
			strings.Join(reasons, ", and "))
	}
	return failure
}

// await calls look until it returns no reason to wait, and says what it waits for. It returns the reasons that
// remain after limit, or when ctx ends.
func await(ctx context.Context, limit time.Duration, purpose string, say func(string), look func(context.Context) []string) []string {
	var said string
	var saidAt time.Time
	for end := time.Now().Add(limit); ; {
		asking, cancel := context.WithTimeout(ctx, askTimeout)
		reasons := look(asking)
		cancel()
		if len(reasons) == 0 || !time.Now().Before(end) {
			return reasons
		}
		if why := strings.Join(reasons, "; "); why != said || time.Since(saidAt) >= repeatEvery {
			said, saidAt = why, time.Now()
			say(fmt.Sprintf("waiting for up to %s %s: %s", time.Until(end).Round(time.Second), purpose, why))
		}
		if timing.Sleep(ctx, pollEvery) != nil {
			return reasons
		}
	}
}
