package rpc

import (
	"sync/atomic"
	"time"
)

// While this process is frozen, a client on another host may move to another node, repeat its calls
// there and overwrite what they wrote. The calls that it left here, in memory or in the kernel's
// buffers, must not be carried out afterwards. The sweeper's ticks show such a stall.
const (
	stallLimit = 3 * sweepPeriod // without a tick
	stallGrace = time.Second     // in which the connections are accepted that the kernel has queued meanwhile
)

// stalls detects them. Times are nanoseconds since start.
type stalls struct {
	start   time.Time
	ticked  atomic.Int64
	tainted atomic.Int64 // connections accepted before this time may hold calls from before a stall
}

// tick is called when the server begins to serve, and every sweepPeriod.
func (s *stalls) tick() {
	now := time.Since(s.start)
	if last := s.ticked.Load(); last != 0 && now-time.Duration(last) > stallLimit {
		s.tainted.Store(int64(now + stallGrace))
	}
	s.ticked.Store(max(int64(now), 1))
}

// spanned reports whether the process has stalled since a connection was opened, or just before.
func (s *stalls) spanned(opened time.Time) bool {
	late := time.Since(s.start)-time.Duration(s.ticked.Load()) > stallLimit // first: tick stores ticked last
	return late || int64(opened.Sub(s.start)) < s.tainted.Load()
}

// Stalled reports whether the process was frozen for some seconds while the call's connection was
// open. A client on another host may have given the call up since.
func (c *Call) Stalled() bool {
	r := c.request
	return r != nil && r.conn.server.stalls.spanned(r.conn.opened)
}

// Disconnect closes the call's connection. A client that still waits for answers connects again and
// repeats its calls.
func (c *Call) Disconnect() { c.request.conn.close() }
