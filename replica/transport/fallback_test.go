package transport

import (
	"bytes"
	"io"
	"net"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Goal: a connection to a fallback address keeps only its share in flight, also if the peer reads
// nothing, and loses no byte. A probe of the preferred link ends the limit.
func TestFallback_Limit(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	dialer := net.Dialer{Control: func(_, _ string, socket syscall.RawConn) error { // segments as on Ethernet
		return socket.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG, 1448) })
	}}
	raw, err := dialer.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Close()
	peer, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer peer.Close()

	var links fallbackLinks
	c := new(Transport).newConn(raw, idleReadBytes)
	c.lane = bulkLane
	links.watch(c, "address")
	links.note("address", 1)
	sent, done := bytes.Repeat([]byte("0123456789abcdef"), 1<<20), make(chan error, 1)
	go func() {
		_, err := c.wire.Write(sent)
		done <- err
	}()
	inFlight := func() int {
		bytes, _, err := c.wire.inFlight()
		if err != nil || bytes > fallbackFlightBytes {
			t.Fatalf("%d bytes are in flight: %v", bytes, err)
		}
		return bytes
	}
	for inFlight() < fallbackFlightBytes/2 { // until the peer's buffer is full
		runtime.Gosched()
	}
	got := make([]byte, len(sent))
	for part := range slices.Chunk(got, 64<<10) {
		if _, err := io.ReadFull(peer, part); err != nil {
			t.Fatal(err)
		}
		inFlight()
	}
	if err := <-done; err != nil || !bytes.Equal(got, sent) {
		t.Errorf("other bytes have arrived: %v", err)
	}
	if links.note("address", 0); c.wire.isLimited() {
		t.Error("the preferred link is limited")
	}
}

// Goal: probes of a second link make both ends limit the data lanes at that address, and bring back the
// other node's queue delay.
func TestFallback_Probes(t *testing.T) {
	one, two := startPair(t)
	two.SetQueueDelay(1, 40*time.Millisecond)
	two.SetQueueDelayFor(3, 1, time.Second) // which is not told to node 1
	for link, want := range []time.Duration{0, 40 * time.Millisecond} {
		if err := one.Probe(t.Context(), 2, link, two.addr(), 0); err != nil || one.QueueDelayOf(2, link) != want {
			t.Errorf("link %d has a queue delay of %s, want %s: %v", link, one.QueueDelayOf(2, link), want, err)
		}
		two.mu.RLock()
		replies := two.incoming[incomingKey{1, callLane}]
		two.mu.RUnlock()
		if _, err := one.Call(t.Context(), 2, []byte("served")); err != nil {
			t.Fatal(err)
		}
		lanes := one.peer(2).links
		for c, limited := range map[*conn]bool{lanes[beatLane-1].conn.Load(): false, lanes[bulkLane-1].conn.Load(): link > 0, replies: link > 0} {
			c.wire.mu.Lock()
			if c.wire.isLimited() != limited {
				t.Errorf("link %d, %s lane: limited is not %t", link, c.lane, limited)
			}
			c.wire.mu.Unlock()
		}
	}
	if sent, _, err := one.PortBytes(two.addr()); sent == 0 || err != nil {
		t.Errorf("the loopback interface has sent %d bytes: %v", sent, err)
	}
}
