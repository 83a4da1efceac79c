package sim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/volume"
)

// Cluster is some nodes on one Network. Use it inside a synctest bubble.
type Cluster struct {
	t   testing.TB
	Net *Network

	seed   uint64
	start  time.Time
	adjust []func(*replica.Options)
	copies uint64 // of disks (copyDisk)
	digest diskDigest

	// changed, when set, is told of every node that has started, and, with nil, of every one that ends. It does not wait.
	changed func(id uint64, n *replica.Node)

	mu    sync.Mutex
	nodes []*machine // by node id - 1
}

// machine is a node's computer: its disk stays when the node stops.
type machine struct {
	disk       *disk.Mem
	systemDisk *disk.Mem               // has the state directory
	cover      atomic.Pointer[disk.FS] // what is mounted over disk, or nil
	diskless   error                   // why disk is not used, or nil
	closed     <-chan struct{}         // closed once the node that gave disk up has let go of it
	node       *replica.Node           // nil while it is down
	opt        replica.Options

	// The answers of Options.HostShutdown.
	shutdownBegun, othersFollow atomic.Bool

	onZFS   bool // its later disks get SetZFSReplay too
	trouble trouble
	mounts  mountPoints // of its named pools
}

// Node is a node that is up, nil while it is down.
func (c *Cluster) Node(id uint64) *replica.Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nodes[id-1].node
}

func (c *Cluster) setNode(id uint64, n *replica.Node) {
	c.mu.Lock()
	c.nodes[id-1].node = n
	c.mu.Unlock()
	if c.changed != nil {
		c.changed(id, n)
	}
}

// New starts a cluster of size nodes, with ids 1 to size. adjust may change every node's options.
func New(t testing.TB, seed uint64, size int, adjust ...func(*replica.Options)) *Cluster {
	t.Helper()
	c := &Cluster{t: t, Net: newNetwork(seed), seed: seed, start: time.Now(), adjust: adjust}
	for i := range size {
		name := fmt.Sprintf("node%d", i+1)
		if i > 0 {
			token, err := c.Node(1).NewToken(context.Background(), "")
			if err != nil {
				t.Fatalf("token for %s: %v", name, err)
			}
			c.Join(name, token)
			continue
		}
		m := c.machine()
		if _, err := replica.Init(m.opt, "sim", name); err != nil {
			t.Fatalf("make %s: %v", name, err)
		}
		c.Start(1)
	}
	t.Cleanup(func() {
		c.Close()
		t.Log(&c.digest)
	})
	time.Sleep(3 * time.Second) // until all are voters of the cluster group
	return c
}

// machine adds a computer with an empty disk; its node will have the next id.
func (c *Cluster) machine() *machine {
	m := &machine{disk: disk.NewMem(c.seed<<8 + uint64(len(c.nodes))), systemDisk: disk.NewMem(c.seed)}
	number := len(c.nodes)
	m.disk.OnOp(func(op, name string, off, n int64) error {
		c.digest.add(number, time.Since(c.start), op, name, off, n)
		return m.trouble.hook(op, name, off, n)
	})
	address := fmt.Sprintf("node%d:7370", len(c.nodes)+1)
	m.opt = replica.Options{
		Disk: m.disk.FS(), Advertise: address, SegmentBytes: 1 << 20, Log: debugLog(),
		Clock:   func() time.Duration { return time.Since(c.start) + time.Hour },
		Network: c.Net.attach(address), RequestJoin: c.Net.requestJoin,
		HostShutdown: func() (bool, bool) { return m.shutdownBegun.Load(), m.othersFollow.Load() },
		Reach:        func(context.Context, string) error { return nil },
	}
	for _, change := range c.adjust {
		change(&m.opt)
	}
	applied := m.opt.Applied
	m.opt.Applied = func(vol volume.ID, index uint64, kind volume.Kind, digest func(bool) ([32]byte, error)) {
		if applied != nil {
			applied(vol, index, kind, digest)
		}
		m.trouble.delayApply()
	}
	c.mu.Lock()
	c.nodes = append(c.nodes, m)
	c.mu.Unlock()
	return m
}

// debugLog prints its lines if the variable SIM_LOG is set. It formats them in any case: that draws
// random numbers, so a seed would otherwise give another run with SIM_LOG than without.
func debugLog() *slog.Logger {
	out := io.Discard
	if os.Getenv("SIM_LOG") != "" {
		out = os.Stderr
	}
	return slog.New(slog.NewTextHandler(out, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// Join adds a node to the cluster, through node 1, and returns its id.
func (c *Cluster) Join(name, token string) uint64 {
	c.t.Helper()
	return c.JoinThrough(1, name, token)
}

// JoinThrough is Join through another node.
func (c *Cluster) JoinThrough(node uint64, name, token string) uint64 {
	c.t.Helper()
	return c.join(node, name, token, false)
}

// JoinWitness is JoinThrough of a witness.
func (c *Cluster) JoinWitness(node uint64, name, token string) uint64 {
	c.t.Helper()
	return c.join(node, name, token, true)
}

func (c *Cluster) join(node uint64, name, token string, witness bool) uint64 {
	c.t.Helper()
	m := c.machine()
	m.opt.Witness = witness
	if err := replica.Join(context.Background(), m.opt, name, c.nodes[node-1].opt.Advertise, token); err != nil {
		c.t.Fatalf("join as %s: %v", name, err)
	}
	id := uint64(len(c.nodes))
	c.Start(id)
	return id
}

// Start opens a node that is down. One that was removed from the cluster, and knows it, stays down.
func (c *Cluster) Start(id uint64) {
	c.t.Helper()
	if err := c.open(id); err != nil && !errors.As(err, new(*replica.RemovedError)) {
		c.t.Fatalf("start node %d: %v", id, err)
	}
}

// open opens a node in a new process.
func (c *Cluster) open(id uint64) error {
	c.nodes[id-1].opt.DataDisk = &replica.DataDisk{}
	return c.openInProcess(id)
}

func (c *Cluster) openInProcess(id uint64) error {
	m := c.nodes[id-1]
	m.opt.Disk, m.opt.StateDisk = m.dataDir(), m.systemDisk.FS() // a crash ends what was opened before
	m.opt.OpenPool = m.openPool()
	n, err := m.open()
	if err == nil {
		c.setNode(id, n)
		err = n.Advertise(m.opt.Advertise) // as an agent does
	}
	return err
}

// Crash kills a node as a power cut does: what its disk had not synced may be lost.
func (c *Cluster) Crash(id uint64) {
	n := c.Node(id)
	if n == nil {
		return
	}
	c.setNode(id, nil)
	c.Net.unplug(id) // nothing that comes later may meet the disk
	c.nodes[id-1].disk.Crash()
	c.nodes[id-1].systemDisk.Crash()
	for _, d := range c.nodes[id-1].mounts.disks() {
		d.Crash()
	}
	c.Resume(id) // what is left of its run must end
	n.Close()
}

// Kill ends a node as SIGKILL does: what it has written is there for its next run, synced or not.
func (c *Cluster) Kill(id uint64) {
	n := c.Node(id)
	if n == nil {
		return
	}
	c.setNode(id, nil)
	c.Net.unplug(id)
	c.nodes[id-1].disk.Kill()
	for _, d := range c.nodes[id-1].mounts.disks() {
		d.Kill()
	}
	c.Resume(id) // what is left of its run must end
	n.Close()
}

// Restart stops a node as its unit does and starts it again. On a disk that fails it may stay down.
func (c *Cluster) Restart(id uint64) {
	if !c.stop(id) {
		return
	}
	if err := c.open(id); err != nil && !errors.As(err, new(*replica.RemovedError)) && !c.nodes[id-1].trouble.fails() {
		c.t.Fatalf("start node %d again: %v", id, err)
	}
}

// stop ends a node as its agent does when it is asked to. It reports whether the node was running.
func (c *Cluster) stop(id uint64) bool {
	n := c.Node(id)
	if n == nil {
		return false
	}
	c.Resume(id) // it could not end otherwise
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	_ = n.HandOver(ctx) // an error: nobody is there to take over
	c.setNode(id, nil)
	n.Close()
	return true
}

// shutDown ends a node as its host's shutdown does. It returns how long the node has waited for other nodes' guests.
func (c *Cluster) shutDown(id uint64, limit time.Duration) (waited time.Duration) {
	began := time.Now()
	for n := c.Node(id); n != nil && len(n.AnnounceShutdown(context.Background())) > 0 && time.Since(began) < limit; {
		time.Sleep(500 * time.Millisecond)
	}
	waited = time.Since(began)
	c.nodes[id-1].shutdownBegun.Store(false)
	c.stop(id)
	return waited
}

// Pause freezes a node, as SIGSTOP does: its disk and its messages wait until Resume. Its goroutines continue
// until they need either.
func (c *Cluster) Pause(id uint64) {
	c.Net.Pause(id)
	c.nodes[id-1].trouble.pause()
}

// Resume undoes Pause.
func (c *Cluster) Resume(id uint64) {
	c.Net.Resume(id)
	c.nodes[id-1].trouble.resume()
}

// LimitFreeSpace shrinks a node's disk, so that only that many bytes of it are free.
func (c *Cluster) LimitFreeSpace(id uint64, bytes int64) {
	d := c.nodes[id-1].disk
	space, err := d.FS().Space()
	if err != nil {
		c.t.Fatal(err)
	}
	d.SetSpace(int64(space.TotalBytes-space.FreeBytes) + bytes)
}

// SetDisksFull takes away the free space of all nodes' disks, or makes it unlimited again.
func (c *Cluster) SetDisksFull(full bool) {
	for _, m := range c.nodes {
		if m.disk.SetSpace(0); full {
			m.disk.FillUp()
		}
	}
}

// Close stops all nodes.
func (c *Cluster) Close() {
	for id := range uint64(len(c.nodes)) {
		if n := c.Node(id + 1); n != nil {
			c.setNode(id+1, nil)
			n.Close()
		}
	}
}

// Volume creates a volume on three nodes (or two and the witness, or one) and returns its id.
func (c *Cluster) Volume(name string) volume.ID {
	c.t.Helper()
	s, err := c.Node(1).CreateVolume(context.Background(), name, 0)
	if err != nil {
		c.t.Fatalf("create volume: %v", err)
	}
	return s.ID
}

// Primary waits until a node that is up believes to lead vol and answers for it, and returns its id.
func (c *Cluster) Primary(vol volume.ID) uint64 {
	c.t.Helper()
	for range 1000 {
		for id := uint64(1); id <= uint64(len(c.nodes)); id++ {
			n := c.Node(id)
			if n == nil {
				continue
			}
			for _, v := range n.Status(context.Background()).Volumes {
				if v.ID == vol && v.Primary == n.Name() {
					return id
				}
			}
		}
		time.Sleep(10 * time.Millisecond)
	}
	c.t.Fatalf("volume %d has no primary", vol)
	return 0
}

// ErrTimeout: an operation was not answered in time; its outcome is unknown.
var ErrTimeout = errors.New("not answered in time")

// Do carries op out through a node and gives up after wait.
func (c *Cluster) Do(node uint64, vol volume.ID, op volume.Op, wait time.Duration) (volume.Result, error) {
	n := c.Node(node)
	if n == nil {
		return volume.Result{}, ErrTimeout
	}
	ctx, cancel := context.WithTimeout(context.Background(), wait)
	defer cancel()
	var res volume.Result
	err := n.Do(ctx, vol, &op, &res)
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, replica.ErrClosed) {
		err = ErrTimeout
	}
	return res, err
}
