package sim

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"time"

	nbddrive "trinas/nfsgw/drive"
	"trinas/replica"
	"trinas/replica/volume"
	"trinas/test/nbdclient"
)

const (
	cachedImage  = "cached"
	cachedBlocks = 8
)

// cachedGuest uses a disk with a write cache over NBD, and keeps running whatever happens to its node. The NBD server
// of a stopped node lasts until the connection breaks, so it mostly leaves cached writes to the next one.
type cachedGuest struct {
	*mixed
	ctx  context.Context
	id   uint64 // of its node
	file volume.Attr

	node     *replica.Node // the one that server uses
	server   *nbddrive.Server
	door     door
	stopping sync.WaitGroup // earlier servers, which may wait for a dead disk
	conn     net.Conn
	client   *nbdclient.Client // uses conn
	loaded   bool              // server has started with cached writes
}

// startCachedGuest does so in half of the runs. The guest ends with the passing faults.
func (m *mixed) startCachedGuest(ctx context.Context, working *sync.WaitGroup) {
	s := m.scenario.optionalSetup("cached-guest")
	if s == nil || !s.oneIn("runs", 2) {
		return
	}
	g := &cachedGuest{mixed: m, ctx: ctx, id: s.node("node", m.dataNodes), file: m.c.create(m.vol, cachedImage)}
	m.tell("a guest on node %d has a write cache", g.id)
	_, err := m.c.Do(g.id, m.vol, writeOp(g.file, 0, make([]byte, cachedBlocks*blockBytes)), time.Minute)
	m.c.must(err)
	m.c.must(m.c.activate(g.id, cachedImage, time.Minute))
	working.Go(g.run)
}

func (g *cachedGuest) run() {
	defer g.stopping.Wait()
	defer g.stopServer()
	defer g.hangUp()
	rng, want := g.scenario.random("cached writes"), make([]byte, cachedBlocks*blockBytes)
	for last := false; !last && sleep(g.ctx, upTo(rng, 2*time.Second)) == nil; {
		last = g.faultsDone.Load()
		for range 1 + rng.IntN(3) {
			off, data := rng.IntN(cachedBlocks)*blockBytes, encodeValue(rng.Uint64())
			if rng.IntN(8) == 0 {
				data = data[:sectorBytes] // bypasses the cache
			}
			g.send(nbdclient.Write, off, data)
			copy(want[off:], data)
		}
		got := make([]byte, len(want))
		if g.send(nbdclient.Read, 0, got); !bytes.Equal(got, want) {
			g.t.Errorf("the guest with a write cache does not read what it has written")
		}
		if last || rng.IntN(4) == 0 {
			g.flush(want)
		}
	}
}

// flush expects that another node then reads want, if it can read.
func (g *cachedGuest) flush(want []byte) {
	if g.send(nbdclient.Flush, 0, nil); g.loaded {
		g.watch.reached(cacheReplayed)
	}
	other := g.id%g.dataNodes + 1
	res, err := g.c.Do(other, g.vol, readOp(g.file, 0, uint32(len(want))), time.Second)
	if err == nil && res.Err == volume.OK && !bytes.Equal(res.Data, want) {
		g.t.Errorf("node %d does not read what the guest with a write cache has flushed", other)
	}
}

// send repeats a request until it succeeds. It ends its goroutine with the workload.
func (g *cachedGuest) send(command nbdclient.Command, off int, data []byte) {
	for began := time.Now(); g.ctx.Err() == nil && !g.t.Failed(); time.Sleep(250 * time.Millisecond) {
		damaged := g.damaged.Load()
		err := g.sendOnce(command, off, data)
		refusal, refused := errors.AsType[nbdclient.Refusal](err)
		switch errno := refusal.Errno; {
		case err == nil:
			return
		case time.Since(began) > 5*time.Minute:
			g.t.Errorf("no progress: NBD command %d of the guest with a write cache: %v", command, err)
		case !refused:
			g.hangUp()
		case errno == syscall.ENOSPC && g.guests.wasFull.Load():
		case errno == syscall.EIO && (damaged || g.damaged.Load()):
		default:
			g.t.Errorf("NBD command %d of the guest with a write cache: %v", command, errno)
		}
	}
	runtime.Goexit()
}

func (g *cachedGuest) sendOnce(command nbdclient.Command, off int, data []byte) error {
	if g.conn == nil {
		if err := g.connect(); err != nil {
			return err
		}
	}
	g.renewDeadline()
	return g.client.Do(command, int64(off), data)
}

// renewDeadline makes the guest also reconnect beside requests in flight.
func (g *cachedGuest) renewDeadline() {
	_ = g.conn.SetDeadline(time.Now().Add(5 * time.Second)) // it fails only on a closed pipe
}

func (g *cachedGuest) connect() error {
	n := g.c.Node(g.id)
	if n == nil {
		return replica.ErrClosed
	}
	if n != g.node {
		g.stopServer()
		g.node, g.server = n, nbddrive.New(n, nbddrive.Options{HoldersFile: filepath.Join(g.scratch, "holders")})
		g.door = door{visitors: make(chan net.Conn), closed: make(chan struct{}), once: new(sync.Once)}
		g.loaded = g.server.Stats().WriteCacheBytes > 0
		g.server.Serve(g.door)
	}
	sockets, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	near, far := net.Pipe()
	g.conn = socketPipe{near, os.NewFile(uintptr(sockets[0]), "guest")}
	g.door.visitors <- socketPipe{far, os.NewFile(uintptr(sockets[1]), "server")}

	g.renewDeadline()
	g.client, err = nbdclient.Open(g.conn, nbddrive.WriteBackPrefix+"device1:"+nbddrive.Name("v", cachedImage))
	return err
}

func (g *cachedGuest) hangUp() {
	if g.conn != nil {
		_ = g.conn.Close()
		g.conn = nil
	}
}

// stopServer drops the requests in flight, and waits only briefly, as an agent does that gives up its disk.
func (g *cachedGuest) stopServer() {
	if server := g.server; server != nil {
		over, cancel := context.WithCancel(context.Background())
		cancel()
		g.stopping.Go(func() { _ = server.Shutdown(over) })
		time.Sleep(time.Millisecond)
	}
}

// socketPipe carries its data in memory, so that time stays virtual. Its socket only tells the server the client's
// process, and whether that has hung up.
type socketPipe struct {
	net.Conn
	socket *os.File
}

func (p socketPipe) SyscallConn() (syscall.RawConn, error) { return p.socket.SyscallConn() }
func (p socketPipe) Close() error                          { return errors.Join(p.socket.Close(), p.Conn.Close()) }
