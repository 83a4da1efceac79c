package lab

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"trinas/agent/control"
	"trinas/test/internal/wait"
)

// FormSites starts all agents, and makes the last node the cluster "far" and the others the cluster
// "office", with a volume.
func (l *Lab) FormSites(ctx context.Context, volume string) (office []*Node, far *Node, err error) {
	last := len(l.Nodes) - 1
	first, second := &Lab{Nodes: l.Nodes[:last]}, &Lab{Nodes: l.Nodes[last:]}
	if err = first.form(ctx, "office"); err == nil {
		err = second.form(ctx, "far")
	}
	if err == nil {
		err = first.CreateVolume(ctx, volume)
	}
	if err == nil {
		err = first.SetPrimary(ctx, volume, l.Nodes[0])
	}
	return first.Nodes, l.Nodes[last], err
}

// Mirror runs trinas mirror offer at a source, and the line that it prints on this node, with more flags.
func (n *Node) Mirror(ctx context.Context, source *Node, offer []string, flags ...string) error {
	out, err := source.CLI(ctx, append([]string{"mirror", "offer"}, offer...)...)
	if err != nil {
		return err
	}
	_, line, _ := strings.Cut(string(out), "  trinas ")
	_, err = n.CLI(ctx, append(strings.Fields(line), flags...)...)
	return err
}

// MirrorStatus returns the state of the only mirror of the node's cluster.
func (n *Node) MirrorStatus(ctx context.Context) (control.Mirror, error) {
	var all control.Mirrors
	out, err := n.CLI(ctx, "mirror", "status", "--json")
	if err == nil {
		err = json.Unmarshal(out, &all)
	}
	if err != nil || len(all.Mirrors) != 1 {
		return control.Mirror{}, fmt.Errorf("node %s has %d mirrors: %w", n.Name, len(all.Mirrors), err)
	}
	return all.Mirrors[0], nil
}

// AwaitCopies waits until that mirror has so many guests, each with a copy from after a time.
func (n *Node) AwaitCopies(ctx context.Context, guests int, after time.Time) error {
	for {
		all, err := n.control.Mirrors(ctx)
		if err == nil && len(all.Mirrors) == 1 && len(all.Mirrors[0].Guests) == guests &&
			!slices.ContainsFunc(all.Mirrors[0].Guests, func(g control.MirroredGuest) bool { return !g.AsOf.After(after) }) {
			return nil
		}
		if wait.Sleep(ctx, 5*PollInterval) != nil {
			return fmt.Errorf("node %s: waiting for copies: %w; the last status is %+v (%v)", n.Name, ctx.Err(), all.Mirrors, err)
		}
	}
}
