package nbd

import (
	"bytes"
	"context"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"
)

// untold opens the disk as the Linux client does, without asking for the block sizes.
func (c *client) untold() *client {
	c.t.Helper()
	c.greet()
	c.choose(option(optGo, str("disk"), u16(0)))
	return c
}

// Goal: a client that did not ask for the block sizes may use the protocol's maximum length, and
// the backend gets pieces within its own limit. A client that did ask must keep to that limit.
func TestServe_LongRequests(t *testing.T) {
	const piece = 1 << 20
	d := newDisk("disk", MaxPayload+4096)
	d.info.MaxPayload = piece
	var pieces atomic.Int32
	d.before = func(_ context.Context, what string) error {
		if what == "read" || what == "write" {
			pieces.Add(1)
		}
		return nil
	}
	s := serve(t, d, Options{MaxTotalBytes: 8 << 20})
	c := s.dial(t).untold()
	for _, length := range []int{piece, piece + 1, MaxPayload} {
		data := make([]byte, length)
		_, _ = rand.NewChaCha8([32]byte{byte(length)}).Read(data)
		if o := c.do(cmdWrite, 0, 4096, length, data); o.errno != 0 {
			t.Fatalf("write of %d bytes: error %d", length, o.errno)
		}
		if o := c.do(cmdRead, 0, 4096, length, nil); o.errno != 0 || !bytes.Equal(o.data, data) {
			t.Fatalf("read of %d bytes: error %d, or other bytes", length, o.errno)
		}
		if got, want := int(pieces.Swap(0)), 2*((length+piece-1)/piece); got != want {
			t.Errorf("%d bytes were written and read in %d pieces, want %d", length, got, want)
		}
	}
	sendsBlockSizes := s.dial(t)
	sendsBlockSizes.open("disk", true)
	if o := sendsBlockSizes.do(cmdRead, 0, 0, piece+1, nil); o.errno != errnoOverflow {
		t.Errorf("a client that was told: error %d", o.errno)
	}
}

// Goal: long requests from clients that read no replies stay within MaxTotalBytes, and do not block
// a request of normal length.
func TestServe_LongRequestsWait(t *testing.T) {
	const long, greedy = 4 << 20, 5
	d := newDisk("disk", long)
	d.info.MaxPayload = 1 << 20
	s := serve(t, d, Options{MaxTotalBytes: budgetFor(long)})
	for range greedy {
		s.dial(t).untold().send(request28(cmdRead, 0, 1, 0, long))
	}
	all := &(<-s.last).server.sharedBudget
	for end := time.Now().Add(time.Minute); all.waiters.Load() != greedy-1 || all.bytes.Load() != budgetFor(long); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("%d bytes are held, %d wait", all.bytes.Load(), all.waiters.Load())
		}
	}
	if o := s.dial(t).untold().do(cmdRead, 0, 0, 1<<20, nil); o.errno != 0 {
		t.Error("read:", o.errno)
	}
}
