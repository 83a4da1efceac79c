package sim

import (
	"context"
	"errors"
	"sync"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
)

// stuckAfter is the default of log.stuck_after.
const stuckAfter = 5 * time.Second

// FailDisk makes every operation of a node's data disk fail or hang, and then does what an agent does:
// it abandons the node, and runs it diskless. Later starts are diskless too, until RepairDisk or
// ReplaceDisk.
func (c *Cluster) FailDisk(id uint64, hang bool) {
	m, old := c.nodes[id-1], c.Node(id)
	dead := make(chan struct{})
	fail := sync.OnceFunc(func() { close(dead) })
	if !hang {
		fail()
	}
	m.trouble.set(func(t *trouble) { t.dead = dead })
	var handingOver sync.WaitGroup
	select {
	case <-old.Done():
	case <-time.After(stuckAfter):
		// The Raft loop may be reading the log, and then the hand-over hangs too. An agent waits only briefly.
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		handingOver.Go(func() {
			defer cancel()
			_ = old.HandOver(ctx) // the others elect a primary otherwise
		})
		<-ctx.Done()
	}
	c.setNode(id, nil)
	// Abandon waits for the handlers of messages, and one may be reading the log. An agent waits only briefly.
	hanging := time.AfterFunc(time.Second, fail)
	old.Abandon()
	hanging.Stop()
	fail() // the requests that hang end, as they do for a client whose connection is closed
	handingOver.Wait()
	old.Close()
	m.disk.Crash()
	m.trouble.set(func(t *trouble) { t.dead = nil })
	m.diskless = true
	c.Start(id)
}

func (m *machine) open() (*replica.Node, error) {
	if m.diskless {
		return replica.OpenDiskless(m.opt, errors.New("input/output error"))
	}
	return replica.Open(m.opt)
}

// RepairDisk restarts a diskless node with its old disk.
func (c *Cluster) RepairDisk(id uint64) {
	c.nodes[id-1].diskless = false
	c.Restart(id)
}

// ReplaceDisk restarts a diskless node with an empty disk, and returns the old one. After an error the
// node stays diskless.
func (c *Cluster) ReplaceDisk(id uint64) (old *disk.Mem, err error) {
	m := c.nodes[id-1]
	c.copies++
	empty := disk.NewMem(c.seed<<8 + 128 + c.copies)
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	if err := c.Node(id).PrepareNewDisk(ctx, empty.FS()); err != nil {
		return nil, err
	}
	empty.Crash() // the preparation has to be durable
	empty.OnOp(m.trouble.hook)
	old, m.disk, m.diskless = m.disk, empty, false
	c.Restart(id)
	return old, nil
}
