package cli

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"time"

	"trinas/agent/config"
	"trinas/agent/datadir"
	"trinas/agent/internal/grant"
	"trinas/agent/internal/setup"
	"trinas/agent/journal"
	"trinas/agent/notify"
	"trinas/replica"

	"github.com/spf13/cobra"
)

// This file has what root does for an agent that runs as its own user.

// dataCommand is what trinas-data.service and the package's scripts run.
func (c *cli) dataCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "data-dir", Short: "Give the data directory to the agent's user", Hidden: true}
	cmd.AddCommand(&cobra.Command{
		Use: "serve", Short: "Answer the agent's requests, at a socket that systemd passes in", Hidden: true, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			helper := &grant.Helper{Policy: servicePolicy, SyncDelay: time.Minute, Log: slog.New(journal.New(c.errOut, slog.LevelInfo))}
			return serveHelper(cmd.Context(), "data", helper.Serve)
		},
	}, &cobra.Command{
		Use: "share", Short: "Prepare an upgrade while the older agent runs as root", Hidden: true, Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error { return eachServiceDir(grant.Policy.Share) },
	}, &cobra.Command{
		Use: "take-back", Short: "Prepare a downgrade to a release whose agent runs as root", Hidden: true, Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error { return takeBack() },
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

func servicePolicy() (grant.Policy, error) {
	user, err := grant.Lookup()
	if err != nil {
		return grant.Policy{}, err
	}
	return policyFor(user)
}

func policyFor(user grant.User) (grant.Policy, error) {
	cfg, err := config.LoadFile(config.Path, true)
	return grant.Policy{User: user, Config: cfg, Entries: append(replica.DataEntries(), ownFiles()...)}, err
}

// eachServiceDir calls do for the directories that the Helper gives to trinas.service.
func eachServiceDir(do func(grant.Policy, string) error) error {
	policy, err := servicePolicy()
	if err != nil {
		return err
	}
	cfg, err := config.Load(config.Path, true)
	if err != nil {
		return err
	}
	if err := do(policy, cfg.DataDir); err != nil || cfg.StateDir == config.Default().StateDir {
		return err
	}
	return do(policy, cfg.StateDir)
}

func takeBack() error {
	if err := eachServiceDir(grant.Policy.TakeBack); err != nil {
		return err
	}
	// systemd changes the owner of the unit's own directories only for a unit with a user.
	for _, dir := range []string{config.Default().StateDir, filepath.Dir(config.Socket)} {
		if err := (grant.Policy{Config: config.Config{StateDir: dir}}).TakeBack(dir); err != nil {
			return err
		}
	}
	return config.MoveChoiceBack()
}

// asAgentUser calls do as the user of trinas.service, if that is whose configuration the command has
// read. newDir, if not "", is offered to that user first.
func asAgentUser(configPath string, cfg config.Config, newDir string, do func() error) error {
	user, ok := grant.OwnerOf(config.Default().StateDir)
	if !ok || filepath.Clean(configPath) != config.Path {
		return do()
	}
	// Some files are root's if root has run the agent. do reports a directory that is in use or unusable.
	if lock, err := datadir.Exclusive(cfg.DataDir); err == nil {
		if policy, err := policyFor(user); err == nil {
			_ = policy.Give(cfg.DataDir)
		}
		_ = lock.Release()
	}
	return withOffer(user, newDir, func() error { return user.Do(do) })
}

// offerToAgent calls do, which tells the agent to use dir, after it has given dir to the agent's user.
func (c *cli) offerToAgent(dir string, do func() error) error {
	if user, ok := grant.OwnerOf(c.socket); ok {
		return withOffer(user, dir, do)
	}
	return do()
}

func withOffer(user grant.User, dir string, do func() error) error {
	if dir == "" || setup.CheckPlace(dir) != nil {
		return do()
	}
	withdraw := user.Offer(dir)
	err := do()
	if err != nil {
		withdraw()
	}
	return err
}
