package hostcmd

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/internal/agentuser"
	"trinas/agent/internal/grant"
	"trinas/agent/journal"
	"trinas/agent/notify"
)

// DataCommand is what trinas-data.service and the package's scripts run.
func (c *Commands) DataCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "data-dir", Short: "Give the data directory to the agent's user", Hidden: true}
	cmd.AddCommand(&cobra.Command{
		Use: "serve", Short: "Answer the agent's requests, at a socket that systemd passes in", Hidden: true, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			helper := &grant.Helper{Policy: agentuser.Policy, SyncDelay: time.Minute, Log: slog.New(journal.New(c.ErrOut, slog.LevelInfo))}
			return serveHelper(cmd.Context(), "data", helper.Serve)
		},
	}, &cobra.Command{
		Use: "share", Short: "Prepare an upgrade while the older agent runs as root", Hidden: true, Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error { return agentuser.Share() },
	}, &cobra.Command{
		Use: "take-back", Short: "Prepare a downgrade to a release whose agent runs as root", Hidden: true, Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error { return agentuser.TakeBack() },
	})
	return cmd
}

// serveHelper serves the socket of trinas-NAME.socket until ctx ends. It does not wait for requests
// that hang.
func serveHelper(ctx context.Context, name string, serve func(net.Listener) error) error {
	socket, err := notify.Listener(name)
	if err != nil {
		return err
	}
	if socket == nil {
		return fmt.Errorf("no socket named %s from systemd: trinas-%[1]s.socket starts this command automatically", name)
	}
	ended := make(chan error, 1)
	go func() { ended <- serve(socket) }()
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
		return nil
	}
}
