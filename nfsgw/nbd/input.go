package nbd

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"time"
)

const (
	// aheadBytes is the size of the read-ahead buffer. One system call can read several requests,
	// or a 4 KiB write and the header of the next request.
	aheadBytes = 16 << 10
	// smallBytes is the largest payload that is read through the read-ahead buffer. Up to this
	// size, copying is cheaper than another system call.
	smallBytes = aheadBytes / 2
)

// input reads from a connection. Only one goroutine at a time may use it, but any may call stop.
type input struct {
	nc       net.Conn
	ahead    []byte
	from, to int           // ahead[from:to] has been read but not consumed
	timeout  time.Duration // the time limit for a partial request; may expire after half of it

	// end is a fixed deadline that applies even if no part of a message has arrived. The handshake
	// uses it. Zero means no such deadline.
	end time.Time

	deadline time.Time // the current read deadline

	mu      sync.Mutex // serializes stop and setDeadline
	stopped bool
}

// errStopped says that stop was called.
var errStopped = errors.New("connection is being closed")

// stop ends reading immediately and permanently. Any goroutine may call it.
func (in *input) stop() {
	in.mu.Lock()
	in.stopped = true
	_ = in.nc.SetReadDeadline(time.Unix(1, 0))
	in.mu.Unlock()
}

// setDeadline sets the read deadline. It has no effect after stop.
func (in *input) setDeadline(t time.Time) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if !in.stopped {
		in.deadline = t
		_ = in.nc.SetReadDeadline(t)
	}
}

func (in *input) isStopped() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.stopped
}

// buffered returns the number of bytes that have been read ahead.
func (in *input) buffered() int { return in.to - in.from }

// take consumes and returns n bytes, at most len(ahead). They are valid until the next call. begun
// means that they continue a message that has partly arrived. If the client disconnects between
// messages, the error is io.EOF.
func (in *input) take(n int, begun bool) ([]byte, error) {
	for armed := false; in.buffered() < n; {
		// Set the deadline only once, so that a client cannot extend it by sending single bytes.
		if begun = begun || in.buffered() > 0; begun && !armed {
			in.armDeadline()
			armed = true
		}
		if err := in.fill(begun); err != nil {
			return nil, err
		}
	}
	b := in.ahead[in.from : in.from+n]
	in.from += n
	return b, nil
}

// read fills p with the next bytes. More than smallBytes are read directly into p.
func (in *input) read(p []byte) error {
	if len(p) <= smallBytes {
		b, err := in.take(len(p), true)
		copy(p, b)
		return err
	}
	n := copy(p, in.ahead[in.from:in.to])
	in.from += n
	if n == len(p) {
		return nil
	}
	in.armDeadline()
	_, err := io.ReadFull(in.nc, p[n:])
	return in.translateError(err, true)
}

// skip consumes n bytes.
func (in *input) skip(n int) error {
	if n > in.buffered() {
		in.armDeadline()
	}
	for {
		have := min(n, in.buffered())
		in.from += have
		if n -= have; n == 0 {
			return nil
		}
		if err := in.fill(true); err != nil {
			return err
		}
	}
}

// fill reads more data into the read-ahead buffer.
func (in *input) fill(begun bool) error {
	if in.from > 0 {
		in.to = copy(in.ahead, in.ahead[in.from:in.to])
		in.from = 0
	}
	for {
		if !in.end.IsZero() && !in.deadline.Equal(in.end) {
			in.setDeadline(in.end)
		}
		n, err := in.nc.Read(in.ahead[in.to:])
		in.to += n
		if n > 0 {
			return nil
		}
		if errors.Is(err, os.ErrDeadlineExceeded) && !begun && in.end.IsZero() && !in.isStopped() {
			in.setDeadline(time.Time{}) // the deadline belonged to an earlier request
			continue
		}
		return in.translateError(err, begun)
	}
}

// armDeadline ensures that a read deadline is set. Setting one updates a timer, so it is extended
// only after half of the timeout has passed.
func (in *input) armDeadline() {
	if !in.end.IsZero() {
		return
	}
	if now := time.Now(); in.deadline.Sub(now) < in.timeout/2 {
		in.setDeadline(now.Add(in.timeout))
	}
}

// translateError converts a read error into the error to report. begun means that a message has
// partly arrived.
func (in *input) translateError(err error, begun bool) error {
	switch {
	case err == nil:
		return nil
	case in.isStopped():
		return errStopped
	case errors.Is(err, io.EOF) && begun:
		return io.ErrUnexpectedEOF
	case errors.Is(err, os.ErrDeadlineExceeded):
		return fmt.Errorf("%w: the client sends nothing, or half a request", err)
	}
	return err
}

// peek waits for more data, without consuming it. It fails if the client disconnects or the read
// deadline expires.
func (in *input) peek() error {
	if in.to == len(in.ahead) {
		return nil // the buffer is full, so a disconnect cannot be detected
	}
	n, err := in.nc.Read(in.ahead[in.to:])
	in.to += n
	return err
}
