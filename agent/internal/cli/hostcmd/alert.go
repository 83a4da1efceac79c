package hostcmd

import (
	"context"
	"errors"
	"sync"

	"github.com/spf13/cobra"

	"trinas/agent/check"
	"trinas/agent/config"
	"trinas/agent/internal/alert"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
	"trinas/agent/notify"
)

func (c *Commands) AlertCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "alert",
		Short: "Test the messages about changes of the cluster's health",
		Long: `When the verdict of "trinas health" changes, one node sends the problems and the next steps to
Proxmox's notifications. Without Proxmox, or if that fails, root gets a mail. The table [alert]
in trinas.toml sets other recipients, or a command that is run instead.

By default a verdict must last for 30 seconds. A worse verdict is then sent immediately, and a
better one at the earliest 5 minutes after the last message. If the sender is down or its delivery
fails, the next node takes over. Alerts need no majority: a node that is cut off sends its own.`,
		Example: `  trinas alert test`,
		Args:    cobra.NoArgs,
		RunE:    base.ShowHelp,
	}
	cmd.AddCommand(c.alertTestCommand(), c.alertServeCommand())
	return cmd
}

func (c *Commands) alertTestCommand() *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use:   "test",
		Short: "Send a test message",
		Long: `Has this node's agent send a test message the same way as a real alert. Any node may become the
sender, so test all of them with --all.

Each line says which way the message took. "sent" means that Proxmox's targets or the local mail
server have accepted it, or that alert.command has succeeded. Check that it arrives. To Proxmox, a
test has the severity warning. It fails if any target fails, or if no matcher passes it on. The exit
status is 1 if a node could not send.`,
		Example: `  trinas alert test
  trinas alert test --all`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			reports, err := c.testAlerts(cmd.Context(), all)
			if err != nil {
				return err
			}
			if err := c.Print(term.Show(reports, alertTestText)); err != nil {
				return err
			}
			for _, r := range reports {
				if r.Error != "" {
					return base.ExitStatus(1)
				}
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&all, "all", false, "send one from every node")
	return cmd
}

// testAlerts has this node or all nodes send a test message.
func (c *Commands) testAlerts(ctx context.Context, all bool) ([]alert.Report, error) {
	client := c.Client()
	st, err := base.MemberStatus(ctx, client)
	if err != nil {
		return nil, err
	}
	nodes := st.Nodes[:0:0]
	for _, n := range st.Nodes {
		if n.ID == st.Node.ID || all && !n.Joining && !n.Lost {
			nodes = append(nodes, n)
		}
	}
	reports := make([]alert.Report, len(nodes))
	var asking sync.WaitGroup
	for i, n := range nodes {
		asking.Go(func() {
			var err error
			if reports[i], err = base.AskNode(ctx, client, st, n, alert.TestTopic, struct{}{}); err != nil {
				reports[i] = alert.Report{Node: n.Name, Error: err.Error()}
			}
		})
	}
	asking.Wait()
	return reports, nil
}

func alertTestText(reports []alert.Report) string {
	w := term.NewTable()
	for _, r := range reports {
		if r.Error != "" {
			w.Printf("%s\tfailed\t%s\n", r.Node, r.Error)
		} else {
			w.Printf("%s\tsent\t%s\n", r.Node, r.Target)
		}
	}
	return w.String()
}

// alertServeCommand is what trinas-alert.service runs.
func (c *Commands) alertServeCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "serve",
		Short:  "Deliver the agent's alerts, at a socket that systemd passes in",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			socket, err := notify.Listener("alert")
			if err != nil {
				return err
			}
			if socket == nil {
				return errors.New("no socket named alert from systemd: trinas-alert.socket starts this command automatically")
			}
			return alert.Serve(cmd.Context(), socket, func() alert.Channel { return hostChannel(config.LoadAlert(config.Path)) })
		},
	}
}

// hostChannel delivers with this host's programs.
func hostChannel(cfg config.Alert) alert.Local {
	return alert.Local{Config: cfg, Sendmail: alert.Sendmail, Proxmox: "/"}
}

// alertFinding is the line of trinas check about alerts. It asks the agent, which tries its real
// path. Without an agent in a cluster, it judges the configuration and the mail server.
func (c *Commands) alertFinding(ctx context.Context, cfg config.Alert) check.Finding {
	ctx, cancel := context.WithTimeout(ctx, base.AskTimeout)
	defer cancel()
	client := c.Client()
	var r alert.Report
	st, err := base.MemberStatus(ctx, client)
	if err == nil {
		r, err = base.AskNode(ctx, client, st, st.Node, alert.CheckTopic, struct{}{})
	}
	if err != nil && ctx.Err() == nil {
		r.Target, err = hostChannel(cfg).Check(ctx)
	}
	if err != nil {
		r.Error = err.Error()
	}
	switch {
	case r.Error != "":
		return base.Warning("alerts", r.Error, "run trinas alert test")
	case r.Target == "":
		return check.Finding{Check: "alerts", Text: "turned off on this node: alert.mail and alert.command are empty"}
	}
	return check.Finding{Check: "alerts", Text: "this node reports changes of the health verdict by " + r.Target}
}
