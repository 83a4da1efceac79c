package base

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/replica"
)

// This file has the shell completions that several commands share. completepath.go completes paths.

func (c *Env) CompleteVolume(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	st := c.StatusForCompletion(cmd)
	var names []string
	for _, v := range st.Volumes {
		names = append(names, v.Name)
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}

func (c *Env) CompletePrimary(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
	if len(args) != 1 {
		return c.CompleteVolume(cmd, args, prefix)
	}
	return c.NodeNames(cmd), cobra.ShellCompDirectiveNoFileComp
}

func (c *Env) CompleteNode(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return c.NodeNames(cmd), cobra.ShellCompDirectiveNoFileComp
}

// NodeNames are the nodes' names, for completion.
func (c *Env) NodeNames(cmd *cobra.Command) (names []string) {
	for _, n := range c.StatusForCompletion(cmd).Nodes {
		names = append(names, n.Name)
	}
	return names
}

// CompleteFirst completes a command's first argument with the names that list gets from the agent. A
// shell must not hang, and is not told why there are no names.
func (c *Env) CompleteFirst(list func(context.Context, *control.Client, *cobra.Command) []string) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), time.Second)
		defer cancel()
		return list(ctx, c.Client(), cmd), cobra.ShellCompDirectiveNoFileComp
	}
}

// StatusForCompletion is the node's status, or an empty one: a shell that waits for a completion
// is not to hang, nor to be told why there is none.
func (c *Env) StatusForCompletion(cmd *cobra.Command) replica.Status {
	ctx, cancel := context.WithTimeout(cmd.Context(), time.Second)
	defer cancel()
	st, err := c.Client().Status(ctx)
	if err != nil || st.Status == nil {
		return replica.Status{}
	}
	return *st.Status
}
