package nbd

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// served is a server on a Unix socket.
type served struct {
	path string
	ends chan error // the result of Serve for each connection
	last chan *Conn // the connections, in the order of their arrival
}

// serve serves b on a socket until the test ends, and then checks that all connections have ended.
func serve(t testing.TB, b Backend, opt Options) *served {
	t.Helper()
	dir, err := os.MkdirTemp("", "nbd") // t.TempDir's paths may be too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	s := &served{path: filepath.Join(dir, "socket"), ends: make(chan error, 1000), last: make(chan *Conn, 1000)}
	listener, err := net.Listen("unix", s.path)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	server, done := NewServer(opt), make(chan struct{})
	running := make(chan struct{}, 1000)
	go func() {
		defer close(done)
		for {
			nc, err := listener.Accept()
			if err != nil {
				return
			}
			c := server.NewConn(nc, b)
			s.last <- c
			running <- struct{}{}
			go func() {
				s.ends <- c.Serve(ctx)
				<-running
			}()
		}
	}()
	t.Cleanup(func() {
		_ = listener.Close()
		<-done
		cancel()
		for range 1000 {
			if len(running) == 0 {
				_ = os.RemoveAll(dir)
				return
			}
			time.Sleep(10 * time.Millisecond)
		}
		t.Error("a connection does not end")
	})
	return s
}

// end waits for the next connection to end, and returns the result of its Serve.
func (s *served) end(t testing.TB) error {
	t.Helper()
	select {
	case err := <-s.ends:
		return err
	case <-time.After(20 * time.Second):
		t.Fatal("no connection ends")
		return nil
	}
}

// client is a minimal NBD client.
type client struct {
	t  testing.TB
	nc net.Conn
}

func (s *served) dial(t testing.TB) *client {
	t.Helper()
	nc, err := net.Dial("unix", s.path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = nc.Close() })
	_ = nc.SetDeadline(time.Now().Add(time.Minute))
	return &client{t: t, nc: nc}
}

func (c *client) send(parts ...[]byte) {
	c.t.Helper()
	if _, err := c.nc.Write(bytes.Join(parts, nil)); err != nil {
		c.t.Fatal(err)
	}
}

func (c *client) receive(n int) []byte {
	c.t.Helper()
	b := make([]byte, n)
	if _, err := io.ReadFull(c.nc, b); err != nil {
		c.t.Fatal(err)
	}
	return b
}

// closed checks that the server has closed the connection without sending more data.
func (c *client) closed() {
	c.t.Helper()
	if n, err := c.nc.Read(make([]byte, 1)); n > 0 || errors.Is(err, os.ErrDeadlineExceeded) {
		c.t.Fatalf("the connection is open: %d bytes, %v", n, err)
	}
}

func u16(v uint16) []byte { return binary.BigEndian.AppendUint16(nil, v) }
func u32(v uint32) []byte { return binary.BigEndian.AppendUint32(nil, v) }
func u64(v uint64) []byte { return binary.BigEndian.AppendUint64(nil, v) }

// str encodes a string with its length prefix.
func str(s string) []byte { return append(u32(uint32(len(s))), s...) }

func join(parts ...[]byte) []byte { return bytes.Join(parts, nil) }

// option encodes an option.
func option(number uint32, data ...[]byte) []byte {
	d := join(data...)
	return join(u64(magicOption), u32(number), u32(uint32(len(d))), d)
}

// greet reads the server's greeting, and sends the client's flags.
func (c *client) greet() {
	c.t.Helper()
	if got := c.receive(18); !bytes.Equal(got, []byte("NBDMAGICIHAVEOPT\x00\x03")) {
		c.t.Fatalf("greeting %q", got)
	}
	c.send(u32(3))
}

// answer reads one reply to an option.
func (c *client) answer(option uint32) (kind uint32, data []byte) {
	c.t.Helper()
	head := c.receive(20)
	if binary.BigEndian.Uint64(head) != 0x3e889045565a9 || binary.BigEndian.Uint32(head[8:]) != option {
		c.t.Fatalf("reply to option %d: %x", option, head)
	}
	return binary.BigEndian.Uint32(head[12:]), c.receive(int(binary.BigEndian.Uint32(head[16:])))
}

// open performs the whole handshake. With structured set, it does so as QEMU does.
func (c *client) open(name string, structured bool) {
	c.t.Helper()
	c.greet()
	if structured {
		c.send(option(optStructured))
		if kind, _ := c.answer(optStructured); kind != repAck {
			c.t.Fatalf("no structured replies: %#x", kind)
		}
		c.send(option(optSetContext, str(name), u32(1), str(allocation)))
		if kind, data := c.answer(optSetContext); kind != repContext || string(data[4:]) != allocation {
			c.t.Fatalf("no %s: %#x %q", allocation, kind, data)
		}
		c.answer(optSetContext)
	}
	c.choose(option(optGo, str(name), u16(1), u16(infoBlockSize)))
}

// choose ends the handshake with the given GO option.
func (c *client) choose(request []byte) {
	c.t.Helper()
	c.send(request)
	for {
		switch kind, _ := c.answer(optGo); kind {
		case repInfo:
		case repAck:
			return
		default:
			c.t.Fatalf("GO is answered with %#x", kind)
		}
	}
}

// request28 encodes the 28-byte header of a request.
func request28(kind, flags uint16, cookie, offset uint64, length int) []byte {
	return join(u32(magicRequest), u16(flags), u16(kind), u64(cookie), u64(offset), u32(uint32(length)))
}

// outcome collects the replies to one request.
type outcome struct {
	errno  uint32
	data   []byte // of a READ
	chunks int    // the number of data chunks
	status []uint32
}

// readReply reads one simple reply or chunk, and adds it to the request's outcome in got. want
// returns the command that belongs to a cookie. done is false while more chunks are to follow.
func readReply(r io.Reader, want func(cookie uint64) command, got map[uint64]*outcome) (cookie uint64, done bool, err error) {
	head := make([]byte, 20)
	if _, err := io.ReadFull(r, head[:16]); err != nil {
		return 0, false, err
	}
	magic := binary.BigEndian.Uint32(head)
	cookie = binary.BigEndian.Uint64(head[8:])
	asked := want(cookie)
	o := got[cookie]
	if o == nil {
		o = &outcome{}
		if asked.kind == cmdRead && asked.length <= MaxPayload {
			o.data = bytes.Repeat([]byte{0xee}, int(asked.length))
		}
		got[cookie] = o
	}
	if magic == magicSimple {
		if o.errno = binary.BigEndian.Uint32(head[4:]); o.errno == 0 && asked.kind == cmdRead {
			_, err = io.ReadFull(r, o.data)
		}
		return cookie, true, err
	}
	if magic != magicChunk {
		return 0, false, fmt.Errorf("a reply begins with %#x", magic)
	}
	if _, err := io.ReadFull(r, head[16:]); err != nil {
		return 0, false, err
	}
	payload := make([]byte, binary.BigEndian.Uint32(head[16:]))
	if _, err := io.ReadFull(r, payload); err != nil {
		return 0, false, err
	}
	switch kind := binary.BigEndian.Uint16(head[6:]); {
	case kind == chunkNone && len(payload) == 0:
	case kind == chunkData && len(payload) > 8:
		o.chunks++
		copy(o.data[binary.BigEndian.Uint64(payload)-asked.offset:], payload[8:])
	case kind == chunkStatus && len(payload) >= 12 && len(payload)%8 == 4:
		for p := payload[4:]; len(p) > 0; p = p[4:] {
			o.status = append(o.status, binary.BigEndian.Uint32(p))
		}
	case kind == chunkError && len(payload) == 6:
		o.errno = binary.BigEndian.Uint32(payload)
	default:
		return 0, false, fmt.Errorf("a chunk of type %d with %d bytes", kind, len(payload))
	}
	return cookie, binary.BigEndian.Uint16(head[4:])&chunkDone != 0, nil
}

// do sends one request and returns its outcome.
func (c *client) do(kind, flags uint16, offset uint64, length int, data []byte) *outcome {
	c.t.Helper()
	const cookie = 0x0102030405060708
	c.send(request28(kind, flags, cookie, offset, length), data)
	got := map[uint64]*outcome{}
	for {
		_, done, err := readReply(c.nc, func(uint64) command {
			return command{kind: kind, offset: offset, length: uint32(length)}
		}, got)
		if err != nil {
			c.t.Fatal(err)
		}
		if done {
			return got[cookie]
		}
	}
}
