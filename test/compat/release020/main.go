// This program is written against release 0.2.0. Do not adapt it to changes of trinas: it must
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
	status := embedded.Must(client.Status(ctx))
	fmt.Println("agent", status.Agent.Version, "on node", status.Node.Name, "of cluster", status.Cluster.Name)
	for _, v := range node.Status(ctx).Volumes {
		for _, r := range v.Replicas {
			fmt.Println("the replica of", v.Name, "on", r.Node, "is up to date:", r.State == replica.UpToDate)
		}
	}
	fmt.Println("active images:", len(embedded.Must(node.Images("vms"))))
	fmt.Println("nodes with keys:", len(embedded.Must(client.Keys(ctx)).Nodes))
	embedded.Check(client.DeleteVolume(ctx, "vms"))
	fmt.Println("volumes after the deletion:", len(embedded.Must(client.Volumes(ctx))))
}
