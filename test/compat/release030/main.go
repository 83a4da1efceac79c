// This program is written against release 0.3.0. Do not adapt it to changes of trinas: it must
// compile as it is, and print output.txt.
package main

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"time"

	"trinas/agent/control"
	"trinas/agent/image"
	"trinas/replica"
	"trinas/test/compat/embedded"
)

// agent has the methods of control.Agent in release 0.3.0.
type agent struct{ embedded.Agent }

func (agent) Top(context.Context, time.Duration) (control.Top, error) { return control.Top{}, nil }

func (agent) Space(_ context.Context, name string, _ bool) (control.Space, error) {
	return control.Space{}, fmt.Errorf("this program does not measure %s", name)
}

func (agent) ImageUse(context.Context, string, string) (image.Use, error) { return image.Use{}, nil }

func (agent) ForgetUser(context.Context, string, string, int) error { return nil }

func (a agent) ForceDeleteVolume(ctx context.Context, name string) error {
	fmt.Println("the agent deletes", name)
	return a.Node.DeleteVolume(ctx, name)
}

func main() {
	embedded.Main(func(l net.Listener, a embedded.Agent, log *slog.Logger) *control.Server {
		var whole control.Agent = agent{a}
		return control.Serve(l, whole, log)
	}, use)
}

func use(ctx context.Context, node *replica.Node, client *control.Client) {
	embedded.Check(client.SetQuota(ctx, "vms", 1<<30, false))
	for _, v := range node.Status(ctx).Volumes {
		fmt.Println("volume", v.Name, "has a quota of", v.QuotaBytes, "bytes, and", v.Margin.MayFail, "nodes may fail")
	}
	_, err := client.Space(ctx, "vms", false)
	fmt.Println("space:", err)
	embedded.Check(client.ForceDeleteVolume(ctx, "vms"))
	fmt.Println("volumes after the deletion:", len(embedded.Must(client.Volumes(ctx))))
}
