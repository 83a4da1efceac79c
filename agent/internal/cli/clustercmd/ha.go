package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"trinas/agent/check"
	"trinas/agent/config"
	"trinas/agent/ha"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/program"
	"trinas/agent/internal/term"
	"trinas/agent/pve"
	"trinas/replica"
)

func (c *Commands) HACommand() *cobra.Command {
	var configPath string
	cmd := &cobra.Command{
		Use:   "ha",
		Short: "Show where HA guests can run, and check the settings of Proxmox HA",
		Example: `  trinas ha status
  trinas ha advise`,
		Args: cobra.NoArgs,
		RunE: base.ShowHelp,
	}
	cmd.PersistentFlags().StringVar(&configPath, "config", config.Path, "configuration `file`")
	read := func(cmd *cobra.Command) (ha.Cluster, replica.Status, error) {
		return c.readHA(cmd.Context(), configPath, !cmd.Flags().Changed("config"))
	}
	cmd.AddCommand(c.haStatus(read), c.haAdvise(read))
	return cmd
}

// readHA reads Proxmox's files and asks the agent.
func (c *Commands) readHA(ctx context.Context, configPath string, optional bool) (ha.Cluster, replica.Status, error) {
	cfg, err := config.Load(configPath, optional)
	if err == nil {
		err = cfg.Validate()
	}
	if err != nil {
		return ha.Cluster{}, replica.Status{}, err
	}
	dir := pve.Dir(cfg.PVE.Dir)
	if !dir.Present() {
		return ha.Cluster{}, replica.Status{}, fmt.Errorf("the cluster file system of Proxmox is not at %q (pve.dir): "+
			"this command is for nodes of Proxmox VE; there, systemctl status pve-cluster", cfg.PVE.Dir)
	}
	ctx, cancel := context.WithTimeout(ctx, base.AskTimeout)
	defer cancel()
	st, err := c.Client().Status(ctx)
	if err == nil && st.Status == nil {
		err = errors.New("this node belongs to no cluster of trinas yet: see trinas init and trinas join")
	}
	if err != nil {
		return ha.Cluster{}, replica.Status{}, err
	}
	cluster, err := ha.Read(dir)
	cluster.UsesGroups = cluster.UsesGroups || hasGroupsOnly()
	return cluster, *st.Status, err
}

type haReader func(cmd *cobra.Command) (ha.Cluster, replica.Status, error)

func (c *Commands) haStatus(read haReader) *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show each HA guest on trinas, and the nodes that could run it now",
		Long: `Lists the guests that Proxmox HA manages and that have a disk on a trinas storage. For each it shows
the node, the HA state, the primaries of its volumes, and the nodes that could run it now.

Below the list it says why other nodes could not: their HA state, strict rules, storages that are
limited to some nodes, or the state of their agents. The first line says if HA is disarmed.`,
		Example: `  trinas ha status
  trinas ha status --json | jq '.[] | select(.state == "error") | .sid'`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cluster, st, err := read(cmd)
			if err != nil {
				return err
			}
			guests := ha.Status(cluster, st)
			return c.Print(term.Show(guests, HATable))
		},
	}
}

// HATable has a line for each guest, and then one for each node and reason that keeps guests away from it.
func HATable(guests []ha.Guest) string {
	if len(guests) == 0 {
		return "No guest that Proxmox HA manages is on a storage of type trinas. Add one: ha-manager add vm:100\n"
	}
	w := term.NewTable()
	if mode := guests[0].Disarm; mode != "" {
		fmt.Fprint(w, ha.Disarmed(mode)+"\n\n")
	}
	fmt.Fprintln(w, "GUEST\tNAME\tNODE\tSTATE\tVOLUME\tPRIMARY\tCAN RUN ON")
	type reason struct{ node, why string }
	var reasons []reason
	kept := map[reason][]string{}
	for _, g := range guests {
		var able []string
		for _, n := range g.Nodes {
			if n.Able {
				able = append(able, n.Node)
			}
			for _, why := range n.Reasons {
				r := reason{n.Node, why}
				if kept[r] == nil {
					reasons = append(reasons, r)
				}
				kept[r] = append(kept[r], g.SID)
			}
		}
		sid, name, node, state, on := g.SID, base.OrNone(g.Name), base.OrNone(g.Node), g.State, base.OrNone(strings.Join(able, ","))
		for _, v := range g.Volumes {
			w.Printf("%s\t%s\t%s\t%s\t%s\t%s\t%s\n", sid, name, node, state, v.Name, base.OrNone(v.Primary), on)
			sid, name, node, state, on = "", "", "", "", ""
		}
	}
	if len(reasons) > 0 {
		fmt.Fprint(w, "\n")
	}
	slices.SortStableFunc(reasons, func(a, b reason) int { return strings.Compare(a.node, b.node) })
	for _, r := range reasons {
		who := strings.Join(kept[r], ", ")
		if len(kept[r]) == len(guests) {
			who = "every guest"
		}
		w.Printf("not on %s: %s (%s)\n", r.node, r.why, who)
	}
	return w.String()
}

func (c *Commands) haAdvise(read haReader) *cobra.Command {
	var apply bool
	cmd := &cobra.Command{
		Use:   "advise",
		Short: "Check the settings of Proxmox HA that matter for guests on trinas",
		Long: `Checks the settings that let HA restart guests on trinas soonest, and prints the command for each
one that differs:

- shutdown_policy=migrate moves a node's guests away before it shuts down or reboots.
- max_restart=0 and max_relocate=2 try a guest on the next node at once if it cannot start.
- A strict node affinity rule keeps guests off the nodes that lack their storage, such as a
  witness. HA ignores a storage's option nodes, and a guest that it sends there stays down.
- A node affinity rule makes guests prefer the nodes that have their volume's replicas.

It also reports a disarmed HA (Proxmox VE 9.2 and later), which starts no guests, and rules that HA
ignores or trinas does not understand.

--apply creates, updates and removes the node affinity rules whose names begin with trinas-, or such
groups on Proxmox VE 8. HA then migrates guests that are on other nodes. It changes no other rule
and no setting. Guests that have left HA are dropped from these rules. Run it again after you add
guests to HA.

The exit status is 0 if all is well, and 1 if a setting should be changed.`,
		Example: `  trinas ha advise
  trinas ha advise --apply`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cluster, st, err := read(cmd)
			if err == nil && apply {
				if err = c.applyRules(cmd.Context(), ha.Repairs(cluster, st)); err == nil {
					cluster, st, err = read(cmd)
				}
			}
			if err != nil {
				return err
			}
			advice := ha.Advise(cluster, st)
			var found []check.Finding
			for _, a := range advice {
				f := check.Finding{Check: a.Setting, Level: check.OK, Text: a.Text, Do: a.Do}
				if !a.Good {
					f.Level = check.Warning
				}
				found = append(found, f)
			}
			if err := c.Print(term.Result{Value: advice, Text: term.Show(found, base.FindingsText).Text}); err != nil {
				return err
			}
			if worst := check.Worst(found); worst != check.OK {
				return base.ExitStatus(worst)
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&apply, "apply", false, "create or update the node affinity rules that trinas needs")
	return cmd
}

// applyRules runs ha-manager with each list of arguments.
func (c *Commands) applyRules(ctx context.Context, commands [][]string) error {
	for _, args := range commands {
		line := ha.Command + " " + strings.Join(args, " ")
		if _, err := program.Output(ctx, ha.Command, args...); err != nil {
			return fmt.Errorf("%s: %w; correct that, and run trinas ha advise --apply again", line, program.Reason(err))
		}
		if err := c.ErrOut.Printf("Ran %s\n", line); err != nil {
			return err
		}
	}
	return nil
}

// hasGroupsOnly reports whether the installed HA manager is older than its rules, as in Proxmox VE 8.
func hasGroupsOnly() bool {
	_, groups := os.Stat("/usr/share/perl5/PVE/HA/Groups.pm")
	_, rules := os.Stat("/usr/share/perl5/PVE/HA/Rules.pm")
	return groups == nil && rules != nil
}
