package membership

import (
	"context"
	"fmt"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/volume"
)

// NewToken creates a token with which one node can join within an hour. See replica.Node.NewToken.
func (rg *Registry) NewToken(ctx context.Context, node string) (string, error) {
	return rg.makeToken(ctx, node, 0)
}

// makeToken creates a token for the named node, or for any node if the name is empty. replaces is
// the ID of the member that the joining node replaces, or 0 for none.
func (rg *Registry) makeToken(ctx context.Context, node string, replaces uint64) (string, error) {
	text, tok := cluster.NewToken([]byte(rg.Identity().CA), time.Now())
	tok.For, tok.Replaces = node, replaces
	_, errno, err := rg.Cluster.Propose(ctx, cluster.Command{Do: cluster.AddToken, Token: &tok})
	if err != nil {
		return "", fmt.Errorf("make a token: %w", err)
	}
	if errno != volume.OK {
		return "", fmt.Errorf("make a token: %d are unused already; use one of them, or wait an hour", cluster.MaxTokens)
	}
	return text, nil
}

// ReplaceToken creates a token that lets one new node join within an hour as the replacement for
// the named node. See replica.Node.ReplaceToken.
func (rg *Registry) ReplaceToken(ctx context.Context, name string) (string, error) {
	_, m, err := rg.Cluster.CurrentNode(ctx, name)
	if err != nil {
		return "", err
	}
	if m.ID == rg.Self {
		return "", fmt.Errorf("node %q is this one: ask another node to replace it", name)
	}
	if err := rg.Peers.RequireSafeRemoval(ctx, m); err != nil {
		return "", err
	}
	return rg.makeToken(ctx, "", m.ID)
}
