package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
	"trinas/agent/internal/timing"
	"trinas/replica"
)

func (c *Commands) KeysCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "keys",
		Short:   "List and renew the cluster's keys",
		Example: `  trinas keys list`,
		Args:    cobra.NoArgs,
		RunE:    base.ShowHelp,
	}
	cmd.AddCommand(c.keysList(), c.keysRenew())
	return cmd
}

func (c *Commands) keysList() *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List the nodes' certificates",
		Long: `Lists the nodes' certificates, and whether the cluster's current key has signed them. Keys and
certificates are renewed automatically, years before they expire. A node that was off for longer
than that can still return.`,
		Example: `  trinas keys list`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			keys, err := c.Client().Keys(cmd.Context())
			if err != nil {
				return err
			}
			return c.Print(term.Show(keys, KeysTable))
		},
	}
}

func KeysTable(keys replica.Keys) string {
	w := term.NewTable("NODE", "CERTIFICATE", "GOOD UNTIL")
	for _, n := range keys.Nodes {
		state, ends := "by the present keys", n.CertificateEnds.UTC().Format(time.DateOnly)
		switch {
		case !n.Answers:
			state, ends = "not known: no answer", "-"
		case n.CertificateEnds.IsZero():
			state, ends = "not known: an older version", "-"
		case !n.Renewed:
			state = "signed by the previous keys; renewed within seconds"
		}
		w.Printf("%s\t%s\t%s\n", n.Node, state, ends)
	}
	w.Printf("\nThe cluster's keys are valid until %s (SHA-256 %s).\n", keys.Ends.UTC().Format(time.DateOnly), keys.Authority)
	return w.String()
}

func (c *Commands) keysRenew() *cobra.Command {
	return &cobra.Command{
		Use:   "renew",
		Short: "Replace the cluster's keys, and revoke the old ones",
		Long: `Replaces the cluster's keys while guests keep running. Every data node has a copy of them, so
someone with a stolen or sold node could impersonate a member to a node that joins.

Remove such a node first, because every member gets the new keys. "trinas node remove" renews the
keys automatically. Nodes that are off get the new keys when they return. Unused tokens become
invalid. All nodes must run a version that has this command.`,
		Example: `  trinas keys renew`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			keys, err := c.renewKeys(cmd.Context(), c.Client())
			if err != nil {
				return err
			}
			return c.Print(term.Show(keys, func(keys replica.Keys) string { return "The cluster has new keys.\n" + awayText(keys) }))
		},
	}
}

// renewTimeout is how long a node that answers may take for its new certificate.
const renewTimeout = time.Minute

// renewKeys returns the cluster new keys and waits until all nodes that answer have certificates by them.
func (c *Commands) renewKeys(ctx context.Context, client *control.Client) (replica.Keys, error) {
	if err := client.RenewKeys(ctx); err != nil {
		return replica.Keys{}, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, renewTimeout, errors.New("see keys-not-kept in trinas events"))
	defer cancel()
	show := base.NewProgress(c.ErrOut, c.JSON)
	defer show.End()
	for {
		keys, err := client.Keys(ctx)
		var missing []string
		for _, n := range keys.Nodes {
			if n.Answers && !n.Renewed {
				missing = append(missing, n.Node)
			}
		}
		if err == nil && len(missing) == 0 {
			return keys, nil
		}
		show.Say("new certificates are missing on " + strings.Join(missing, ", "))
		if timing.Sleep(ctx, base.PollInterval) != nil {
			return keys, fmt.Errorf("the cluster has new keys, but %s has no certificate signed by them yet: %w; the renewal continues in the background, and trinas keys list shows its progress",
				strings.Join(missing, ", "), context.Cause(ctx))
		}
	}
}

// awayText names the nodes that get their certificates later.
func awayText(keys replica.Keys) string {
	var away []string
	for _, n := range keys.Nodes {
		if !n.Answers {
			away = append(away, n.Node)
		}
	}
	if len(away) == 0 {
		return ""
	}
	return fmt.Sprintf("These nodes get their certificates automatically when they are back: %s.\n", strings.Join(away, ", "))
}

// removedWithValidKeys is the status of a node remove that could not renew the keys afterwards.
const removedWithValidKeys = base.ExitStatus(2)

// renewAfterRemoval invalidates a removed node's copy of the keys. A failure does not undo the removal.
func (c *Commands) renewAfterRemoval(ctx context.Context, node string) error {
	if _, err := c.renewKeys(ctx, c.Client()); err != nil {
		_ = c.ErrOut.Printf("%s has a copy of the cluster's keys, which are still valid: %v. To revoke them, run trinas keys renew.\n", node, err)
		return removedWithValidKeys
	}
	if c.JSON {
		return nil
	}
	return c.Out.Printf("The cluster has new keys: the copy on %s is no longer valid.\n", node)
}
