// This program is written against release 0.5.0. Do not adapt it to changes of trinas: it must
// compile as it is, and print output.txt.
package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"

	"trinas/agent/control"
	"trinas/replica"
	"trinas/test/compat/embedded"
)

var errOneDisk = errors.New("this program has one disk")

// agent adds the methods of control.PoolAgent in release 0.5.0.
type agent struct{ embedded.Agent }

var _ control.PoolAgent = agent{}

func (agent) AddPool(context.Context, string, control.PoolDir) (control.Pool, error) {
	return control.Pool{}, errOneDisk
}

func (agent) RemovePool(context.Context, string) error { return errOneDisk }

func (agent) RebuildPool(context.Context, string, control.PoolDir) (control.Pool, error) {
	return control.Pool{}, errOneDisk
}

func main() {
	embedded.Main(func(l net.Listener, a embedded.Agent, log *slog.Logger) *control.Server {
		return control.Serve(l, agent{a}, log)
	}, use)
}

func use(ctx context.Context, node *replica.Node, client *control.Client) {
	_, err := client.AddPool(ctx, "hdd", control.PoolDir{Path: "/srv/hdd"})
	fmt.Println("add a pool:", err)
	fmt.Println("created:", embedded.Must(client.CreateVolumeIn(ctx, "isos", 1, replica.DefaultPool, true)).Name)
	fmt.Println("first pool:", node.Pools()[0].Name)
	fmt.Println("obstacles to release 0.4.0:", len(embedded.Must(client.PrepareDowngrade(ctx, "0.4.0")).Obstacles))
}
