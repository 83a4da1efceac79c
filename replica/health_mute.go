package replica

import (
	"context"
	"time"
)

// Mute takes the present problems with this Check out of the verdict, and returns them. That lasts
// until they end or get worse, and at most for length unless that is 0.
func (n *Node) Mute(ctx context.Context, check string, length time.Duration) ([]MutedProblem, error) {
	return n.mutes.Mute(ctx, check, length)
}

// Unmute undoes Mute.
func (n *Node) Unmute(ctx context.Context, check string) error { return n.mutes.Unmute(ctx, check) }
