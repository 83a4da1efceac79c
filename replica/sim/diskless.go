package sim

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
)

// This file changes between a node and a diskless one, as an agent does. The node decides when.

// stuckAfter is the default of log.stuck_after.
const stuckAfter = 5 * time.Second

// FailDisk makes every operation of a node's data disk fail or hang. It returns when the node has given the disk
// up, and runs diskless. Later starts are diskless too, until awaitDisk, RepairDisk or ReplaceDisk.
func (c *Cluster) FailDisk(id uint64, hang bool) {
	c.t.Helper()
	m, dead := c.nodes[id-1], make(chan struct{})
	fail := sync.OnceFunc(func() { close(dead) })
	if !hang {
		fail()
	}
	m.trouble.set(func(t *trouble) { t.dead = dead })
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	cause := c.watchDisk(ctx, id)
	if cause == nil {
		c.t.Errorf("node %d has not given up its dead disk", id)
	}
	closed := c.abandon(id)
	fail() // the requests that hang end, as they do for a client whose connection is closed
	<-closed
	m.disk.Crash()
	m.trouble.set(func(t *trouble) { t.dead = nil })
	c.runDiskless(id, cause)
}

// watchDisk returns why a node gives up its data disk, or nil if ctx ends first.
func (c *Cluster) watchDisk(ctx context.Context, id uint64) error {
	n := c.Node(id)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watched := make(chan error, 1)
	go func() { watched <- n.WatchDataDisk(ctx) }()
	select {
	case err := <-watched:
		return err
	case <-n.Done():
		return n.Err()
	}
}

// abandon leaves a node whose disk may hang. Like an agent, it waits only briefly for each step. The node is
// closed in the background.
func (c *Cluster) abandon(id uint64) (closed <-chan struct{}) {
	old := c.Node(id)
	var steps sync.WaitGroup
	briefly := func(step func(context.Context)) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		steps.Go(func() {
			defer cancel()
			step(ctx)
		})
		<-ctx.Done()
	}
	if old.Err() == nil {
		briefly(func(ctx context.Context) { _ = old.HandOver(ctx) }) // the others elect a primary otherwise
	}
	c.setNode(id, nil)
	briefly(func(context.Context) { old.Abandon() })
	done := make(chan struct{})
	go func() {
		defer close(done)
		steps.Wait()
		old.Close()
	}()
	c.nodes[id-1].closed = done
	return done
}

// runDiskless continues without the data disk, in the same process.
func (c *Cluster) runDiskless(id uint64, cause error) {
	c.nodes[id-1].diskless = cmp.Or(cause, errors.New("its disk has failed"))
	if err := c.openInProcess(id); err != nil {
		c.t.Errorf("start node %d without its disk: %v", id, err)
	}
}

func (m *machine) open() (*replica.Node, error) {
	if m.diskless != nil {
		return replica.OpenDiskless(m.opt, m.diskless)
	}
	return replica.Open(m.opt)
}

// awaitDisk returns when a diskless node has taken its data disk back, or false if ctx ends first.
func (c *Cluster) awaitDisk(ctx context.Context, id uint64) (isBack bool) {
	m, n := c.nodes[id-1], c.Node(id)
	n.AwaitDataDisk(ctx, func() (replica.Membership, error) {
		select {
		case <-m.closed: // an agent's lock on the data directory lasts as long
		default:
			return replica.Membership{}, errors.New("the abandoned node is still open")
		}
		if err := replica.ProbeDataDir(m.opt.Disk); err != nil {
			return replica.Membership{}, err
		}
		return replica.Inspect(m.opt.Disk)
	}, func() error {
		isBack = true
		return nil
	})
	if !isBack {
		return false
	}
	c.setNode(id, nil)
	n.Close()
	m.diskless = nil
	if err := c.openInProcess(id); err != nil {
		c.t.Errorf("start node %d with its disk: %v", id, err)
	}
	return true
}

// lookAfterDisk lets a node give up its data disk and take it back, until stop is called. Nothing else may stop or
// start the node meanwhile. stop returns once the node has its disk, and says how often it has given that up.
func (c *Cluster) lookAfterDisk(id uint64) (stop func() (failures int)) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	failures := 0
	running.Go(func() {
		for cause := c.watchDisk(ctx, id); cause != nil; cause = c.watchDisk(ctx, id) {
			failures++
			c.abandon(id)
			c.runDiskless(id, cause)
			waiting, giveUp := context.WithTimeout(context.Background(), 2*time.Hour)
			isBack := c.awaitDisk(waiting, id)
			if giveUp(); !isBack {
				c.t.Errorf("node %d has not taken its disk back", id)
				return
			}
		}
	})
	return func() int {
		cancel()
		running.Wait()
		return failures
	}
}

// RepairDisk restarts a diskless node with its old disk.
func (c *Cluster) RepairDisk(id uint64) {
	c.nodes[id-1].diskless = nil
	c.Restart(id)
}

// ReplaceDisk restarts a diskless node with an empty disk, and returns the old one. After an error the
// node stays diskless.
func (c *Cluster) ReplaceDisk(id uint64) (old *disk.Mem, err error) {
	m := c.nodes[id-1]
	c.copies++
	empty := disk.NewMem(c.seed<<8 + 128 + c.copies)
	empty.SetZFSReplay(m.onZFS)
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	if err := c.Node(id).PrepareNewDisk(ctx, empty.FS()); err != nil {
		return nil, err
	}
	empty.Crash() // the preparation has to be durable
	empty.OnOp(m.trouble.hook)
	old, m.disk, m.diskless = m.disk, empty, nil
	c.Restart(id)
	return old, nil
}

// mountCopy copies a running node's data directory, and mounts that over it, or only over its log.
func (c *Cluster) mountCopy(id uint64, onlyLog bool) (unmount func()) {
	m := c.nodes[id-1]
	cover := c.copyDisk(m.disk).FS()
	if onlyLog {
		cover = withLogDisk{m.disk.FS(), cover.Sub(replica.LogDir)}
	}
	m.cover.Store(&cover)
	return func() { m.cover.Store(nil) }
}
