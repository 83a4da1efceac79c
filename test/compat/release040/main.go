// This program is written against release 0.4.0. Do not adapt it to changes of trinas: it must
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

// agent adds the method of control.DisklessAgent in release 0.4.0.
type agent struct{ embedded.Agent }

var _ control.DisklessAgent = agent{}

func (agent) RebuildNode(context.Context) (control.Setup, error) {
	return control.Setup{}, errors.New("this program has its disk")
}

func main() {
	embedded.Main(func(l net.Listener, a embedded.Agent, log *slog.Logger) *control.Server {
		return control.Serve(l, agent{a}, log)
	}, use)
}

func use(ctx context.Context, node *replica.Node, client *control.Client) {
	fan := replica.Problem{Severity: replica.Warning, Check: "fan-slow", Text: "the fan of n1 turns at 300 rpm: it is dusty"}
	node.SetHostReport(replica.Machine{Problems: []replica.Problem{fan}})
	fmt.Println("subject:", fan.Subject())
	embedded.Must(client.Mute(ctx, fan.Check, 0))
	for _, m := range node.Status(ctx).Health.Muted {
		fmt.Println("muted:", m.Text)
	}
	embedded.Check(client.Unmute(ctx, fan.Check))
	fmt.Println("muted after unmuting:", len(node.Status(ctx).Health.Muted))
	_, err := client.RebuildNode(ctx)
	fmt.Println("rebuild:", err)
}
