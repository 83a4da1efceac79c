package clustercmd

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
	"trinas/replica"
	"trinas/replica/text"
)

func (c *Commands) PoolCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "pool",
		Short: "Add, list, move, remove and rebuild a node's further disks",
		Long: `A pool is a named directory for replicas, on a file system of its own. The data directory is the
pool "default". It also holds the log, which all pools share.

Add a pool of the same name on each node. "trinas volume create --pool" then puts a volume there,
and "trinas volume set --pool" moves one there while its guests run.`,
		Example: `  trinas pool add hdd /srv/trinas-hdd
  trinas pool list`,
		Args: cobra.NoArgs,
		RunE: base.ShowHelp,
	}
	cmd.AddCommand(c.poolAdd(), c.poolList(), c.poolMoveDir(), c.poolRemove(), c.poolRebuild())
	return cmd
}

const onRootHelp = "accept a directory on the root file system"

func (c *Commands) poolAdd() *cobra.Command {
	var dir control.PoolDir
	cmd := &cobra.Command{
		Use:   "add NAME DIRECTORY",
		Short: "Add a pool to this node",
		Long: `Makes DIRECTORY the pool NAME of this node, while the agent runs. DIRECTORY must be empty or new,
and is best the mount point of the disk. It cannot share its file system with the data directory,
the log or another pool.

If the pool's disk has got another mount point, run the command again with that. The pool then
continues there with its replicas. After "trinas node replace", DIRECTORY may hold this pool of the
replaced node. Only the changes of its replicas are copied then.

A node that has a pool cannot be downgraded to release 0.4.0.`,
		Example:           `  trinas pool add hdd /srv/trinas-hdd`,
		Args:              cobra.ExactArgs(2),
		ValidArgsFunction: c.completePoolAndDir,
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if dir.Path, err = base.AbsoluteDir("the directory", args[1]); err != nil {
				return err
			}
			pool := addedPool{Changed: ownPools(cmd.Context(), c.Client())[args[0]].Path != dir.Path}
			if pool.Pool, err = c.OfferPoolDir(cmd.Context(), args[0], dir, c.Client().AddPool); err != nil {
				return err
			}
			return c.PrintWarned(term.Show(pool, func(p addedPool) string {
				return fmt.Sprintf("Node %s has pool %s. Once the other nodes have it too: trinas volume create NAME --pool %[2]s\n\n", p.Node, p.Name) + poolDiskText(p.Pool)
			}), pool.Warnings)
		},
	}
	cmd.Flags().BoolVar(&dir.OnRoot, "on-root", false, onRootHelp)
	addIfNotExists(cmd, new(bool)) // this command does that without the flag too
	return cmd
}

// addedPool is the result of trinas pool add.
type addedPool struct {
	control.Pool
	change
}

func poolDiskText(p control.Pool) string {
	return fmt.Sprintf("Pool:     %s, %s free of %s\nDisk:     %s (%s), mounted at %s\n",
		p.Path, text.Bytes(p.FreeBytes), text.Bytes(p.TotalBytes), p.Device, p.FileSystem, p.Mount)
}

func (c *Commands) poolRemove() *cobra.Command {
	return &cobra.Command{
		Use:   "remove NAME",
		Short: "Remove a pool that has no replicas from this node",
		Long: `Removes the pool NAME from this node, and deletes the pool's subdirectory on its disk. You can then
unmount the disk. The command is refused while a volume uses the pool on this node. Move such a
volume first, with "trinas volume set --pool" or "trinas volume move".`,
		Example: `  trinas pool remove hdd`,
		Args:    cobra.ExactArgs(1),
		ValidArgsFunction: c.CompleteFirst(func(ctx context.Context, client *control.Client, _ *cobra.Command) []string {
			return slices.Sorted(maps.Keys(ownPools(ctx, client)))
		}),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := c.Client().RemovePool(cmd.Context(), args[0]); err != nil {
				return err
			}
			return c.Print(term.Say(map[string]string{"removed": args[0]}, "Pool %s is removed from this node.\n", args[0]))
		},
	}
}

func (c *Commands) poolRebuild() *cobra.Command {
	var dir control.PoolDir
	var wait bool
	cmd := &cobra.Command{
		Use:   "rebuild NAME [DIRECTORY]",
		Short: "Refill a pool of this node after its disk was replaced",
		Long: `Gives the unavailable pool NAME of this node a new disk, and copies its replicas there from the
other nodes. Mount the empty disk at the pool's directory first, or name another DIRECTORY. The
node's guests keep running.

This gives up the old disk: the replicas on it are never used again, even if it returns. So the
command is refused while a volume has its only replica there, or too few others that are UpToDate.
A disk that was only unmounted needs no rebuild. Mount it, and the pool returns automatically.`,
		Example: `  trinas pool rebuild hdd
  trinas pool rebuild hdd /srv/trinas-new`,
		Args:              cobra.RangeArgs(1, 2),
		ValidArgsFunction: c.completePoolAndDir,
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if len(args) == 2 {
				dir.Path, err = base.AbsoluteDir("the directory", args[1])
			} else if p, has := ownPools(cmd.Context(), c.Client())[args[0]]; has {
				dir.Path = p.Path // so that it can be offered; the agent would choose the same
			}
			if err != nil {
				return err
			}
			pool, err := c.OfferPoolDir(cmd.Context(), args[0], dir, c.Client().RebuildPool)
			if err != nil {
				return err
			}
			if !wait || len(pool.Rebuilds) == 0 {
				return c.PrintWarned(term.Show(pool, newDiskText), pool.Warnings)
			}
			end := term.Say(pool, "The replicas in pool %s are rebuilt and UpToDate.\n", pool.Name)
			return c.move(cmd.Context(), true, end, func(context.Context, *control.Client) error {
				if c.JSON {
					return nil
				}
				return c.PrintWarned(term.Show(pool, newDiskText), pool.Warnings)
			}, func(st replica.Status) (bool, string) { return poolRebuildOf(st, pool) })
		},
	}
	cmd.Flags().BoolVar(&wait, "wait", true, "wait for the end, and show progress")
	cmd.Flags().BoolVar(&dir.OnRoot, "on-root", false, onRootHelp)
	return cmd
}

func newDiskText(p control.Pool) string {
	words := fmt.Sprintf("Pool %s on %s uses its new disk, and has given up the old one.\n", p.Name, p.Node)
	if len(p.Rebuilds) > 0 {
		words += fmt.Sprintf("Its replicas of %s are copied from the other nodes; see trinas status.\n", text.List(p.Rebuilds, "and"))
	}
	return words + "\n" + poolDiskText(p)
}

// poolRebuildOf says whether the replicas of a pool are rebuilt, and how far they are.
func poolRebuildOf(st replica.Status, pool control.Pool) (done bool, how string) {
	for _, p := range poolsOf(st) {
		if p.Node == pool.Node && p.Name == pool.Name && p.Unavailable != "" {
			return true, fmt.Sprintf("pool %s is unavailable again: %s; see trinas health", p.Name, p.Unavailable)
		}
	}
	var parts []string
	for _, volume := range pool.Rebuilds {
		if done, how := rebuildOf(st, volume, pool.Node); !done {
			parts = append(parts, how)
		}
	}
	return len(parts) == 0, strings.Join(parts, "; ")
}

// listedPool is a line of trinas pool list.
type listedPool struct {
	Node string `json:"node"`
	replica.PoolStatus
	Volumes []string `json:"volumes"` // those that have a replica in it
}

// PoolListing is the result of trinas pool list.
type PoolListing struct {
	Pools []listedPool `json:"pools"`
	// Unknown has the data nodes that report no pools: they are unreachable, diskless or too old.
	Unknown []string `json:"unknown"`
}

func (c *Commands) poolList() *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List the pools of all nodes",
		Long:    `Lists the pools of all nodes, and the volumes that have replicas in them. FREE excludes the reserve.`,
		Example: `  trinas pool list`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			st, err := c.Client().Status(cmd.Context())
			if err != nil {
				return err
			}
			if st.Status == nil {
				return replica.ErrNoIdentity
			}
			listing := PoolListing{Pools: poolsOf(*st.Status), Unknown: []string{}}
			for _, n := range st.Nodes {
				if !n.Witness && len(n.PoolList()) == 0 {
					listing.Unknown = append(listing.Unknown, n.Name)
				}
			}
			return c.Print(term.Show(listing, poolListText))
		},
	}
}

// poolsOf returns the pools of all nodes: the default ones first, and the others by name.
func poolsOf(st replica.Status) []listedPool {
	pools := []listedPool{}
	for _, n := range st.Nodes {
		for _, p := range n.PoolList() {
			listed := listedPool{Node: n.Name, PoolStatus: p, Volumes: []string{}}
			for _, v := range st.Volumes {
				if slices.ContainsFunc(v.Replicas, func(r replica.ReplicaStatus) bool { return r.Node == n.Name && poolOfReplica(r) == p.Name }) {
					listed.Volumes = append(listed.Volumes, v.Name)
				}
			}
			pools = append(pools, listed)
		}
	}
	order := func(p listedPool) string {
		if p.Name == replica.DefaultPool {
			return ""
		}
		return p.Name
	}
	slices.SortStableFunc(pools, func(a, b listedPool) int { return strings.Compare(order(a), order(b)) })
	return pools
}

func poolListText(l PoolListing) string {
	w := term.NewTable("POOL", "NODE", "STATE", "SIZE", "FREE", "DIRECTORY", "VOLUMES")
	var notes strings.Builder
	for _, p := range l.Pools {
		state, size, free := "available", text.Bytes(p.TotalBytes), text.Bytes(p.FreeBytes)
		switch {
		case p.Unavailable != "":
			state, size, free = "unavailable", "-", "-"
		case p.Lack != "":
			state = "full"
		}
		if why := p.Unavailable + p.Lack; why != "" {
			fmt.Fprintf(&notes, "Pool %s on %s is %s: %s\n", p.Name, p.Node, state, why)
		}
		w.Printf("%s\t%s\t%s\t%s\t%s\t%s\t%s\n", p.Name, p.Node, state, size, free, p.Path, base.OrNone(strings.Join(p.Volumes, ",")))
	}
	if len(l.Unknown) > 0 {
		fmt.Fprintf(&notes, "The pools of %s are unknown: a node reports none while it is unreachable or diskless, or runs an older release.\n",
			text.List(l.Unknown, "and"))
	}
	return w.String() + notes.String()
}

// ownPools returns the named pools of the agent's node by name, or none if the agent does not answer.
func ownPools(ctx context.Context, client *control.Client) map[string]listedPool {
	st, err := client.Status(ctx)
	if err != nil || st.Status == nil {
		return nil
	}
	own := map[string]listedPool{}
	for _, p := range poolsOf(*st.Status) {
		if p.Node == st.Node.Name && p.Name != replica.DefaultPool {
			own[p.Name] = p
		}
	}
	return own
}

func (c *Commands) completePoolAndDir(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
	switch len(args) {
	case 0:
		names, directive := c.CompletePool(cmd, args, prefix)
		return slices.DeleteFunc(names, func(name string) bool { return name == replica.DefaultPool }), directive
	case 1:
		return nil, cobra.ShellCompDirectiveFilterDirs
	}
	return nil, cobra.ShellCompDirectiveNoFileComp
}
