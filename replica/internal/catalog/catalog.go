// Package catalog looks up nodes and volumes in the cluster state, and proposes changes to it.
//
// A node learns of a committed command with the next heartbeat, or later if it was disconnected.
// Admins type commands on any node, and scripts do not pause between them. So a command that changes
// the cluster state must never be validated against a local copy that may be stale: it uses Current.
//
// Floor 3.
package catalog

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/group"
	"trinas/replica/volume"
)

// ErrNoVolume means that the cluster has no such volume.
var ErrNoVolume = errors.New("no such volume")

// Timeout bounds how long background work waits for a cluster command, or for a short call.
const Timeout = 2 * time.Second

// Log is the cluster group's replicated log.
type Log interface {
	// CatchUp returns once the local state includes everything that was committed before the call.
	CatchUp(ctx context.Context) error
	// Commit proposes an entry, and returns its index and result once the local state includes it.
	Commit(ctx context.Context, entry []byte) (index uint64, errno volume.Errno, err error)
}

// Catalog is this node's copy of the cluster state, with the means to update and change it.
type Catalog struct {
	*cluster.Machine
	// Joined has the members as of this node's join. NodeName uses them until the state has arrived.
	Joined []cluster.Member

	log     Log
	closing <-chan struct{}

	caughtUp   atomic.Bool   // at least once since the start
	catchingUp chan struct{} // semaphore of CatchUpOnce

	proposals proposals
}

// New returns the catalog of a state machine that log feeds. closing is closed when the node closes.
func New(m *cluster.Machine, log Log, closing <-chan struct{}) *Catalog {
	return &Catalog{Machine: m, log: log, closing: closing, catchingUp: make(chan struct{}, 1)}
}

// CatchUp returns once this node's cluster state includes everything that was committed before the
// call.
func (c *Catalog) CatchUp(ctx context.Context) error { return c.log.CatchUp(ctx) }

// Current returns the cluster state, including everything that was committed before the call.
// It needs a majority.
func (c *Catalog) Current(ctx context.Context) (cluster.State, error) {
	if err := c.CatchUp(ctx); err != nil {
		return cluster.State{}, err
	}
	return c.State(), nil
}

// CurrentVolume returns the result of Current and the named volume in that state.
func (c *Catalog) CurrentVolume(ctx context.Context, name string) (cluster.State, *cluster.Volume, error) {
	s, err := c.Current(ctx)
	if err != nil {
		return s, nil, fmt.Errorf("volume %q: %w", name, err)
	}
	if v := s.Volume(name); v != nil {
		return s, v, nil
	}
	return s, nil, NoVolume(name)
}

// CurrentNode returns the result of Current and the named member in that state.
func (c *Catalog) CurrentNode(ctx context.Context, name string) (cluster.State, *cluster.Member, error) {
	s, err := c.Current(ctx)
	if err != nil {
		return s, nil, fmt.Errorf("node %q: %w", name, err)
	}
	if m := s.NodeNamed(name); m != nil {
		return s, m, nil
	}
	return s, nil, fmt.Errorf("no node is named %q (see trinas node list)", name)
}

// FindVolume looks a volume up in the local cluster state. It reports a missing volume only after
// catching up with the cluster, because a node that has just started may not know the volume yet.
func (c *Catalog) FindVolume(ctx context.Context, name string) (*cluster.Volume, error) {
	for asked := false; ; asked = true {
		state := c.State()
		if v := state.Volume(name); v != nil {
			return v, nil
		}
		if asked {
			return nil, NoVolume(name)
		}
		if err := c.CatchUp(ctx); err != nil {
			return nil, fmt.Errorf("volume %q is not known to this node, which has heard from no majority of the nodes since it started: %w", name, err)
		}
	}
}

// NoVolume returns ErrNoVolume with the name and the next step.
func NoVolume(name string) error {
	return fmt.Errorf("volume %q: %w (see trinas volume list)", name, ErrNoVolume)
}

// CatchUpOnce waits until this node has caught up with the cluster once since it started. One
// caller runs CatchUp, and concurrent callers wait for it. From then on it takes no lock.
func (c *Catalog) CatchUpOnce(ctx context.Context) error {
	if c.caughtUp.Load() {
		return nil
	}
	select {
	case c.catchingUp <- struct{}{}:
		defer func() { <-c.catchingUp }()
	case <-c.closing:
		return group.ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
	if c.caughtUp.Load() {
		return nil
	}
	if err := c.CatchUp(ctx); err != nil {
		return err
	}
	c.caughtUp.Store(true)
	return nil
}

// Save makes this node's copy of the cluster state durable.
func (c *Catalog) Save() error {
	_, err := c.Checkpoint(context.Background())
	return err
}

// CheckName validates a volume or node name. It accepts only names that are safe in a path, a URL
// and PVE's configuration.
func CheckName(what, name string) error {
	ok := len(name) > 0 && len(name) <= 63
	for i, r := range name {
		letter := r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9'
		ok = ok && (letter || i > 0 && (r == '-' || r == '_' || r == '.'))
	}
	if !ok {
		return fmt.Errorf("%s name %q: use 1 to 63 letters, digits, '-', '_' and '.', beginning with a letter or digit", what, name)
	}
	return nil
}
