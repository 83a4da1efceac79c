package clustercmd

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/agentuser"
	"trinas/agent/internal/setup"
	"trinas/agent/internal/term"
)

func (c *Commands) InitCommand() *cobra.Command {
	var cluster, node string
	var choices setupFlags
	cmd := &cobra.Command{
		Use:   "init",
		Short: "Create a cluster with this node as its first member",
		Long: `Creates a cluster with this node as its first member, and prints the command that joins the next
node. The agent must be running, with an empty data directory.

The data goes to the directory of "trinas prepare", and otherwise to /var/lib/trinas. --data-dir
names another, which is created if its parent exists. --network selects the storage network, in
which this host needs an address. Nodes that join later inherit both. Without --network, traffic
uses the address of the host name.

The command prints the disk and the network. It warns if the data is on the root file system, or the
traffic on corosync's link. It never edits trinas.toml: --data-dir overrides data_dir through
trinas.auto.toml, and a --network that contradicts a key in [peer] is refused.

With --if-not-exists, a member of that cluster only prints a new token.

On Proxmox the other nodes of the Proxmox cluster join automatically, seconds after their agents
start. Their invitations are in /etc/pve/priv/trinas, which only root can read. See pve.dir in
trinas.toml(5).`,
		Example: `  trinas init --name office --network 192.0.2.0/24`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			options, err := choices.options(cmd)
			if err != nil {
				return err
			}
			var inv struct {
				control.Created
				change
			}
			wanted := wantedNode{SetupOptions: options, cluster: cluster, name: node}
			inv.change, err = c.enterUnlessMember(cmd.Context(), choices.ifNotExists, wanted, &inv.Setup, func() error {
				if options.DataDir == "" && c.Socket == config.Socket { // another agent has another configuration
					if err := checkNotReinstalled(node); err != nil {
						return err
					}
				}
				return agentuser.Offer(c.Socket, options.DataDir, func() (err error) {
					inv.Created, err = c.Client().InitWith(cmd.Context(), cluster, node, options)
					return err
				})
			})
			if err != nil {
				return err
			}
			if !inv.Changed {
				if inv.Invitation, err = c.Client().Token(cmd.Context()); err != nil {
					return fmt.Errorf("cluster %s exists, but cannot create a token: %w", cluster, err)
				}
				return c.printSetup(term.Say(inv, "Cluster %s exists already. On another node, within an hour:\n\n    %s\n", cluster, inv.Command), inv.Setup)
			}
			return c.printSetup(term.Say(inv, "Cluster %s is created. On another node, within an hour:\n\n    %s\n\n"+
				"For one more node after that: trinas token\n"+
				"You can create volumes now. No node may fail until there are three, or two and a witness (add --witness there).\n", cluster, inv.Command), inv.Setup)
		},
	}
	choices.register(cmd)
	cmd.Flags().StringVar(&cluster, "name", "trinas", "`name` of the cluster")
	cmd.Flags().StringVar(&node, "node", "", "`name` of this node (default: node.name of the configuration)")
	return cmd
}

func (c *Commands) JoinCommand() *cobra.Command {
	var token, tokenFile, node string
	var witness bool
	var choices setupFlags
	cmd := &cobra.Command{
		Use:   "join ADDRESS --token TOKEN",
		Short: "Join this node to an existing cluster",
		Long: `Joins this node to the cluster of the node at ADDRESS (host or host:port). Get the token from
"trinas init" or "trinas token" on a member. The agent must be running, with an empty data
directory.

The node inherits the storage network and the data directory that were chosen on that member, unless
--network, --data-dir, "trinas prepare" or its own trinas.toml say otherwise. The join is refused if
this host has no address in that network, or lacks a data disk at that directory. If there is no
storage network, the node advertises the address from which it reaches ADDRESS. The command prints
the disk and the network, with the same warnings as "trinas init".

A join that fails or is interrupted leaves nothing behind. Fix the cause and run it again: the token
stays valid for its hour, or until a node has joined with it.

Every user of this machine can see a command line, and the shell keeps it in its history. Use
--token-file to keep the token out of it. The file holds the token, or the whole line that "trinas
token" prints.

With --witness this machine only votes, so that either of two data nodes can continue without the
other. It stores and serves no guest data. See trinas-witness(7).`,
		Example: `  trinas join 192.0.2.1 --token-file -
  trinas join 192.0.2.1 --token-file token.txt --data-dir /tank/trinas
  ssh root@192.0.2.1 trinas token | trinas join 192.0.2.1 --token-file -`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			options, err := choices.options(cmd)
			if err != nil {
				return err
			}
			if tokenFile != "" {
				if token, err = c.readToken(cmd.InOrStdin(), tokenFile, witness); err != nil {
					return err
				}
			}
			var chosen control.Setup
			wanted := wantedNode{SetupOptions: options, name: node, witness: witness, member: args[0], token: token}
			done, err := c.enterUnlessMember(cmd.Context(), choices.ifNotExists, wanted, &chosen, func() error {
				if token == "" {
					return errors.New("a token is needed: trinas token prints one on a member; give it by --token or --token-file")
				}
				return agentuser.Offer(c.Socket, options.DataDir, func() (err error) {
					chosen, err = c.Client().JoinWith(cmd.Context(), node, args[0], token, witness, options)
					return err
				})
			})
			if err != nil {
				return err
			}
			as := ""
			if witness {
				as = " as its witness"
			}
			result := struct {
				Joined string        `json:"joined"`
				Setup  control.Setup `json:"setup,omitzero"`
				change
			}{args[0], chosen, done}
			if !done.Changed {
				return c.printSetup(term.Say(result, "This node belongs to the cluster of %s already.\n", args[0]), chosen)
			}
			return c.printSetup(term.Say(result, "This node has joined the cluster of %s%s.\ntrinas status shows the redundancy, and the progress of copying the volumes.\n", args[0], as), chosen)
		},
	}
	choices.register(cmd)
	cmd.Flags().StringVar(&token, "token", "", "`token` from the cluster")
	cmd.Flags().StringVar(&tokenFile, "token-file", "", "`file` with the token; -: standard input")
	cmd.Flags().StringVar(&node, "node", "", "`name` of this node (default: node.name of the configuration)")
	cmd.Flags().BoolVar(&witness, "witness", false, "only vote, and keep no data")
	cmd.MarkFlagsMutuallyExclusive("token", "token-file")
	return cmd
}

func (c *Commands) TokenCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "token",
		Short: "Create a token that lets one node join",
		Long: `Creates a token that lets one node join the cluster within an hour, and prints the command to run on
that node.`,
		Example: `  trinas token`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			inv, err := c.Client().Token(cmd.Context())
			if err != nil {
				return err
			}
			return c.Print(term.Say(inv, "%s\n", inv.Command))
		},
	}
}

// checkNotReinstalled keeps trinas init from creating a second cluster beside this host's old node.
func checkNotReinstalled(node string) error {
	cfg, err := config.Load(config.Path, true)
	if err != nil || cfg.Validate() != nil {
		return nil // the agent has its own copy, and decides
	}
	if node != "" {
		cfg.Node.Name = node
	}
	for _, dir := range setup.This(cfg, config.Path).FindOwnNode() {
		return fmt.Errorf("%s holds node %s: %s; to create another cluster instead, name its data directory with --data-dir", dir, cfg.Node.Name, setup.ResumeAdvice(dir))
	}
	return nil
}
