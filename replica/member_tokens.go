package replica

import (
	"context"
	"fmt"
	"time"

	"trinas/replica/cluster"

	"trinas/replica/volume"
)

// NewToken makes a token with which one node can join within an hour. node: the only one that may
// use it, in place of the former token for it; "": any.
func (n *Node) NewToken(ctx context.Context, node string) (string, error) {
	return n.makeToken(ctx, node, 0)
}

// makeToken makes a token for node ("": any) that takes the place of replaces (0: of nobody).
func (n *Node) makeToken(ctx context.Context, node string, replaces uint64) (string, error) {
	text, tok := cluster.NewToken([]byte(n.own.Load().CA), time.Now())
	tok.For, tok.Replaces = node, replaces
	_, errno, err := n.command(ctx, cluster.Command{Do: cluster.AddToken, Token: &tok})
	if err != nil {
		return "", fmt.Errorf("make a token: %w", err)
	}
	if errno != volume.OK {
		return "", fmt.Errorf("make a token: %d are unused already; use one of them, or wait an hour", cluster.MaxTokens)
	}
	return text, nil
}
