package base

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/agentuser"
	"trinas/agent/internal/setup"
)

// OfferPoolDir sends a request for a pool's directory, after it has given that to the agent's user. It
// leaves a mount point without its disk alone, for the agent to refuse.
func (c *Env) OfferPoolDir(ctx context.Context, name string, dir control.PoolDir,
	send func(context.Context, string, control.PoolDir) (control.Pool, error)) (pool control.Pool, err error) {
	offered := dir.Path
	if !dir.OnRoot && setup.This(config.Default(), "").IsOnRoot(dir.Path) {
		offered = ""
	}
	err = agentuser.OfferPool(c.Socket, offered, func() (err error) {
		pool, err = send(ctx, name, dir)
		return err
	})
	return pool, err
}

// CompletePool completes the name of any node's pool.
func (c *Env) CompletePool(cmd *cobra.Command, _ []string, _ string) (names []string, _ cobra.ShellCompDirective) {
	for _, n := range c.StatusForCompletion(cmd).Nodes {
		for _, p := range n.PoolList() {
			names = append(names, p.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), cobra.ShellCompDirectiveNoFileComp
}
