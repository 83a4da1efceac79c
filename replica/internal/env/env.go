// Package env holds what all parts of a node share: its name, data directory, logger and clocks, and
// the lifetime of its goroutines.
//
// It must never know about any part. Floor 3.
package env

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"log/slog"
	"sync"
	"time"

	"trinas/replica/disk"
	"trinas/replica/group"
)

// Env is the environment of one node. Its exported fields do not change after New.
type Env struct {
	Self        uint64 // this node's ID
	Name        string // this node's name
	ClusterName string
	Witness     bool // this node votes, but stores no data
	Diskless    bool // this data node runs without its data directory; Disk is in memory

	Disk      disk.FS // the data directory
	Log       *slog.Logger
	Clock     func() time.Duration // monotonic, including time spent suspended
	WallClock func() time.Time

	closing context.Context
	cancel  context.CancelFunc
	running *sync.WaitGroup
	halted  context.Context
	halt    context.CancelCauseFunc
}

// ErrWitness means that the operation needs a data node, and this node is a witness.
var ErrWitness = errors.New("this node is a witness, which only votes: do that on a node with data")

// ErrDiskless means that the operation needs the data directory, and this node runs without it.
var ErrDiskless = errors.New("this node runs without its data disk: do that on another node")

// MaintainEvery is how often a node checks its log, its free space and the cluster membership.
const MaintainEvery = 250 * time.Millisecond

// New returns a running environment with the exported fields of e.
func New(e Env) *Env {
	e.closing, e.cancel = context.WithCancel(context.Background())
	e.halted, e.halt = context.WithCancelCause(context.Background())
	e.running = &sync.WaitGroup{}
	return &e
}

// RequireData returns ErrWitness or ErrDiskless unless this node has a log and can have replicas.
func (e *Env) RequireData() error {
	switch {
	case e.Witness:
		return ErrWitness
	case e.Diskless:
		return ErrDiskless
	}
	return nil
}

// Context returns a context that is cancelled when the node begins to close.
func (e *Env) Context() context.Context { return e.closing }

// Closing returns a channel that is closed when the node begins to close.
func (e *Env) Closing() <-chan struct{} { return e.closing.Done() }

// Go runs f in a goroutine that Wait waits for. f must return soon after Cancel.
func (e *Env) Go(f func()) { e.running.Go(f) }

// Every starts a goroutine that calls f once per interval, until the node closes.
func (e *Env) Every(interval time.Duration, f func(context.Context)) {
	e.Go(func() { Repeat(e.closing, interval, f) })
}

// Repeat calls f once per interval, until ctx ends.
func Repeat(ctx context.Context, interval time.Duration, f func(context.Context)) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			f(ctx)
		case <-ctx.Done():
			return
		}
	}
}

// Pause waits before a retry, for a time that grows with try. It fails if ctx ends or the node
// closes.
func (e *Env) Pause(ctx context.Context, try int) error {
	return group.Backoff(ctx, e.Closing(), nil, try)
}

// Cancel tells all goroutines that the node closes. It may be called twice.
func (e *Env) Cancel() { e.cancel() }

// Wait returns once the goroutines of Go and Every have ended.
func (e *Env) Wait() { e.running.Wait() }

// Halt declares that the node cannot continue, and that the process must exit. Only the first cause
// is kept.
func (e *Env) Halt(cause error) { e.halt(cause) }

// Halted returns a channel that Halt closes.
func (e *Env) Halted() <-chan struct{} { return e.halted.Done() }

// Err returns the cause that was given to Halt, or nil.
func (e *Env) Err() error { return context.Cause(e.halted) }

// Signal wakes the receiver of a channel with capacity 1. It never blocks.
func Signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// RandomID returns a random number that is not 0.
func RandomID() uint64 {
	var b [8]byte
	rand.Read(b[:])
	return max(1, binary.LittleEndian.Uint64(b[:]))
}
