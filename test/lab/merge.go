package lab

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// mergedFor is how long the used space must stay low for a merge to count as finished. The top
// layer of an unfinished merge may be empty for a moment, but a writing guest fills it again.
const mergedFor = 200 * time.Millisecond

// AwaitMerged waits until a volume's used space stays at or below usedBytes, which is what its
// images take without their deleted snapshots.
func (n *Node) AwaitMerged(ctx context.Context, volume string, usedBytes uint64) error {
	lastAbove := time.Now()
	return n.Await(ctx, "the space of deleted snapshots", func(ctx context.Context) (bool, error) {
		st, err := n.Volume(ctx, volume)
		if err != nil || st.UsedBytes > usedBytes {
			lastAbove = time.Now()
			return false, errors.Join(err, fmt.Errorf("%d bytes are used instead of %d", st.UsedBytes, usedBytes))
		}
		return time.Since(lastAbove) >= mergedFor, nil
	})
}
