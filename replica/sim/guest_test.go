package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
	"trinas/test/seeds"
)

// guest is a virtual machine whose disk is an image without NFS, as QEMU has it over NBD: many requests at a time; when the connection breaks,
// all that was not answered is sent again over the next one, in any order, with nothing to tell it by.
type guest struct {
	d    *guestDisk
	node uint64 // where it runs
	over atomic.Bool
	dead chan struct{} // closed when it is killed

	mu   sync.Mutex // of rng
	rng  *rand.Rand
	turn chan struct{} // one is in it while somebody connects: time stands still for who waits for a mutex
	conn atomic.Pointer[diskConn]
}

// guestDisk is the image, and what it has to hold.
type guestDisk struct {
	c     *Cluster
	t     *testing.T
	vol   volume.ID
	file  volume.Attr
	last  atomic.Uint64
	held  [guestBlocks]uint64
	maybe [guestBlocks]uint64 // or this, since a guest was killed before the change was answered; 0: no
	moves atomic.Int64        // changes that were answered
	again atomic.Int64        // requests that were sent over another connection
	ended atomic.Int64        // changes that were refused since their connection had ended
}

const guestBlocks = 10

// diskConn is a connection as the agent's side of it has it.
type diskConn struct {
	d      *guestDisk
	node   *replica.Node
	sender volume.Sender
	gone   chan struct{} // closed when the guest has hung up, or the agent
	once   sync.Once
}

func (k *diskConn) hangUp() { k.once.Do(func() { close(k.gone) }) }

func (g *guest) intN(n int) int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.rng.IntN(n)
}

// connect returns the guest's connection, a new one if the last has broken; nil when the guest was killed.
func (g *guest) connect() *diskConn {
	for {
		select {
		case <-g.dead:
			return nil
		default:
		}
		if k := g.tryConnect(); k != nil {
			return k
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func (g *guest) tryConnect() *diskConn {
	g.turn <- struct{}{}
	defer func() { <-g.turn }()
	if k := g.conn.Load(); k != nil {
		select {
		case <-k.gone:
		default:
			return k
		}
	}
	n := g.d.c.Node(g.node)
	if n == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	a, err := n.Attach(ctx, g.d.vol, g.d.file.File, g.d.file.Gen, nil)
	if err != nil {
		if !errors.Is(err, replica.ErrClosed) && !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, replica.ErrNotActive) {
			g.d.t.Errorf("attach: %v", err)
		}
		return nil
	}
	k := &diskConn{d: g.d, node: n, sender: volume.Sender{Attachment: a}, gone: make(chan struct{})}
	g.conn.Store(k)
	return k
}

// do has op done, over as many connections as it takes. Not ok: the guest was killed first.
func (g *guest) do(op volume.Op) (res volume.Result, ok bool) {
	for {
		k := g.connect()
		if k == nil {
			return res, false
		}
		if res, ok = k.do(op, time.Duration(g.intN(3000))*time.Millisecond); ok {
			return res, true
		}
		g.d.again.Add(1)
		time.Sleep(time.Duration(g.intN(5)) * time.Millisecond)
	}
}

// do brings op to the volume. When the guest hangs up, the agent continues with it for a while: it may have it in a buffer still.
func (k *diskConn) do(op volume.Op, linger time.Duration) (res volume.Result, ok bool) {
	if op.Kind.Mutates() {
		k.sender.Begin(&op)
		defer func() {
			if ok {
				k.sender.End(&op)
			}
		}()
	}
	ctx, cancel := context.WithCancel(context.Background())
	type outcome struct {
		res volume.Result
		err error
	}
	answer := make(chan outcome, 1)
	go func() {
		defer cancel()
		var out outcome
		out.err = k.node.Do(ctx, k.d.vol, &op, &out.res)
		if out.res.Err == volume.EDETACHED {
			k.d.ended.Add(1)
		}
		answer <- out
	}()
	select {
	case out := <-answer:
		if out.err != nil || out.res.Err == volume.EDETACHED {
			k.hangUp() // the agent gives no answer
			return res, false
		}
		return out.res, true
	case <-k.gone:
		time.AfterFunc(linger, cancel)
		return res, false
	}
}

// use writes and reads one block, one after the other, as a file system does. What it reads must be what it wrote last.
func (g *guest) use(block int) {
	d, off := g.d, uint64(block)*blockBytes
	for !g.over.Load() {
		op, value := readOp(d.file, off, blockBytes), uint64(0)
		switch g.intN(5) {
		case 0, 1:
			value = d.last.Add(1)
			op = writeOp(d.file, off, encodeValue(value))
		case 2:
			op = volume.Op{Kind: volume.Deallocate, File: d.file.File, Gen: d.file.Gen, Offset: off, Count: blockBytes, Cred: root}
		}
		res, ok := g.do(op)
		switch {
		case !ok && op.Kind == volume.Write:
			d.maybe[block] = value
			return
		case !ok:
			if op.Kind == volume.Deallocate {
				d.maybe[block] = 1 << 63 // zeros
			}
			return
		case res.Err == volume.EFENCED && d.c.Node(g.node) != nil:
			d.t.Errorf("the guest on node %d was shut out", g.node)
			return
		case res.Err != volume.OK:
			d.t.Errorf("operation %d: errno %d", op.Kind, res.Err)
			return
		case op.Kind == volume.Read:
			d.check(block, res.Data, fmt.Sprintf("the guest on node %d", g.node))
		default:
			d.held[block] = value
			d.moves.Add(1)
		}
		time.Sleep(time.Duration(g.intN(25)) * time.Millisecond)
	}
}

// check compares a block with what was acknowledged last.
func (d *guestDisk) check(block int, data []byte, who string) {
	got, whole := decodeValue(data)
	if maybe := d.maybe[block]; maybe != 0 && got == maybe&^(1<<63) {
		d.held[block] = got
	}
	d.maybe[block] = 0
	if !whole || got != d.held[block] {
		d.t.Errorf("block %d: %s reads %d, want %d", block, who, got, d.held[block])
	}
}

// start starts the guest on a node where its disk is active.
func (d *guestDisk) start(node uint64, seed uint64) (g *guest, ended *sync.WaitGroup) {
	g = &guest{d: d, node: node, dead: make(chan struct{}), turn: make(chan struct{}, 1), rng: rand.New(rand.NewPCG(seed, node))}
	ended = &sync.WaitGroup{}
	for block := range guestBlocks {
		ended.Go(func() {
			if res, ok := g.do(readOp(d.file, uint64(block)*blockBytes, blockBytes)); ok {
				d.check(block, res.Data, "a new guest")
				g.use(block)
			}
		})
	}
	return g, ended
}

// image does something to the image on a node until it works.
func (d *guestDisk) image(node uint64, do func(*replica.Node, context.Context) error) {
	for {
		if n := d.c.Node(node); n != nil {
			ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
			err := do(n, ctx)
			if cancel(); err == nil {
				return
			}
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func (d *guestDisk) activate(node uint64) {
	d.image(node, func(n *replica.Node, ctx context.Context) error { return n.Activate(ctx, "v", "disk") })
}

func (d *guestDisk) deactivate(node uint64) {
	d.image(node, func(n *replica.Node, ctx context.Context) error { return n.Deactivate(ctx, "v", "disk") })
}

// hangUps breaks the guest's connection now and then.
func (g *guest) hangUps(stop <-chan struct{}) {
	for {
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(g.intN(700)) * time.Millisecond):
		}
		if k := g.conn.Load(); k != nil {
			k.hangUp()
		}
	}
}

// Goal: a disk without NFS holds what its guest was told, and no more: nothing that was sent twice, or by a guest that is gone, lands on top of
// something newer. Method: a guest that sends all again whenever its connection breaks, while agents end, hosts crash and lose each other; it moves to
// another node, or is killed and started again. Old requests stay in flight for up to 3 s.
func TestSim_Guests(t *testing.T) {
	t.Parallel()
	const enoughSeeds = 12 // for every kind of event to occur
	var moves, again, ended atomic.Int64
	runs := int64(seeds.Each(t, 1, enoughSeeds, func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			d := guestRun(t, seed)
			moves.Add(d.moves.Load())
			again.Add(d.again.Load())
			ended.Add(d.ended.Load())
		})
	}))
	t.Cleanup(func() {
		t.Logf("%d changes, %d requests sent again, %d changes of ended connections refused", moves.Load(), again.Load(), ended.Load())
		if runs >= enoughSeeds && (moves.Load() < 1000*runs || again.Load() < 10*runs || ended.Load() == 0) {
			t.Errorf("too little of it happened")
		}
	})
}

func guestRun(t *testing.T, seed uint64) *guestDisk {
	rng := rand.New(rand.NewPCG(seed, 17))
	c := New(t, seed, 3)
	vol := c.Volume("v")
	d := &guestDisk{c: c, t: t, vol: vol, file: c.create(vol, "disk")}
	if res, err := c.Do(1, vol, writeOp(d.file, guestBlocks*blockBytes, encodeValue(1)), time.Second); err != nil || res.Err != volume.OK {
		t.Fatal(err, res.Err)
	}
	stop, ended := make(chan struct{}), make(chan struct{})
	m := &images{c: c, t: t, rng: rng, vol: vol}
	go func() { m.trouble(rand.New(rand.NewPCG(seed, 18)), stop); close(ended) }()

	node := uint64(1)
	d.activate(node)
	for life := range uint64(5) {
		g, done := d.start(node, seed<<8+life)
		quiet := make(chan struct{})
		go g.hangUps(quiet)
		time.Sleep(time.Duration(1000+rng.IntN(3000)) * time.Millisecond)
		next := 1 + rng.Uint64N(3)
		switch {
		case next == node: // killed, and started again
			close(g.dead)
			done.Wait()
		case rng.IntN(2) == 0: // a live migration
			d.activate(next)
			g.over.Store(true)
			done.Wait()
			d.deactivate(node)
		default: // killed, and started on another node
			close(g.dead)
			done.Wait()
			d.deactivate(node)
			d.activate(next)
		}
		close(quiet)
		node = next
	}
	close(stop)
	<-ended
	c.waitUpToDate(vol)
	time.Sleep(4 * time.Second) // what was in flight has landed, or never will
	for block := range guestBlocks {
		res, err := c.Do(1+uint64(block%3), vol, readOp(d.file, uint64(block)*blockBytes, blockBytes), time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		d.check(block, res.Data, "in the end one")
	}
	c.equalDigests(vol)
	return d
}
