package netcheck

import (
	"cmp"
	"context"
	"sync"
	"time"

	"trinas/agent/internal/timing"
	"trinas/replica"
)

// A sender that keeps a fixed number of bytes in flight, its window, cannot build a longer queue
// than that. So the window starts small, and doubles until the link needs a round trip and
// queueDelay to carry it. That saturates the link, and other packets wait twice as long at most.
const (
	queueDelay = 5 * time.Millisecond

	firstWindowBytes = 4 << 10
	lastWindowBytes  = 4 << 20
	leastStreams     = 8 // a window is divided, so that data flows while replies travel

	// A busy CPU or TCP's slow start delays some tries of a window. A slow link delays all of them.
	windowTries  = 30
	windowWithin = 500 * time.Millisecond

	// The result is the best of some runs with the final window.
	runs          = 3
	runTime       = 300 * time.Millisecond // and at least runRoundTrips
	runRoundTrips = 40
	runBytes      = 128 << 20
)

// quietTime precedes each measurement. The link monitor sends a large probe every 0.8 s by default,
// and moves the traffic to a fallback link after five slow ones in a row. Successive measurements
// often share a node's port, so without a pause they could cause that on a healthy link.
const quietTime = time.Second

// bandwidth returns the bytes per second that ping can send. idle is the round trip without load.
// All tries and runs together send less than 512 MiB.
func bandwidth(ctx context.Context, ping pingFunc, idle time.Duration) (best int64, err error) {
	if timing.Sleep(ctx, quietTime) != nil {
		return 0, ctx.Err()
	}
	window := firstWindowBytes
	for ; window < lastWindowBytes; window *= 2 {
		if fits, err := carries(ctx, ping, window, 2*idle+queueDelay); err != nil {
			return 0, err
		} else if !fits {
			break
		}
	}
	for range runs {
		began := time.Now()
		sent, err := load(ctx, ping, window, max(runTime, runRoundTrips*idle))
		if err != nil {
			return 0, err
		}
		best = max(best, int64(float64(sent)/time.Since(began).Seconds()))
	}
	return best, nil
}

// carries reports whether one window can be sent and answered within limit.
func carries(ctx context.Context, ping pingFunc, windowBytes int, limit time.Duration) (bool, error) {
	end := time.Now().Add(windowWithin)
	for try := 0; try < windowTries && time.Now().Before(end); try++ {
		began := time.Now()
		if _, err := load(ctx, ping, windowBytes, 0); err != nil || time.Since(began) <= limit {
			return err == nil, err
		}
	}
	return false, nil
}

// load sends one window, and keeps that much in flight until span has passed or runBytes are sent.
func load(ctx context.Context, ping pingFunc, windowBytes int, span time.Duration) (sentBytes int, failure error) {
	padding := make([]byte, min(windowBytes/leastStreams, replica.MaxPingBytes))
	var mu sync.Mutex
	var streams sync.WaitGroup
	end := time.Now().Add(span)
	for range windowBytes / len(padding) {
		streams.Go(func() {
			for more := true; more; {
				err := ping(ctx, padding)
				mu.Lock()
				sentBytes, failure = sentBytes+len(padding), cmp.Or(failure, err)
				more = failure == nil && time.Now().Before(end) && sentBytes+windowBytes <= runBytes
				mu.Unlock()
			}
		})
	}
	streams.Wait()
	return sentBytes, failure
}
