// Package embedded runs a node and its control API inside a program, as a third party would have
// written it against release 0.2.0. Do not adapt it to changes of trinas: it must compile as it is.
package embedded

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"time"

	"trinas/agent/control"
	"trinas/replica"
	"trinas/replica/disk"
)

var errUnsupported = errors.New("this program serves one node, and no guests")

// Agent has the methods of control.Agent in release 0.2.0.
type Agent struct{ Node *replica.Node }

// About implements control.Agent.
func (Agent) About() control.About { return control.About{Version: "embedded", State: control.Running} }

// Cluster implements control.Agent.
func (a Agent) Cluster() (control.Cluster, error) { return a.Node, nil }

// Web implements control.Agent.
func (Agent) Web() (control.WebLogin, error) { return control.WebLogin{}, errUnsupported }

// Events implements control.Agent.
func (Agent) Events(context.Context, time.Time) control.Events { return control.Events{} }

// Init implements control.Agent.
func (Agent) Init(context.Context, string, string) (control.Invitation, error) {
	return control.Invitation{}, errUnsupported
}

// Load implements control.Agent.
func (Agent) Load(time.Duration) (control.Load, error) { return control.Load{}, errUnsupported }

// Join implements control.Agent.
func (Agent) Join(context.Context, string, string, string, bool) error { return errUnsupported }

// Disk implements control.Agent.
func (Agent) Disk(context.Context, string, string) (control.Disk, error) {
	return control.Disk{}, control.ErrNoDisks
}

// Reopen implements control.Agent.
func (Agent) Reopen(context.Context, string, string) (control.Reopened, error) {
	return control.Reopened{}, errUnsupported
}

// Main creates a cluster of one node with the volume vms, in the directory that is the program's
// argument. It serves the control API with serve, and calls use with a client.
func Main(serve func(net.Listener, Agent, *slog.Logger) *control.Server, use func(context.Context, *replica.Node, *control.Client)) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	data, socket := filepath.Join(os.Args[1], "data"), filepath.Join(os.Args[1], "socket")
	Check(os.Mkdir(data, 0o700))

	peers := Must(net.Listen("tcp", "127.0.0.1:0"))
	log := slog.New(slog.DiscardHandler)
	opt := replica.Options{Disk: disk.OS(data), Listener: peers, Advertise: peers.Addr().String(), SegmentBytes: 16 << 20, Log: log}
	Must(replica.Init(opt, "office", "n1"))
	node := Must(replica.Open(opt))
	server := serve(Must(control.Listen(socket)), Agent{node}, log)
	client := control.NewClient(socket)

	created := Must(client.CreateVolume(ctx, "vms", 1))
	service := Must(node.AwaitService(ctx, created.Name))
	fmt.Println("volume", service.Volume, "has the primary", service.Primary, "and is served:", service.Serving)
	use(ctx, node, client)

	client.Close()
	Check(server.Shutdown(ctx))
	node.Close()
}

// Check ends the program if err is not nil.
func Check(err error) {
	if err != nil {
		panic(err)
	}
}

// Must returns v, or ends the program if err is not nil.
func Must[T any](v T, err error) T {
	Check(err)
	return v
}
