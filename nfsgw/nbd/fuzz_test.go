package nbd

import (
	"bytes"
	"context"
	"io"
	"net"
	"sync"
	"testing"
	"time"
)

// byteConn is a connection that returns the bytes of in, at most step bytes for each Read. It
// records the written bytes in out.
type byteConn struct {
	net.Conn
	mu   sync.Mutex
	in   []byte
	step int
	out  bytes.Buffer
}

func (c *byteConn) Read(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.in) == 0 {
		return 0, io.EOF
	}
	n := copy(p, c.in[:min(len(c.in), c.step)])
	c.in = c.in[n:]
	return n, nil
}

func (c *byteConn) Write(p []byte) (int, error)      { return c.out.Write(p) }
func (c *byteConn) Close() error                     { return nil }
func (c *byteConn) SetReadDeadline(time.Time) error  { return nil }
func (c *byteConn) SetWriteDeadline(time.Time) error { return nil }

// steps are the read sizes to test. The server's behaviour must not depend on them.
var steps = [...]int{1 << 20, 1, 7}

// Goal: for any input, the handshake terminates, and the server's output does not depend on how the
// input is split into reads.
func FuzzHandshake(f *testing.F) {
	f.Add(join(u32(3), option(optList), option(optStructured), option(optSetContext, str("disk"), u32(1), str(allocation)),
		option(optGo, str("disk"), u16(1), u16(infoBlockSize)), request28(cmdDisc, 0, 0, 0, 0)))
	f.Add(join(u32(1), option(optExportName, []byte("disk"))))
	f.Add(join(u32(3), option(optInfo, str("other"), u16(2), u16(1), u16(3)), option(77, make([]byte, 100)), option(optAbort)))
	f.Add(join(u32(3), option(optStructured), option(optListContext, str("disk"), u32(2), str("base:"), str("x"))))
	f.Add([]byte("GET / HTTP/1.1\r\n\r\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		var first []byte
		for i, step := range steps {
			nc, d := &byteConn{in: b, step: step}, newDisk("disk", 64<<10)
			_ = NewServer(Options{}).NewConn(nc, d).Serve(context.Background())
			if d.opened.Load() > 0 {
				return // requests may follow, and be answered in any order
			}
			if i == 0 {
				first = nc.out.Bytes()
			} else if !bytes.Equal(first, nc.out.Bytes()) {
				t.Fatalf("%d bytes at a time: another answer", step)
			}
		}
	})
}

// Goal: for any input after the handshake, each reply is well-formed and belongs to a request.
func FuzzRequests(f *testing.F) {
	page := make([]byte, 4096)
	f.Add(join(request28(cmdWrite, cmdFlagFUA, 1, 4096, 4096), page, request28(cmdRead, 0, 2, 0, 16384), request28(cmdDisc, 0, 0, 0, 0)), true)
	f.Add(join(request28(cmdBlockStatus, 0, 1, 0, 65536), request28(cmdTrim, 0, 2, 0, 4096), request28(cmdFlush, 0, 3, 0, 0)), true)
	f.Add(join(request28(cmdWriteZeroes, 2, 1, 0, 65536), request28(9, 0, 2, 0, 0), request28(cmdRead, 0, 3, 65536, 1)), false)
	f.Add(join(request28(cmdWrite, 0, 1, 65536, 100), page[:100], request28(cmdWrite, 0, 2, 0, 1<<31-1)), false)
	f.Fuzz(func(t *testing.T, b []byte, structured bool) {
		for _, step := range steps {
			runRequests(t, b, step, structured)
		}
	})
}

func runRequests(t *testing.T, b []byte, step int, structured bool) {
	nc, d := &byteConn{in: b, step: step}, newDisk("disk", 64<<10)
	c := NewServer(Options{MaxRequests: 4}).NewConn(nc, d)
	c.ctx, c.end = context.WithCancelCause(context.Background())
	c.export, c.structured, c.contexts = d, structured, structured
	var err error
	if c.info, err = d.info.complete(); err != nil {
		t.Fatal(err)
	}
	_ = c.receive() // serves nothing inline, because nc is not a socket
	c.requests.Wait()

	asked := map[uint64]command{} // by cookie; an input with duplicate cookies is skipped
	for rest, alike := b, false; len(rest) >= requestBytes; {
		cmd, err := decodeCommand(rest)
		if err != nil || cmd.kind == cmdDisc {
			break
		}
		rest = rest[requestBytes:]
		if cmd.kind == cmdWrite {
			if int(cmd.length) > len(rest) {
				break
			}
			rest = rest[cmd.length:]
		}
		if _, alike = asked[cmd.cookie]; alike {
			return
		}
		asked[cmd.cookie] = cmd
	}
	got, replies := map[uint64]*outcome{}, 0
	for nc.out.Len() > 0 {
		cookie, done, err := readReply(&nc.out, func(cookie uint64) command {
			if _, known := asked[cookie]; !known {
				t.Fatalf("a reply to nothing: cookie %#x", cookie)
			}
			return asked[cookie]
		}, got)
		if err != nil {
			t.Fatal(err)
		}
		if done {
			replies++
			delete(asked, cookie)
		}
	}
	if len(asked) > 0 {
		t.Fatalf("%d requests have no reply", len(asked))
	}
}
