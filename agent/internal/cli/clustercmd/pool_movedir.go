package clustercmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
	"trinas/replica"
)

func (c *Commands) poolMoveDir() *cobra.Command {
	var dir control.PoolDir
	var wait bool
	cmd := &cobra.Command{
		Use:   "move NAME DIRECTORY",
		Short: "Move a pool of this node to another disk",
		Long: `Copies the replicas in this node's pool NAME to DIRECTORY, and deletes them from the old disk. The
guests keep running, and the volumes keep their redundancy. DIRECTORY must be empty or new, on
another file system, and have 15 % free after the move.

During the move, the old directory is the pool NAME-old. It is removed at the end, and you can then
unmount its disk. The move continues if you interrupt the command, and after a restart. Run the
command again to follow it. To reverse the move, name the old directory. That also works if the new
disk has failed. If the old disk fails, its replicas are rebuilt from the other nodes after
10 minutes.

Each replica stops briefly at the start and at the end, and only while its volume can do without it.
The guests of a volume with one replica pause then.`,
		Example:           `  trinas pool move hdd /srv/trinas-hdd2`,
		Args:              cobra.ExactArgs(2),
		ValidArgsFunction: c.completePoolAndDir,
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if dir.Path, err = base.AbsoluteDir("the directory", args[1]); err != nil {
				return err
			}
			before := ownPools(cmd.Context(), c.Client())
			pool, err := c.OfferPoolDir(cmd.Context(), args[0], dir, c.Client().MovePool)
			if err != nil {
				return err
			}
			if before[pool.Name].Path == pool.Path && before[pool.Name+replica.VacatedPoolSuffix].MovesTo == "" {
				return c.Print(term.Say(pool, "Pool %s is in %s already, and uses no other disk.\n", pool.Name, pool.Path))
			}
			begun := term.Show(pool, func(p control.Pool) string {
				return fmt.Sprintf("Pool %s on %s is moving to %s; see trinas status.\n\n", p.Name, p.Node, p.Path) + poolDiskText(p)
			})
			if !wait {
				return c.PrintWarned(begun, pool.Warnings)
			}
			if left := before[pool.Name]; left.Unavailable != "" && left.Path != pool.Path {
				return c.Print(term.Say(pool, "Pool %s is back in %s. Replicas that had reached the other disk are rebuilt "+
					"unless that returns soon; see trinas health.\n", pool.Name, pool.Path))
			}
			end := term.Say(pool, "Pool %s is in %s. Its old disk can be unmounted.\n", pool.Name, pool.Path)
			return c.move(cmd.Context(), true, end, func(context.Context, *control.Client) error {
				if c.JSON {
					return nil
				}
				return c.PrintWarned(begun, pool.Warnings)
			}, func(st replica.Status) (bool, string) { return poolDirMoveOf(st, pool.Name, pool.Path) })
		},
	}
	cmd.Flags().BoolVar(&wait, "wait", true, "wait for the end, and show progress")
	cmd.Flags().BoolVar(&dir.OnRoot, "on-root", false, onRootHelp)
	return cmd
}

// poolDirMoveOf says whether the agent's node has moved a pool, and how far it is or why it has stopped.
func poolDirMoveOf(st replica.Status, name, path string) (over bool, how string) {
	switch now, has := st.Node.Pool(name); {
	case has && now.Path != path:
		return true, fmt.Sprintf("pool %s was moved to %s meanwhile: see trinas pool list", name, now.Path)
	case now.Unavailable != "":
		return true, fmt.Sprintf("the new disk is unavailable: %s; see trinas health", now.Unavailable)
	}
	old, has := st.Node.Pool(name + replica.VacatedPoolSuffix)
	if !has {
		return true, ""
	}
	if old.Unavailable != "" {
		return true, fmt.Sprintf("the old disk is unavailable: %s; unless it returns soon, its replicas are rebuilt on the new one, see trinas health", old.Unavailable)
	}
	var parts []string
	for _, v := range st.Volumes {
		i := slices.IndexFunc(v.Replicas, func(r replica.ReplicaStatus) bool { return r.Node == st.Node.Name && r.Pool == old.Name })
		if i < 0 {
			continue
		}
		stopped, part := replicaMoveOf(v.Name, v.Replicas[i], name)
		if stopped {
			return true, part
		}
		parts = append(parts, v.Name+": "+part)
	}
	if len(parts) == 0 {
		return false, "deleting the old copies"
	}
	return false, strings.Join(parts, "; ")
}
