package replica

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"trinas/replica/cluster"
	"trinas/replica/volume"
)

// Export is a volume as the gateway offers it. It is an alias, so that the gateway can declare
// the same type without importing this package.
type Export = struct {
	ID    volume.ID
	Name  string
	Rules []volume.Rule // must not be modified
}

// Exports lists the cluster's volumes by name.
func (n *Node) Exports() []Export {
	var out []Export
	for _, v := range n.cluster.State().Volumes {
		out = append(out, Export{ID: v.ID, Name: v.Name, Rules: v.Clients})
	}
	slices.SortFunc(out, func(a, b Export) int { return strings.Compare(a.Name, b.Name) })
	return out
}

// CatchUp returns once this node knows all volumes and settings that were acknowledged before the call.
func (n *Node) CatchUp(ctx context.Context) error { return n.cluster.CatchUp(ctx) }

// Allow adds a rule to a volume's allow list, replacing any rule for the same client. The rule is
// in effect on this node when Allow returns, and on the other nodes as soon as they apply it.
func (n *Node) Allow(ctx context.Context, name string, r volume.Rule) error {
	if err := r.Check(); err != nil {
		return fmt.Errorf("volume %q: %w", name, err)
	}
	errno, err := n.changeRules(ctx, name, cluster.Allow, r)
	switch {
	case err != nil:
		return err
	case errno == volume.ENOSPC:
		return fmt.Errorf("volume %q has the maximum of %d rules: name networks instead of single addresses", name, volume.MaxRules)
	case errno != volume.OK:
		return fmt.Errorf("volume %q: the cluster does not take the rule %s (error %d)", name, r, errno)
	}
	n.log.Info("access rule is set", "event", "access-rule-set", "volume", name,
		"client", volume.ClientText(r.Client), "read_only", r.ReadOnly, "squash", string(r.Squash))
	return nil
}

// Deny removes the rule for client from a volume's allow list. The change takes effect as described
// for Allow.
func (n *Node) Deny(ctx context.Context, name string, client netip.Prefix) error {
	errno, err := n.changeRules(ctx, name, cluster.Deny, volume.Rule{Client: client})
	if err == nil && errno == volume.ENOENT {
		err = fmt.Errorf("volume %q has no rule for %s: trinas volume show %s lists those that it has", name, volume.ClientText(client), name)
	}
	if err == nil && errno == volume.OK {
		n.log.Info("access rule is removed", "event", "access-rule-removed", "volume", name, "client", volume.ClientText(client))
	}
	return err
}

// changeRules proposes a command that changes a volume's rules to the cluster log.
func (n *Node) changeRules(ctx context.Context, name, command string, r volume.Rule) (volume.Errno, error) {
	_, v, err := n.cluster.CurrentVolume(ctx, name)
	if err != nil {
		return 0, err
	}
	_, errno, err := n.cluster.Propose(ctx, cluster.Command{Do: command, Volume: &cluster.Volume{ID: v.ID}, Rule: &r})
	if err != nil {
		return 0, fmt.Errorf("change the rules of volume %q: %w", name, err)
	}
	return errno, nil
}

// Rule returns the rule that applies to a client of a volume. If there is none, ok is false and the
// client must not see the volume.
//
// The rules may have changed while this node was down, so after a start all calls block until the
// node has heard from a majority. From then on Rule takes no lock and does not allocate. It fails
// only when ctx ends or the node shuts down.
func (n *Node) Rule(ctx context.Context, vol volume.ID, client netip.Addr) (rule volume.Rule, ok bool, err error) {
	if err := n.cluster.CatchUpOnce(ctx); err != nil {
		return volume.Rule{}, false, err
	}
	rule, ok = volume.FindRule(n.cluster.Rules()[vol], client)
	return rule, ok, nil
}

// rulesOf returns a copy of a volume's rules for a status. The result is never nil, which JSON
// would encode as null.
func rulesOf(v cluster.Volume) []volume.Rule { return append([]volume.Rule{}, v.Clients...) }
