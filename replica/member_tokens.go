package replica

import (
	"context"
	"fmt"
	"time"

	"trinas/replica/cluster"

	"trinas/replica/volume"
)

// NewToken creates a token with which one node can join within an hour. If node is not empty, only
// the node of that name may use the token, and it replaces any earlier token for that node.
func (n *Node) NewToken(ctx context.Context, node string) (string, error) {
	return n.makeToken(ctx, node, 0)
}

// makeToken creates a token for the named node, or for any node if the name is empty. replaces is
// the ID of the member that the joining node replaces, or 0 for none.
func (n *Node) makeToken(ctx context.Context, node string, replaces uint64) (string, error) {
	text, tok := cluster.NewToken([]byte(n.keys.Identity().CA), time.Now())
	tok.For, tok.Replaces = node, replaces
	_, errno, err := n.cluster.Propose(ctx, cluster.Command{Do: cluster.AddToken, Token: &tok})
	if err != nil {
		return "", fmt.Errorf("make a token: %w", err)
	}
	if errno != volume.OK {
		return "", fmt.Errorf("make a token: %d are unused already; use one of them, or wait an hour", cluster.MaxTokens)
	}
	return text, nil
}

// ReplaceToken creates a token that lets one new node join within an hour as the replacement for
// the named node. The new node takes over the old node's replicas, and its name if it asks for it.
// The old node leaves the cluster.
func (n *Node) ReplaceToken(ctx context.Context, name string) (string, error) {
	_, m, err := n.cluster.CurrentNode(ctx, name)
	if err != nil {
		return "", err
	}
	if m.ID == n.id {
		return "", fmt.Errorf("node %q is this one: ask another node to replace it", name)
	}
	return n.makeToken(ctx, "", m.ID)
}
