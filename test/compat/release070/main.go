// This program is written against release 0.7.0. Do not adapt it to changes of trinas: it must
// compile as it is, and print output.txt.
package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"

	"trinas/agent/control"
	"trinas/nfsgw/drive"
	"trinas/replica"
	"trinas/test/compat/embedded"
)

func main() {
	embedded.Main(func(l net.Listener, a embedded.Agent, log *slog.Logger) *control.Server {
		return control.Serve(l, a, log)
	}, use)
}

func use(ctx context.Context, node *replica.Node, client *control.Client) {
	var target control.MigrationTarget = node
	_, err := target.ClaimForMigration(ctx, "vms", "missing.raw", "n2")
	fmt.Println("a migration lacks its image:", errors.Is(err, replica.ErrNoImage))
	fmt.Println("export with a cache:", drive.WriteBackPrefix+drive.Name("vms", "a.raw"))
	fmt.Println("obstacles to release 0.6.0:", len(embedded.Must(client.PrepareDowngrade(ctx, "0.6.0")).Obstacles))
}
