package sim

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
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
)

const (
	cachedImage  = "cached"
	cachedBlocks = 8

	nbdRead, nbdWrite, nbdFlush = 0, 1, 3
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
	loaded   bool // server has started with cached writes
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
			g.send(nbdWrite, off, data)
			copy(want[off:], data)
		}
		got := make([]byte, len(want))
		if g.send(nbdRead, 0, got); !bytes.Equal(got, want) {
			g.t.Errorf("the guest with a write cache does not read what it has written")
		}
		if last || rng.IntN(4) == 0 {
			g.flush(want)
		}
	}
}

// flush expects that another node then reads want, if it can read.
func (g *cachedGuest) flush(want []byte) {
	if g.send(nbdFlush, 0, nil); g.loaded {
		g.watch.reached(cacheReplayed)
	}
	other := g.id%g.dataNodes + 1
	res, err := g.c.Do(other, g.vol, readOp(g.file, 0, uint32(len(want))), time.Second)
	if err == nil && res.Err == volume.OK && !bytes.Equal(res.Data, want) {
		g.t.Errorf("node %d does not read what the guest with a write cache has flushed", other)
	}
}

// send repeats a request until it succeeds. It ends its goroutine with the workload.
func (g *cachedGuest) send(command uint32, off int, data []byte) {
	for began := time.Now(); g.ctx.Err() == nil && !g.t.Failed(); time.Sleep(250 * time.Millisecond) {
		damaged := g.damaged.Load()
		errno, err := g.sendOnce(command, off, data)
		switch {
		case err == nil && errno == 0:
			return
		case time.Since(began) > 5*time.Minute:
			g.t.Errorf("no progress: NBD command %d of the guest with a write cache: errno %d, %v", command, errno, err)
		case err != nil:
			g.hangUp()
		case errno == syscall.ENOSPC && g.guests.wasFull.Load():
		case errno == syscall.EIO && (damaged || g.damaged.Load()):
		default:
			g.t.Errorf("NBD command %d of the guest with a write cache: %v", command, errno)
		}
	}
	runtime.Goexit()
}

func (g *cachedGuest) sendOnce(command uint32, off int, data []byte) (syscall.Errno, error) {
	if g.conn == nil {
		if err := g.connect(); err != nil {
			return 0, err
		}
	}
	const requestMagic, cookie = uint32(0x25609513), uint64(1)
	request, reply := []any{requestMagic, command, cookie, uint64(off), uint32(len(data))}, make([]byte, 16)
	if command == nbdWrite {
		request = append(request, data)
	}
	err := g.exchange(reply, request...)
	errno := syscall.Errno(binary.BigEndian.Uint32(reply[4:]))
	if err == nil && errno == 0 && command == nbdRead {
		err = g.exchange(data)
	}
	return errno, err
}

// exchange has a timeout, so that the guest also reconnects beside requests in flight.
func (g *cachedGuest) exchange(reply []byte, request ...any) error {
	_ = g.conn.SetDeadline(time.Now().Add(5 * time.Second)) // it fails only on a closed pipe
	for _, field := range request {
		if err := binary.Write(g.conn, binary.BigEndian, field); err != nil {
			return err
		}
	}
	_, err := io.ReadFull(g.conn, reply)
	return err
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

	const greetingBytes, exportBytes, fixedNoZeros, optionExportName = 18, 10, uint32(3), uint32(1)
	if err := g.exchange(make([]byte, greetingBytes)); err != nil {
		return err
	}
	name := []byte(nbddrive.WriteBackPrefix + "device1:" + nbddrive.Name("v", cachedImage))
	return g.exchange(make([]byte, exportBytes), fixedNoZeros, []byte("IHAVEOPT"), optionExportName, uint32(len(name)), name)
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
