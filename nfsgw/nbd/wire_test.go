package nbd

import (
	"bytes"
	"errors"
	"fmt"
	"syscall"
	"testing"
)

// Goal: each invalid command is refused with the error value that the protocol specifies.
func TestCheck(t *testing.T) {
	const size = 1 << 20
	plain := session{info: Info{Size: size, MinBlock: 512, PreferredBlock: 4096, MaxPayload: 64 << 10}}
	full := plain
	full.structured, full.contexts = true, true
	readOnly := full
	readOnly.info.ReadOnly = true
	for _, tc := range []struct {
		s           *session
		kind, flags uint16
		offset      uint64
		length      uint32
		want        uint32
	}{
		{&plain, cmdRead, 0, 0, 64 << 10, 0},
		{&plain, cmdRead, cmdFlagFUA, size - 512, 512, 0},
		{&plain, cmdRead, 0, size - 512, 1024, errnoInval},
		{&plain, cmdRead, 0, 1<<64 - 512, 512, errnoInval},
		{&plain, cmdRead, 0, 1<<64 - 512, 1024, errnoInval},
		{&plain, cmdRead, 0, 100, 512, errnoInval},
		{&plain, cmdRead, 0, 0, 100, errnoInval},
		{&plain, cmdRead, 0, 0, 1 << 31, errnoInval},
		{&full, cmdRead, 0, 0, 1 << 31, errnoOverflow},
		{&plain, cmdRead, cmdFlagDF, 0, 512, errnoInval},
		{&full, cmdRead, cmdFlagDF, 0, 512, 0},
		{&plain, cmdWrite, cmdFlagFUA, 0, 64 << 10, 0},
		{&plain, cmdWrite, 0, 0, 64<<10 + 512, errnoInval},
		{&plain, cmdWrite, 0, size, 512, errnoNoSpace},
		{&plain, cmdWrite, cmdFlagNoHole, 0, 512, errnoInval},
		{&readOnly, cmdWrite, 0, 0, 512, errnoPerm},
		{&readOnly, cmdTrim, 0, 0, 512, errnoPerm},
		{&readOnly, cmdWriteZeroes, 0, 0, 512, errnoPerm},
		{&readOnly, cmdFlush, 0, 0, 0, 0},
		{&plain, cmdFlush, 0, 512, 0, errnoInval},
		{&plain, cmdTrim, 0, 0, size, 0},
		{&plain, cmdTrim, 0, 512, size, errnoInval},
		{&plain, cmdWriteZeroes, cmdFlagNoHole | cmdFlagFastZero | cmdFlagFUA, 0, size, 0},
		{&plain, cmdWriteZeroes, 0, 512, size, errnoNoSpace},
		{&plain, cmdBlockStatus, 0, 0, 512, errnoInval},
		{&full, cmdBlockStatus, cmdFlagReqOne, 0, size, 0},
		{&full, cmdBlockStatus, 0, 0, 0, errnoInval},
		{&full, 5, 0, 0, 512, errnoInval},
		{&full, 8, 0, 0, 512, errnoInval},
		{&full, 0xffff, 0, 0, 512, errnoInval},
	} {
		c := command{kind: tc.kind, flags: tc.flags, offset: tc.offset, length: tc.length}
		if got := tc.s.check(&c); got != tc.want {
			t.Errorf("%+v, structured %v: error %d, want %d", c, tc.s.structured, got, tc.want)
		}
	}
}

func TestErrno(t *testing.T) {
	for _, tc := range []struct {
		err  error
		how  Flags
		want uint32
	}{
		{errors.New("whatever"), 0, errnoIO}, {syscall.EIO, 0, errnoIO}, {syscall.ENOMEM, 0, errnoIO},
		{fmt.Errorf("write: %w", syscall.ENOSPC), 0, errnoNoSpace}, {syscall.EDQUOT, 0, errnoNoSpace},
		{syscall.EROFS, 0, errnoPerm}, {syscall.EINVAL, 0, errnoInval}, {syscall.ESHUTDOWN, 0, errnoShutdown},
		{syscall.ENOTSUP, 0, errnoIO}, {syscall.ENOTSUP, Fast, errnoNotSup},
	} {
		if got := errnoOf(tc.err, tc.how); got != tc.want {
			t.Errorf("%v: %d, want %d", tc.err, got, tc.want)
		}
	}
}

// Goal: replies match the protocol byte for byte.
func TestReplies(t *testing.T) {
	d := newDisk("disk", 64<<10)
	s := serve(t, d, Options{})
	simple, structured := s.dial(t), s.dial(t)
	simple.open("disk", false)
	structured.open("disk", true)
	page := bytes.Repeat([]byte{7}, 4096)
	const cookie = 0xabcdef
	chunk := func(kind, flags uint16, payload ...[]byte) []byte {
		p := join(payload...)
		return join(u32(0x668e33ef), u16(flags), u16(kind), u64(cookie), u32(uint32(len(p))), p)
	}
	small := func(errno uint32, data ...[]byte) []byte {
		return join(u32(0x67446698), u32(errno), u64(cookie), join(data...))
	}
	for _, tc := range []struct {
		name       string
		c          *client
		send, want []byte
	}{
		{"write", simple, join(request28(cmdWrite, 0, cookie, 8192, 4096), page), small(0)},
		{"write, structured", structured, join(request28(cmdWrite, 0, cookie, 32768, 4096), page), small(0)},
		{"read", simple, request28(cmdRead, 0, cookie, 8192, 8192), small(0, page, make([]byte, 4096))},
		{"read of nothing", simple, request28(cmdRead, 0, cookie, 0, 0), small(0)},
		{"read of nothing, structured", structured, request28(cmdRead, 0, cookie, 0, 0), chunk(chunkNone, chunkDone)},
		{"read, structured", structured, request28(cmdRead, 0, cookie, 12287, 512), chunk(chunkData, chunkDone, u64(12287), page[:1], make([]byte, 511))},
		{"not in parts", structured, request28(cmdRead, cmdFlagDF, cookie, 4096, 8192), chunk(chunkData, chunkDone, u64(4096), make([]byte, 4096), page)},
		{"read beyond the end", simple, request28(cmdRead, 0, cookie, 65536, 1), small(errnoInval)},
		{"read beyond the end, structured", structured, request28(cmdRead, 0, cookie, 65536, 1), chunk(chunkError, chunkDone, u32(errnoInval), u16(0))},
		{"write beyond the end", simple, join(request28(cmdWrite, 0, cookie, 65536, 4096), page), small(errnoNoSpace)},
		{"status", structured, request28(cmdBlockStatus, 0, cookie, 0, 65536), chunk(chunkStatus, chunkDone, u32(1),
			u32(8192), u32(3), u32(4096), u32(0), u32(20480), u32(3), u32(4096), u32(0), u32(28672), u32(3))},
		{"status of one", structured, request28(cmdBlockStatus, cmdFlagReqOne, cookie, 4096, 65536-4096), chunk(chunkStatus, chunkDone, u32(1), u32(4096), u32(3))},
		{"flush", structured, request28(cmdFlush, 0, cookie, 0, 0), small(0)},
		{"unknown", simple, request28(77, 0, cookie, 0, 0), small(errnoInval)},
	} {
		tc.c.send(tc.send)
		if got := tc.c.receive(len(tc.want)); !bytes.Equal(got, tc.want) {
			t.Errorf("%s:\n got %x\nwant %x", tc.name, got[:min(len(got), 200)], tc.want[:min(len(tc.want), 200)])
		}
	}
}

// Goal: flags reach the backend.
func TestFlags(t *testing.T) {
	d := newDisk("disk", 64<<10)
	c := serve(t, d, Options{}).dial(t)
	c.open("disk", true)
	for _, tc := range []struct {
		kind, flags uint16
		want        Flags
	}{
		{cmdWrite, 0, 0}, {cmdWrite, cmdFlagFUA, FUA}, {cmdTrim, cmdFlagFUA, Trim | FUA},
		{cmdWriteZeroes, cmdFlagNoHole, KeepFull}, {cmdWriteZeroes, cmdFlagFastZero | cmdFlagFUA, Fast | FUA},
	} {
		var data []byte
		if tc.kind == cmdWrite {
			data = make([]byte, 4096)
		}
		d.last.Store(99)
		if o := c.do(tc.kind, tc.flags, 0, 4096, data); o.errno != 0 || Flags(d.last.Load()) != tc.want {
			t.Errorf("command %d, flags %d: error %d, the backend got %b", tc.kind, tc.flags, o.errno, d.last.Load())
		}
	}
}

func TestInfo_Complete(t *testing.T) {
	if i, err := (Info{Size: 5}).complete(); err != nil || i != (Info{Size: 5, MinBlock: 1, PreferredBlock: 4096, MaxPayload: 32 << 20}) {
		t.Errorf("defaults: %+v, %v", i, err)
	}
	for _, i := range []Info{
		{Size: -1}, {Size: 1000, MinBlock: 512}, {MinBlock: 3}, {MinBlock: 128 << 10}, {PreferredBlock: 256},
		{MinBlock: 4096, PreferredBlock: 512}, {MaxPayload: 1024}, {MaxPayload: 64 << 20},
	} {
		if _, err := i.complete(); err == nil {
			t.Errorf("%+v is taken", i)
		}
	}
}

func TestBuffers(t *testing.T) {
	var p pools
	for _, n := range []int{0, 1, 4096, 4097, 1 << 20, 1<<20 + 1, MaxPayload} {
		b := p.get(n)
		if len(b.mem) < Headroom+n || int64(len(b.mem)) != budgetFor(n) || n > 4096 && len(b.mem) > Headroom+2*n {
			t.Errorf("the buffer for %d bytes has %d", n, len(b.mem))
		}
		p.put(b)
	}
}
