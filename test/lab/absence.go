package lab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"

	"trinas/replica"
)

// SmallLogConfig is the part of Options.Config for the smallest log that an agent accepts. Large
// writes go through it too, so a node that misses SmallLogOverflowBytes of writes needs a resync.
const SmallLogConfig = "[log]\nlimit = \"256MiB\"\nsegment = \"16MiB\"\nlarge_once = false\n"

// SmallLogOverflowBytes is more than the log of SmallLogConfig can hold.
const SmallLogOverflowBytes = 288 << 20

// Shutdown ends the agent with SIGTERM and waits for its exit.
func (n *Node) Shutdown(ctx context.Context) error {
	n.Kill(syscall.SIGTERM)
	return n.Wait(ctx)
}

// Crash ends the agent with SIGKILL and waits for its exit.
func (n *Node) Crash(ctx context.Context) error {
	n.Kill(syscall.SIGKILL)
	_ = n.Wait(ctx) // the exit status of a killed process is an error
	return ctx.Err()
}

// ErrResyncRestarts means that a replica has begun more resyncs than AwaitCatchUp allows.
var ErrResyncRestarts = errors.New("the resync keeps restarting")

// AwaitCatchUp waits until the primary reports the node's replica as UpToDate, with all entries
// that the primary had at the call, and the node has logged the end of its last resync, if any. It
// gives up with ErrResyncRestarts after more than maxResyncs resync-begin events.
func (n *Node) AwaitCatchUp(ctx context.Context, volume string, primary *Node, maxResyncs int) error {
	var target uint64
	resyncs := 0
	err := n.Await(ctx, "its replica to catch up", func(ctx context.Context) (bool, error) {
		log, err := os.ReadFile(n.LogFile())
		if resyncs = bytes.Count(log, eventField("resync-begin")); err != nil || resyncs > maxResyncs {
			return err == nil, err
		}
		if bytes.LastIndex(log, eventField("resync-begin")) > bytes.LastIndex(log, eventField("resync-end")) {
			return false, errors.New("its resync has not ended")
		}
		st, err := primary.Volume(ctx, volume)
		var own replica.ReplicaStatus
		for _, r := range st.Replicas {
			if r.Node == n.Name {
				own = r
			}
			if r.Node == st.Primary && target == 0 {
				target = r.Applied
			}
		}
		return target > 0 && own.Synced >= target && own.State == replica.UpToDate,
			errors.Join(err, fmt.Errorf("it is %q with %d of %d entries", own.State, own.Synced, target))
	})
	if err == nil && resyncs > maxResyncs {
		return fmt.Errorf("node %s: %w: it has begun %d times", n.Name, ErrResyncRestarts, resyncs)
	}
	return err
}

// AwaitReceived waits until ReceivedBytes has reached totalBytes.
func (n *Node) AwaitReceived(ctx context.Context, totalBytes int64) error {
	return n.Await(ctx, "data from the network", func(context.Context) (bool, error) {
		received, err := n.ReceivedBytes()
		return received >= totalBytes, errors.Join(err, fmt.Errorf("%d of %d bytes", received, totalBytes))
	})
}
