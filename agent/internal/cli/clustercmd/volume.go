package clustercmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/guestformat"
	"trinas/agent/internal/term"
	"trinas/replica"
	"trinas/replica/cluster"
)

func (c *Commands) VolumeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "volume",
		Short: "Create, list and delete volumes, and control who may mount them",
		Example: `  trinas volume create vms
  trinas volume list`,
		Args: cobra.NoArgs,
		RunE: base.ShowHelp,
	}
	cmd.AddCommand(c.volumeCreate(), c.VolumeList(), c.volumeShow(), c.volumeDelete(), c.volumePrimary(), c.volumeMove(), c.volumeRebalance(), c.volumeReplicas(), c.volumeRetry(), c.volumeRebuild(),
		c.volumeSet(cluster.AdminSettings()), c.volumeAllow(), c.volumeDeny())
	return cmd
}

func (c *Commands) volumeCreate() *cobra.Command {
	var replicas int
	var noTrash, ifNotExists bool
	var pool string
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Create an empty volume, exported as /NAME",
		Example: `  trinas volume create vms
  trinas volume create bulk --pool hdd
  trinas volume create scratch --replicas 1`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			client := c.Client()
			create := client.CreateVolume
			switch {
			case pool != "":
				create = func(ctx context.Context, name string, replicas int) (replica.VolumeStatus, error) {
					return client.CreateVolumeIn(ctx, name, replicas, pool, noTrash)
				}
			case noTrash:
				create = client.CreateVolumeWithoutTrash
			}
			var v createdVolume
			var err error
			wanted := wantedVolume{name: args[0], pool: pool, replicas: replicas, noTrash: noTrash}
			v.change, err = c.unlessExists(cmd.Context(), ifNotExists, wanted.compare, func() (err error) {
				v.VolumeStatus, err = create(cmd.Context(), args[0], replicas)
				return err
			})
			if err == nil && !v.Changed {
				v.VolumeStatus, err = c.awaitPrimary(cmd.Context(), wanted)
			}
			if err != nil {
				return err
			}
			if !v.Changed {
				return c.Print(term.Say(v, "Volume %s exists already.\n", v.Name))
			}
			if v.TrashSec == 0 && !noTrash {
				_ = c.ErrOut.Printf("Warning: %s has no trash, because a node is down or too old. Later, run trinas volume set %[1]s --trash 3d\n", v.Name)
			}
			return c.Print(term.Show(v, func(v createdVolume) string { return createdText(v.VolumeStatus, replicas) }))
		},
	}
	addIfNotExists(cmd, &ifNotExists)
	cmd.Flags().IntVar(&replicas, "replicas", 0, "`number` of replicas: 1, 3 or 5, or 2 with a witness (default: 3 or 2; in a smaller cluster 1, growing as nodes join)")
	cmd.Flags().BoolVar(&noTrash, "no-trash", false, "do not keep removed disks for three days")
	cmd.Flags().StringVar(&pool, "pool", "", "the `pool` that stores the replicas (default: the data directory)")
	_ = cmd.RegisterFlagCompletionFunc("pool", c.CompletePool) // the flag exists
	return cmd
}

// createdVolume is the result of trinas volume create.
type createdVolume struct {
	replica.VolumeStatus
	change
}

// createdText is what trinas volume create --replicas N says.
func createdText(v replica.VolumeStatus, replicas int) string {
	text := fmt.Sprintf("Volume %s is created and exported as /%s on every node.\n", v.Name, v.Name)
	if pool := v.Settings[cluster.PoolSetting]; pool != "" {
		text += fmt.Sprintf("Its replicas are in pool %s.\n", pool)
	}
	if len(v.Replicas) == 1 {
		text += fmt.Sprintf("Only %s keeps it: if that is lost, so is the volume.", v.Replicas[0].Node)
		if replicas == 0 {
			text += " It gets more replicas automatically once the cluster has three nodes, or two and a witness (trinas token)."
		}
		text += "\n"
	}
	if dataNodes := v.DataNodes(); len(dataNodes) < len(v.Replicas) {
		text += fmt.Sprintf("%s keep it, and the witness votes. While one of them is away, new writes are on one disk only.\n", strings.Join(dataNodes, " and "))
	}
	return text + "To use it in Proxmox: " + guestformat.AddStorage(v.Name) + "\n"
}

func (c *Commands) VolumeList() *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List the volumes",
		Example: `  trinas volume list`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			vs, err := c.Client().Volumes(cmd.Context())
			if err != nil {
				return err
			}
			return c.Print(term.Show(vs, VolumeTable))
		},
	}
}

// VolumeTable has a line for each volume.
func VolumeTable(vs []replica.VolumeStatus) string {
	if len(vs) == 0 {
		return base.NoVolumes
	}
	pools := base.PoolColumnOf(vs...)
	w := term.NewTable("VOLUME", "PRIMARY", "REPLICAS", "FILES", "USED", "CLIENTS", "FREE"+pools.Cell("POOL"))
	for _, v := range vs {
		w.Printf("%s\t%s\t%s\t%d\t%s\t%s\t%s%s\n", v.Name, base.OrNone(v.Primary), base.ReplicaSummary(v.Replicas), v.Files,
			base.UsedText(v.UsedBytes, v.SizeUnknown), clientSummary(v.Clients), base.FreeText(v), pools.Cell(base.VolumePoolText(v)))
	}
	return w.String()
}

func (c *Commands) volumeDelete() *cobra.Command {
	var yes, force bool
	cmd := &cobra.Command{
		Use:   "delete NAME --yes",
		Short: "Delete a volume and all its content, on every node",
		Long: `Deletes the volume NAME and all its content, on every node. If one of its images is active on a
node, a guest may be using it. The command then lists those images and refuses, unless you give
--force.

A restore point or a mirror's copy with a disk in the volume is lost as a whole, including the
guest's disks in other volumes. Without --yes, the command only names those guests.`,
		Example:           `  trinas volume delete scratch --yes`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.CompleteVolume,
		RunE: func(cmd *cobra.Command, args []string) error {
			client := c.Client()
			alsoLost := lossInOtherVolumes(cmd.Context(), client, args[0])
			if !yes {
				return fmt.Errorf("volume %s and everything in it would be gone on every node%s: add --yes to proceed", args[0], alsoLost)
			}
			remove := client.DeleteVolume
			if force {
				remove = client.ForceDeleteVolume
			}
			if err := remove(cmd.Context(), args[0]); err != nil {
				return err
			}
			return c.Print(term.Say(map[string]string{"deleted": args[0]}, "Volume %s is deleted%s.\n", args[0], alsoLost))
		},
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&force, "force", false, "delete it even if images are active: their guests lose their disks")
	return cmd
}

func (c *Commands) volumePrimary() *cobra.Command {
	return &cobra.Command{
		Use:   "primary NAME [NODE]",
		Short: "Hand a volume's primary over to another node",
		Long: `Makes NODE the primary of a volume. Without NODE, the best other replica takes over. A replica that
is resyncing is refused. One that is behind, or has a worse fault than the primary, is refused after
15 seconds.

You rarely need this. The primary moves automatically, in the order that trinas-network(7) lists.
"trinas volume show" gives the reason. A NODE that you name stays the primary until a fault or a
restart. Without NODE, the automatic choice resumes.`,
		Example:           `  trinas volume primary vms n2`,
		Args:              cobra.RangeArgs(1, 2),
		ValidArgsFunction: c.CompletePrimary,
		RunE: func(cmd *cobra.Command, args []string) error {
			node := ""
			if len(args) == 2 {
				node = args[1]
			}
			client := c.Client()
			if err := client.SetPrimary(cmd.Context(), args[0], node); err != nil {
				return err
			}
			v, err := base.VolumeOf(cmd.Context(), client, args[0])
			if err != nil {
				return err
			}
			return c.Print(term.Say(map[string]string{"volume": v.Name, "primary": v.Primary}, "The primary of %s is now %s.\n", v.Name, base.OrNone(v.Primary)))
		},
	}
}

func (c *Commands) volumeRetry() *cobra.Command {
	return &cobra.Command{
		Use:   "retry VOLUME",
		Short: "Bring this node's failed replica back into service",
		Long: `Reopens this node's Failed replica of VOLUME without restarting the agent. Use it after you have
repaired the disk or freed space. The agent also retries automatically: a minute after the failure,
and then at growing intervals of up to an hour.`,
		Example:           `  trinas volume retry vms`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.CompleteVolume,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := c.Client().RetryReplica(cmd.Context(), args[0]); err != nil {
				return err
			}
			return c.Print(term.Say(map[string]string{"retried": args[0]}, "The replica of %s is in service; trinas status shows when it is UpToDate.\n", args[0]))
		},
	}
}

func (c *Commands) volumeRebuild() *cobra.Command {
	var wait, discard bool
	cmd := &cobra.Command{
		Use:   "rebuild VOLUME [NODE]",
		Short: "Rebuild a failed replica from the healthy ones",
		Long: `Rebuilds the replica of VOLUME on NODE, by default this node, from the other replicas. Use it for a
Failed replica whose checkpoint or log is damaged, so that "trinas volume retry" does not help.

The replica leaves the volume and joins again empty. The volume stays in service, but blocks if it
loses another node meanwhile. The command is refused while too few of the other replicas are
UpToDate.

The old copy is kept in the directory "rebuild" of its pool until the new one is complete.
If there is no space for both, --discard deletes the old one first.

If NODE is lost during the rebuild, "trinas status" reports a missing replica. Run this command for
a node without a replica to create it there. That also happens automatically when NODE is removed
from the cluster, or after placement.replace_after.`,
		Example: `  trinas volume rebuild vms
  trinas volume rebuild vms n3 --discard`,
		Args:              cobra.RangeArgs(1, 2),
		ValidArgsFunction: c.CompletePrimary,
		RunE: func(cmd *cobra.Command, args []string) error {
			node := ""
			if len(args) == 2 {
				node = args[1]
			}
			on := node
			return c.move(cmd.Context(), wait, term.Say(doneAnswer{true}, "The replica of %s is rebuilt and UpToDate.\n", args[0]),
				func(ctx context.Context, client *control.Client) error {
					return client.RebuildReplica(ctx, args[0], node, discard)
				},
				func(st replica.Status) (bool, string) {
					if on == "" {
						on = st.Node.Name
					}
					return rebuildOf(st, args[0], on)
				})
		},
	}
	cmd.Flags().BoolVar(&wait, "wait", true, "wait for the end, and show progress")
	cmd.Flags().BoolVar(&discard, "discard", false, "delete the old copy before the rebuild, not after it")
	return cmd
}

// rebuildOf says whether a replica is rebuilt, and how far it is.
func rebuildOf(st replica.Status, volume, node string) (done bool, how string) {
	for _, v := range st.Volumes {
		if v.Name != volume {
			continue
		}
		for _, r := range v.Replicas {
			switch {
			case r.Node != node:
			case r.Resync != nil:
				return false, fmt.Sprintf("%s on %s: %s", volume, node, base.ResyncText(r.Resync))
			case r.State == replica.UpToDate:
				return true, ""
			default:
				return false, fmt.Sprintf("%s on %s: %s", volume, node, r.State)
			}
		}
		return false, fmt.Sprintf("%s on %s: not there yet", volume, node)
	}
	return true, "" // deleted meanwhile
}
