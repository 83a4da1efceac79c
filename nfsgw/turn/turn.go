// Package turn decides which goroutine reads a connection. Only one goroutine at a time has that
// role, which is called the turn.
//
// If a client sends its requests one at a time, the reading goroutine serves each request inline,
// and resumes reading after the reply. This avoids waking another goroutine for each request, and
// avoids reads before any data has arrived. If a request takes more than a short time, for whatever
// reason, the turn passes to another goroutine.
//
// It must never let two goroutines read one connection, and never leave a connection without a
// reader.
//
// Floor 0.
package turn

import (
	"net"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// Alone is the number of consecutive requests that must arrive one at a time before the next
	// one is served inline.
	Alone = 16
	// Patience limits how long an inline request keeps the turn. The turn passes to another
	// goroutine after at least Patience, and at most twice that.
	Patience = 5 * time.Millisecond
)

// Turn tracks which goroutine reads one connection. Only the goroutine that holds the turn may call
// its methods. The exception is Count, which any goroutine may call.
type Turn struct {
	raw         syscall.RawConn // nil if the connection has no socket to check for unread data
	checkUnread func(fd uintptr)
	hasUnread   bool // the result of the last checkUnread

	count atomic.Uint64 // odd while a request is served inline; only then can the turn pass
	// armed is true while the timer is set. The timer stays set from one request to the next,
	// because setting it may cost a system call.
	armed atomic.Bool
	timer *time.Timer
	seen  uint64 // the value of count when the timer last fired

	patience time.Duration
	take     func()
}

// Init must be called once, before any other method. If an inline request takes too long (see
// Patience), take is called in a new goroutine. That goroutine then holds the turn, and must
// continue to read the connection.
func (t *Turn) Init(nc net.Conn, patience time.Duration, take func()) {
	if sc, ok := nc.(syscall.Conn); ok {
		t.raw, _ = sc.SyscallConn() // fails only if nc is closed, which the reader will notice
	}
	t.checkUnread = func(fd uintptr) {
		n, err := unix.IoctlGetInt(int(fd), unix.SIOCINQ)
		t.hasUnread = err != nil || n > 0
	}
	t.patience, t.take = patience, take
	t.timer = time.AfterFunc(time.Hour, t.onTimer)
	t.timer.Stop()
}

// CanLook reports whether the connection has a socket that HasMore can check. If it has none, the
// caller must not serve requests inline.
func (t *Turn) CanLook() bool { return t.raw != nil }

// HasMore reports whether the socket holds unread data. It also returns true if the check fails.
func (t *Turn) HasMore() bool { return t.raw.Control(t.checkUnread) != nil || t.hasUnread }

// Control calls do with the file descriptor of the connection's socket.
func (t *Turn) Control(do func(fd uintptr)) error { return t.raw.Control(do) }

// Count returns a counter that increases with each request that is served inline.
func (t *Turn) Count() uint64 { return t.count.Load() }

// BeginInline marks the start of work that may block. The turn may pass to another goroutine until
// the caller passes the result to EndInline.
func (t *Turn) BeginInline() (began uint64) {
	began = t.count.Add(1)
	if t.armed.CompareAndSwap(false, true) {
		t.timer.Reset(t.patience)
	}
	return began
}

// EndInline marks the end of that work, and reports whether the caller still holds the turn. If it
// does not, another goroutine now owns the reader's state, and the caller must not touch it.
func (t *Turn) EndInline(began uint64) bool { return t.count.CompareAndSwap(began, began+1) }

// onTimer runs when the timer fires. It takes over the turn if the same inline work was already
// running when the timer last fired.
func (t *Turn) onTimer() {
	n := t.count.Load()
	if n%2 == 1 && n == t.seen && t.count.CompareAndSwap(n, n+1) {
		t.armed.Store(false)
		t.take()
		return
	}
	t.seen = n
	if n%2 == 0 {
		t.armed.Store(false)
		// A request that has just begun may have seen armed as true, and so not set the timer.
		if t.count.Load()%2 == 0 || !t.armed.CompareAndSwap(false, true) {
			return
		}
	}
	t.timer.Reset(t.patience)
}
