package nbd

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"
)

// rep encodes an expected option reply.
func rep(option, kind uint32, data ...[]byte) []byte {
	d := join(data...)
	return join(u64(0x3e889045565a9), u32(option), u32(kind), u32(uint32(len(d))), d)
}

// Goal: each option is answered as the protocol says, and the next one is understood whatever came
// before.
func TestHandshake_Answers(t *testing.T) {
	const flags = flagHasFlags | flagSendFlush | flagSendFUA | flagSendTrim | flagSendWriteZeroes | flagSendFastZero
	d := newDisk("disk", 1<<20)
	d.info.MinBlock, d.info.MaxPayload = 512, 1<<20
	export := join(u16(infoExport), u64(1<<20), u16(flags))
	sizes := join(u16(infoBlockSize), u32(512), u32(4096), u32(1<<20))
	context0 := rep(optListContext, repContext, u32(0), []byte(allocation))
	context1 := rep(optSetContext, repContext, u32(1), []byte(allocation))
	s := serve(t, d, Options{})
	c := s.dial(t)
	c.greet()
	for _, tc := range []struct {
		name       string
		send, want []byte
	}{
		{"list", option(optList), join(rep(optList, repServer, str("disk")), rep(optList, repAck))},
		{"list with data", option(optList, u32(0)), rep(optList, repErrInvalid)},
		{"unknown", option(99, []byte("whatever")), rep(99, repErrUnsup)},
		{"starttls", option(5), rep(5, repErrUnsup)},
		{"extended headers", option(11), rep(11, repErrUnsup)},
		{"too long", option(99, make([]byte, maxOptionBytes+1)), rep(99, repErrTooBig)},
		{"info", option(optInfo, str("disk"), u16(0)), join(rep(optInfo, repInfo, export), rep(optInfo, repAck))},
		{"info with all", option(optInfo, str("disk"), u16(4), u16(infoBlockSize), u16(infoName), u16(2), u16(77)),
			join(rep(optInfo, repInfo, export), rep(optInfo, repInfo, u16(infoName), []byte("disk")), rep(optInfo, repInfo, sizes), rep(optInfo, repAck))},
		{"info of nothing", option(optInfo, str("other"), u16(0)), rep(optInfo, repErrUnknown, []byte("no such export"))},
		{"go to nothing", option(optGo, str(""), u16(0)), rep(optGo, repErrUnknown, []byte("no such export"))},
		{"go with too few types", option(optGo, str("disk"), u16(2), u16(0)), rep(optGo, repErrInvalid)},
		{"go with a length beyond its end", option(optGo, u32(1<<31), []byte("disk")), rep(optGo, repErrInvalid)},
		{"go without data", option(optGo), rep(optGo, repErrInvalid)},
		{"name with NUL", option(optInfo, str("di\x00k"), u16(0)), rep(optInfo, repErrInvalid)},
		{"name of 4097 bytes", option(optInfo, str(strings.Repeat("n", 4097)), u16(0)), rep(optInfo, repErrInvalid)},
		{"context before structured replies", option(optSetContext, str("disk"), u32(0)), rep(optSetContext, repErrInvalid)},
		{"structured with data", option(optStructured, u16(0)), rep(optStructured, repErrInvalid)},
		{"structured", option(optStructured), rep(optStructured, repAck)},
		{"list all contexts", option(optListContext, str("disk"), u32(0)), join(context0, rep(optListContext, repAck))},
		{"list base:", option(optListContext, str("disk"), u32(2), str("qemu:x"), str("base:")), join(context0, rep(optListContext, repAck))},
		{"list others", option(optListContext, str("disk"), u32(1), str("qemu:")), rep(optListContext, repAck)},
		{"set base:", option(optSetContext, str("disk"), u32(1), str("base:")), rep(optSetContext, repAck)},
		{"set none", option(optSetContext, str("disk"), u32(0)), rep(optSetContext, repAck)},
		{"query without a colon", option(optSetContext, str("disk"), u32(1), str("base")), rep(optSetContext, repErrInvalid)},
		{"more queries than there are", option(optSetContext, str("disk"), u32(1<<32-1), str(allocation)), rep(optSetContext, repErrInvalid)},
		{"set", option(optSetContext, str("disk"), u32(1), str(allocation)), join(context1, rep(optSetContext, repAck))},
		{"info, structured", option(optInfo, str("disk"), u16(0)),
			join(rep(optInfo, repInfo, u16(infoExport), u64(1<<20), u16(flags|flagSendDF)), rep(optInfo, repAck))},
		{"abort with data", option(optAbort, u32(1)), rep(optAbort, repAck)},
	} {
		c.send(tc.send)
		if got := c.receive(len(tc.want)); !bytes.Equal(got, tc.want) {
			t.Fatalf("%s:\n got %x\nwant %x", tc.name, got, tc.want)
		}
	}
	c.closed()
	if err := s.end(t); err != nil {
		t.Error("after ABORT:", err)
	}
	if d.opened.Load() != 0 {
		t.Error("the export was opened")
	}
}

// Goal: BLOCK_STATUS works only if the metadata context was last selected for the export that the
// client opens.
func TestHandshake_ContextOfAnother(t *testing.T) {
	s := serve(t, newDisk("disk", 1<<20), Options{})
	for name, want := range map[string]uint32{"disk": 0, "other": errnoInval} {
		c := s.dial(t)
		c.greet()
		c.send(option(optStructured))
		c.answer(optStructured)
		c.send(option(optSetContext, str(name), u32(1), str(allocation)))
		c.answer(optSetContext)
		c.answer(optSetContext)
		c.send(option(optGo, str("disk"), u16(0)))
		c.answer(optGo)
		c.answer(optGo)
		if o := c.do(cmdBlockStatus, 0, 0, 4096, nil); o.errno != want {
			t.Errorf("context of %q: error %d, want %d", name, o.errno, want)
		}
	}
}

// Goal: EXPORT_NAME, which old clients use, opens the export. An error closes the connection,
// because this option has no error reply.
func TestHandshake_ExportName(t *testing.T) {
	s := serve(t, newDisk("", 1<<20), Options{})
	for flags, zeroes := range map[uint32]int{flagFixedNewstyle: 124, flagFixedNewstyle | flagNoZeroes: 0, 0: 124} {
		c := s.dial(t)
		c.receive(18)
		c.send(u32(flags), option(optExportName))
		want := join(u64(1<<20), u16(flagHasFlags|flagSendFlush|flagSendFUA|flagSendTrim|flagSendWriteZeroes|flagSendFastZero), make([]byte, zeroes))
		if got := c.receive(len(want)); !bytes.Equal(got, want) {
			t.Errorf("flags %d: got %x", flags, got)
		}
		if o := c.do(cmdRead, 0, 0, 512, nil); o.errno != 0 || !bytes.Equal(o.data, make([]byte, 512)) {
			t.Errorf("flags %d: read: %+v", flags, o)
		}
	}
	c := s.dial(t)
	c.greet()
	c.send(option(optExportName, []byte("other")))
	c.closed()
	if err := s.end(t); !errors.Is(err, ErrNoExport) {
		t.Error("the connection ended with", err)
	}
}

// Goal: an invalid handshake closes the connection, and Serve returns the cause.
func TestHandshake_Garbage(t *testing.T) {
	s := serve(t, newDisk("disk", 1<<20), Options{HandshakeTimeout: 200 * time.Millisecond})
	for name, tc := range map[string]struct {
		send []byte
		want error
	}{
		"another protocol": {[]byte("GET / HTTP/1.1\r\nHost: disk\r\n\r\n"), ErrProtocol},
		"no option":        {join(u32(3), make([]byte, 16)), ErrProtocol},
		"2 GiB of option":  {join(u32(3), u64(magicOption), u32(optGo), u32(1<<31)), ErrProtocol},
		"nothing":          {nil, os.ErrDeadlineExceeded},
		"half an option":   {join(u32(3), option(optGo, str("disk"), u16(0))[:20]), os.ErrDeadlineExceeded},
		"a name too long":  {join(u32(3), option(optExportName, make([]byte, maxOptionBytes+1))), ErrProtocol},
	} {
		c := s.dial(t)
		c.receive(18)
		c.send(tc.send)
		c.closed()
		if err := s.end(t); !errors.Is(err, tc.want) {
			t.Errorf("%s: the connection ended with %v, want %v", name, err, tc.want)
		}
	}
}

// Goal: GO may wait for the backend for longer than HandshakeTimeout. If the client disconnects
// meanwhile, the backend's call is cancelled.
func TestHandshake_BackendWaits(t *testing.T) {
	d := newDisk("disk", 1<<20)
	asked, answer := make(chan struct{}, 1), make(chan error)
	d.before = func(ctx context.Context, what string) error {
		if what != "open" {
			return nil
		}
		asked <- struct{}{}
		select {
		case err := <-answer:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	s := serve(t, d, Options{HandshakeTimeout: 300 * time.Millisecond})
	c := s.dial(t)
	c.greet()
	c.send(option(optGo, str("disk"), u16(0)))
	<-asked
	time.Sleep(400 * time.Millisecond)
	answer <- nil
	if kind, _ := c.answer(optGo); kind != repInfo {
		t.Fatalf("GO is answered with %#x", kind)
	}
	c.answer(optGo)
	if o := c.do(cmdRead, 0, 0, 512, nil); o.errno != 0 {
		t.Error("read:", o.errno)
	}
	c.send(request28(cmdDisc, 0, 0, 0, 0))
	if err := s.end(t); err != nil {
		t.Error(err)
	}

	c = s.dial(t)
	c.greet()
	c.send(option(optGo, str("disk"), u16(0)))
	<-asked
	_ = c.nc.Close()
	if err := s.end(t); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Error("the client has left, and the connection ended with", err)
	}

	// A backend error is reported to the client, which may then continue the handshake.
	for err, want := range map[error]uint32{syscall.ESHUTDOWN: repErrShutdown, syscall.EPERM: repErrPolicy, syscall.EIO: repErrUnknown} {
		c = s.dial(t)
		c.greet()
		c.send(option(optGo, str("disk"), u16(0)))
		<-asked
		answer <- err
		if kind, _ := c.answer(optGo); kind != want {
			t.Errorf("%v: GO is answered with %#x", err, kind)
		}
		c.send(option(optList))
		if kind, _ := c.answer(optList); kind != repServer {
			t.Errorf("after %v LIST is answered with %#x", err, kind)
		}
	}
}
