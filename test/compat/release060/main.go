// This program is written against release 0.6.0. Do not adapt it to changes of trinas: it must
// compile as it is, and print output.txt.
package main

import (
	"context"
	"fmt"
	"log/slog"
	"net"

	"trinas/agent/control"
	"trinas/replica"
	"trinas/test/compat/embedded"
)

func main() {
	embedded.Main(func(l net.Listener, a embedded.Agent, log *slog.Logger) *control.Server {
		return control.Serve(l, a, log)
	}, use)
}

func use(ctx context.Context, node *replica.Node, client *control.Client) {
	_, err := client.MovePool(ctx, "hdd", control.PoolDir{Path: "/srv/hdd"})
	fmt.Println("move a pool:", err)
	fmt.Println("choose the primary:", node.ChoosePrimary(ctx, "vms", "n1"))
	fmt.Println("obstacles to release 0.5.0:", len(embedded.Must(client.PrepareDowngrade(ctx, "0.5.0")).Obstacles))
}
