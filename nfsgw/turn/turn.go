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
	// Alone is after how many requests in a row without company the next one is served in turn.
	Alone = 16
	// Patience is how long at least, and half of how long at most, a request keeps the turn.
	Patience = 5 * time.Millisecond
)

// Turn is a connection's. Only who has it calls its methods, but for Count.
type Turn struct {
	raw         syscall.RawConn // nil: nobody can look whether there is more to be read
	checkUnread func(fd uintptr)
	hasUnread   bool // look's result

	count atomic.Uint64 // odd: who has the turn serves a request, and may lose it
	armed atomic.Bool   // the alarm is set; it stays so from one request to the next, since setting it may be a system call
	timer *time.Timer
	seen  uint64 // count, when the alarm last went off

	patience time.Duration
	take     func()
}

// Init is called once, before the rest. take is run by a goroutine of its own when the turn has passed to that: it reads on.
func (t *Turn) Init(nc net.Conn, patience time.Duration, take func()) {
	if sc, ok := nc.(syscall.Conn); ok {
		t.raw, _ = sc.SyscallConn() // else it is closed, which the reader will see
	}
	t.checkUnread = func(fd uintptr) {
		n, err := unix.IoctlGetInt(int(fd), unix.SIOCINQ)
		t.hasUnread = err != nil || n > 0
	}
	t.patience, t.take = patience, take
	t.timer = time.AfterFunc(time.Hour, t.onTimer)
	t.timer.Stop()
}

// CanLook reports whether HasMore can tell. Else nothing is to be served in turn.
func (t *Turn) CanLook() bool { return t.raw != nil }

// HasMore reports whether the client has sent more that was not read.
func (t *Turn) HasMore() bool { return t.raw.Control(t.checkUnread) != nil || t.hasUnread }

// Control does something to the connection's socket.
func (t *Turn) Control(do func(fd uintptr)) error { return t.raw.Control(do) }

// Count grows with each request that is served in turn.
func (t *Turn) Count() uint64 { return t.count.Load() }

// BeginInline begins what may take long.
func (t *Turn) BeginInline() (began uint64) {
	began = t.count.Add(1)
	if t.armed.CompareAndSwap(false, true) {
		t.timer.Reset(t.patience)
	}
	return began
}

// EndInline ends it; false: the turn has passed, and with it all that is the reader's.
func (t *Turn) EndInline(began uint64) bool { return t.count.CompareAndSwap(began, began+1) }

// onTimer is run by the alarm. It takes the turn if the same request has had it since the last time.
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
		// Who began a request just now may have seen the alarm as set.
		if t.count.Load()%2 == 0 || !t.armed.CompareAndSwap(false, true) {
			return
		}
	}
	t.timer.Reset(t.patience)
}
