package rpc

import (
	"sync/atomic"
	"time"
)

// While this process is frozen, a client on another host may move to another node, repeat its calls
// there, and then overwrite the data that they wrote. The calls that it left here, in memory or in
// the kernel's buffers, must not be executed afterwards. A gap between the ticks of Server.sweep
// reveals such a stall.
const (
	stallLimit = 3 * sweepPeriod // a longer gap between two ticks is a stall
	stallGrace = time.Second     // the time to accept the connections that the kernel queued during a stall
)

// stalls detects stalls of the process. Its times are nanoseconds since start.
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
	// Load ticked before tainted, because tick stores them in the opposite order.
	late := time.Since(s.start)-time.Duration(s.ticked.Load()) > stallLimit
	return late || int64(opened.Sub(s.start)) < s.tainted.Load()
}

// Stalled reports whether the process was frozen for several seconds while the call's connection
// was open. A client on another host may have abandoned the call since.
func (c *Call) Stalled() bool {
	r := c.request
	return r != nil && r.conn.server.stalls.spanned(r.conn.opened)
}

// Disconnect closes the call's connection. A client that still waits for answers connects again and
// repeats its calls.
func (c *Call) Disconnect() { c.request.conn.close() }
