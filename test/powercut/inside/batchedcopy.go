package inside

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"trinas/test/internal/wait"
	"trinas/test/lab"
)

// On a disk with a slow flush, the scattered writes of a batch share one sync (replica/group/internal/staging).
// Each step of the batchGuest fills a stripe: a write of 1 MiB, and then pairs of a small and a large one.
const (
	// A replica shares no sync while the image's dirty data would take 375 ms, and each small write can count as a flush.
	stripePairs, pairBytes = 6, blockBytes + mib/2
	stripeBytes            = mib + stripePairs*pairBytes
	stripes                = 6
	// An agent takes the quickest of its last eight small writes to the log for the time of a flush.
	flushSamples = 12
	// retryPause lets a checkpoint write a stripe that went through the log, and a secondary that was left out return.
	retryPause = 3 * time.Second
)

// SlowFlushLine on the console asks for disks with a slow flush, until the next cut.
const SlowFlushLine = "slow down the flushes"

func (g *guest) writeStripe(ctx context.Context, off int, data []byte) error {
	bounds := []int{0, mib}
	for at := mib; at < stripeBytes; at += pairBytes {
		bounds = append(bounds, at+blockBytes, at+pairBytes)
	}
	return g.writeParts(ctx, off, data, bounds)
}

// writeParts writes data in parts between the bounds, all at once.
func (g *guest) writeParts(ctx context.Context, off int, data []byte, bounds []int) error {
	var writes sync.WaitGroup
	errs := make([]error, len(bounds)-1)
	for i := range errs {
		writes.Go(func() {
			file := g.node.File(volumeName, g.model.kind.image(), false)
			defer file.Close()
			errs[i] = file.Write(ctx, data[bounds[i]:bounds[i+1]], int64(off+bounds[i]))
		})
	}
	writes.Wait()
	return errors.Join(errs...)
}

// startBatchedCopy returns when a stripe has been acknowledged, and each node has had runs that shared a sync.
// The next stripe is in flight then. The other guests rest, because their snapshots would prevent indirect writes.
func (w *workload) startBatchedCopy(ctx context.Context) (err error) {
	w.turn.Lock() // until the cut
	w.awaitNoMerges(ctx)
	g := w.guests[batchGuest]
	if err := w.slowDownFlushes(ctx, g.node); err != nil {
		return err
	}
	for range stripes - 1 {
		if err := w.awaitReplicas(ctx); err != nil { // one that lags gets the stripe through its log
			return err
		}
		w.takeStep(ctx, g)
		if err = w.expectSharedSyncs(); err == nil {
			go w.takeStep(ctx, g)
			break
		}
		if err := wait.Sleep(ctx, retryPause); err != nil {
			return err
		}
	}
	return err
}

// slowDownFlushes returns when each agent has measured the slow flush. It waits for all replicas after each write,
// because one that lags would log several together, and get too few samples.
func (w *workload) slowDownFlushes(ctx context.Context, through *lab.Node) error {
	fmt.Println(SlowFlushLine)
	file := through.File(volumeName, "flush-samples", true)
	defer file.Close()
	for i := range flushSamples {
		if err := file.Write(ctx, []byte{byte(i + 1)}, 0); err != nil {
			return err
		}
		if err := w.awaitReplicas(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (w *workload) expectSharedSyncs() error {
	for _, n := range w.lab.Nodes {
		if log, err := os.ReadFile(n.LogFile()); err != nil {
			return err
		} else if !bytes.Contains(log, []byte("synced_runs=")) {
			return fmt.Errorf("no runs have shared a sync on %s: adapt writeStripe to the agent's rules", n.Name)
		}
	}
	return nil
}
