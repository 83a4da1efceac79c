// Package pool keeps the storage pools of a node: the directories in which its replicas lie.
//
// The data directory is the default pool. It also has the log and the identity, so its failure is the
// node's. A named pool is on another disk, and fails alone: a guard turns its absence or a hang into
// errors (guard.go), and the pool is attached again once its disk answers.
//
// The package must never write into a directory that lacks the pool's own subdirectory, because that
// is the mount point of a missing disk. Floor 3.
package pool

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/internal/diskerrors"
	"trinas/replica/internal/diskhealth"
)

// Default is the name of the pool in the data directory.
const Default = cluster.DefaultPool

// Of returns the name of the pool in which a volume's replicas belong.
func Of(v *cluster.Volume) string { return cmp.Or(v.Settings[cluster.PoolSetting], Default) }

// Pool is one pool of this node.
type Pool struct {
	Name string
	// Buffer and SpareBuffers are the memory for indirect writes, which the pool's replicas share.
	Buffer, SpareBuffers group.Buffer
	ReadErrors           *diskerrors.Counter
	Health               *diskhealth.Monitor
	// ResyncPace is shared by the resyncs into the pool, and the moves out of it.
	ResyncPace group.RateLimiter
	// GuestBytes is the data that clients have written to the pool's replicas since the node started.
	GuestBytes atomic.Uint64
	// NeedsSweep and NeedsPurge are set whenever the pool is attached. Package local then looks for the
	// remains of former replicas, and deletes them.
	NeedsSweep, NeedsPurge atomic.Bool
	// LostAt is when package local gives up the unavailable old directory of a moved pool, by the node's clock.
	// Only the goroutine that moves replicas uses it.
	LostAt time.Duration

	dir    atomic.Pointer[Dir]
	ctx    context.Context // ends when the pool is removed, or the node closes
	remove context.CancelFunc
}

// Dir is a pool's directory, from the time when it was attached until it fails.
type Dir struct {
	disk.FS
	path   string              // as the admin has given it
	guard  *guard              // nil for the default pool
	health *diskhealth.Monitor // its pool's
	former *Dir                // the same failed directory under another pool's name, whose calls may still hang
}

// ListUnlessStalled is List for a caller that also serves other pools. It returns an *Unavailable as soon as the
// disk is stalled.
func (d *Dir) ListUnlessStalled(name string) ([]string, error) {
	if d.guard == nil {
		return d.List(name)
	}
	type result struct {
		names []string
		err   error
	}
	stall, results := d.health.Stall(), make(chan result, 1)
	select {
	case <-stall:
	default:
		go func() {
			names, err := d.List(name)
			results <- result{names, err}
		}()
	}
	select {
	case r := <-results:
		return r.names, r.err
	case <-stall:
		return nil, &Unavailable{Pool: d.guard.pool, Cause: "its disk does not answer"}
	}
}

// OnFailure calls f in a new goroutine once the directory has failed, unless stop was called before.
func (d *Dir) OnFailure(f func(error)) (stop func() bool) {
	if d.guard == nil {
		return func() bool { return true }
	}
	return context.AfterFunc(d.guard.ctx, func() { f(d.guard.failure()) })
}

// IsDefault reports whether this is the pool in the data directory.
func (p *Pool) IsDefault() bool { return p.Name == Default }

// Path returns the directory that the admin has named.
func (p *Pool) Path() string { return p.dir.Load().path }

// Dir returns the pool's directory. The error is an *Unavailable. It never blocks.
func (p *Pool) Dir() (*Dir, error) {
	d := p.dir.Load()
	if d.guard != nil && d.guard.failure() != nil {
		return nil, d.guard.failure()
	}
	return d, nil
}

// IsBusy reports whether a call to a named pool's disk is in flight.
func (p *Pool) IsBusy() bool { return p.dir.Load().isBusy() }

func (d *Dir) isBusy() bool {
	return d.guard != nil && d.guard.inFlight.Load() > 0 || d.former != nil && d.former.isBusy()
}

// attach gives the pool another directory, unless it no longer has old.
func (p *Pool) attach(old, d *Dir) {
	if d.health = p.Health; !p.dir.CompareAndSwap(old, d) {
		return
	}
	p.NeedsSweep.Store(true)
	p.NeedsPurge.Store(true)
}

// Unavailable is the error of a pool that cannot be used. It does not wrap its cause, which would be
// mistaken for a missing file, a bad sector or a full disk.
type Unavailable struct {
	Pool  string
	Cause string
}

func (e *Unavailable) Error() string {
	return fmt.Sprintf("pool %s is unavailable: %s", e.Pool, e.Cause)
}

// IsUnavailable reports whether err is an *Unavailable, or wraps one.
func IsUnavailable(err error) bool { return errors.As(err, new(*Unavailable)) }
