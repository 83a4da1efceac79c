// Package bench measures an image's IOPS, throughput and latency over NBD, as a guest would see
// them.
//
// It must never report a read of data that it has not written, because a hole costs no disk access.
//
// Floor 2.
package bench

import (
	"bufio"
	"context"
	cryptorand "crypto/rand"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"syscall"
	"time"
)

const (
	smallBytes = 4 << 10
	// LargeBytes is the size of a sequential request. An image's size must be a multiple of it.
	LargeBytes = 1 << 20
	// poolBytes is the amount of random data. Each write starts at a random byte of it, so a file
	// system can neither compress nor deduplicate the blocks.
	poolBytes = 16 << 20
)

// Pattern is one kind of load.
type Pattern struct {
	Write      bool `json:"write"`
	Random     bool `json:"random"`
	BlockBytes int  `json:"block_bytes"`
	Depth      int  `json:"depth"` // requests in flight
}

// Name describes the access, such as "random write".
func (p Pattern) Name() string {
	order, verb := "sequential", "read"
	if p.Random {
		order = "random"
	}
	if p.Write {
		verb = "write"
	}
	return order + " " + verb
}

// patterns lists the loads in the order in which they run. The first one fills the image.
func patterns() []Pattern {
	return []Pattern{
		{Write: true, BlockBytes: LargeBytes, Depth: 4},
		{Write: true, Random: true, BlockBytes: smallBytes, Depth: 1},
		{Write: true, Random: true, BlockBytes: smallBytes, Depth: 16},
		{BlockBytes: LargeBytes, Depth: 4},
		{Random: true, BlockBytes: smallBytes, Depth: 1},
		{Random: true, BlockBytes: smallBytes, Depth: 16},
	}
}

// Result is the measurement of one pattern.
type Result struct {
	Pattern
	Requests       int           `json:"requests"`
	Took           time.Duration `json:"took_ns"`
	IOPS           float64       `json:"iops"`
	BytesPerSecond float64       `json:"bytes_per_second"`
	P50            time.Duration `json:"p50_ns"`
	P99            time.Duration `json:"p99_ns"`
}

// Options configures a run.
type Options struct {
	Socket, Export string        // of an empty, writable image
	SizeBytes      uint64        // of that image
	Duration       time.Duration // of all patterns together
	FillAll        bool          // the first pattern fills the image, however long that takes
	Starting       func(Pattern) // is called before each pattern
}

// Run measures all patterns. filledBytes is the part of the image that they used.
func Run(ctx context.Context, o Options) (results []Result, filledBytes uint64, err error) {
	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", o.Socket)
	if err != nil {
		return nil, 0, explain(ctx, err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	r := runner{client: &client{conn: conn, in: bufio.NewReaderSize(conn, 64<<10)}, pool: make([]byte, poolBytes), span: o.SizeBytes}
	cryptorand.Read(r.pool) // it never fails
	if err := r.handshake(o.Export); err != nil {
		return nil, 0, explain(ctx, err)
	}
	share := o.Duration / time.Duration(len(patterns()))
	for i, p := range patterns() {
		o.Starting(p)
		result, err := r.measure(p, func(sent int, elapsed time.Duration) bool {
			if i == 0 {
				return uint64(sent)*LargeBytes < o.SizeBytes && (o.FillAll || elapsed < share)
			}
			return elapsed < share
		})
		if err != nil {
			return nil, 0, fmt.Errorf("%s: %w", p.Name(), explain(ctx, err))
		}
		if i == 0 {
			r.span = uint64(result.Requests) * LargeBytes
		}
		results = append(results, result)
	}
	_ = r.send(cmdDisc, 0, 0, 0, nil) // the results stand without it
	return results, r.span, nil
}

// explain adds the next step to an error of the connection.
func explain(ctx context.Context, err error) error {
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, syscall.ENOSPC):
		return errors.New("the volume is full: free some space, or choose a smaller --size")
	case errors.Is(err, os.ErrDeadlineExceeded):
		return fmt.Errorf("a request got no reply for %v: see trinas health", replyWait)
	}
	return fmt.Errorf("the NBD connection to the agent has failed (%w): see trinas health, and try again", err)
}

type runner struct {
	*client
	pool []byte
	span uint64 // requests stay below this offset
}

// measure keeps p.Depth requests in flight while more returns true. It sends at least one. Either
// the requests or the replies are small, so one goroutine can do both without a deadlock.
func (r *runner) measure(p Pattern, more func(sent int, elapsed time.Duration) bool) (Result, error) {
	var latencies []time.Duration
	var incoming []byte
	if !p.Write {
		incoming = make([]byte, p.BlockBytes)
	}
	began := time.Now()
	for sent := 0; ; {
		for sent-len(latencies) < p.Depth && (sent == 0 || more(sent, time.Since(began))) {
			// The cookie, which the reply repeats, is the time at which the request was sent.
			if err := r.request(p, uint64(sent), uint64(time.Since(began))); err != nil {
				return Result{}, err
			}
			sent++
		}
		if sent == len(latencies) {
			return summarize(p, latencies, time.Since(began)), nil
		}
		cookie, err := r.receive(incoming)
		if err != nil {
			return Result{}, err
		}
		latencies = append(latencies, time.Since(began)-time.Duration(cookie))
	}
}

// request sends the nth request of a pattern.
func (r *runner) request(p Pattern, nth, cookie uint64) error {
	blocks := r.span / uint64(p.BlockBytes)
	block := nth % blocks
	if p.Random {
		block = rand.Uint64N(blocks)
	}
	offset := block * uint64(p.BlockBytes)
	if !p.Write {
		return r.send(cmdRead, cookie, offset, p.BlockBytes, nil)
	}
	return r.send(cmdWrite, cookie, offset, p.BlockBytes, r.pool[rand.IntN(poolBytes-p.BlockBytes):][:p.BlockBytes])
}

// summarize computes percentiles by the nearest rank. It sorts latencies.
func summarize(p Pattern, latencies []time.Duration, took time.Duration) Result {
	slices.Sort(latencies)
	n := len(latencies)
	iops := float64(n) / took.Seconds()
	return Result{Pattern: p, Requests: n, Took: took, IOPS: iops, BytesPerSecond: iops * float64(p.BlockBytes),
		P50: latencies[(n*50+99)/100-1], P99: latencies[(n*99+99)/100-1]}
}
