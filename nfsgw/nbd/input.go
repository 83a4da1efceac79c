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
	// aheadBytes is what a connection reads ahead: several requests, or a 4 KiB write with the next
	// one's head, in one system call.
	aheadBytes = 16 << 10
	// smallBytes: data up to here is read ahead and copied; that is less than another system call.
	smallBytes = aheadBytes / 2
)

// input reads a connection. One goroutine at a time uses it, but for stop.
type input struct {
	nc       net.Conn
	ahead    []byte
	from, to int           // what of ahead has been read and not consumed
	timeout  time.Duration // how long at most, and half of how long at least, a request may take that has begun

	// end is the time by which what is awaited must have come, whether it has begun or not; zero:
	// no limit.
	end time.Time

	deadline time.Time // in force

	mu      sync.Mutex // orders stop against the reader's deadlines
	stopped bool
}

// errStopped says that stop was called.
var errStopped = errors.New("connection is being closed")

// stop ends the reading, now and permanently. Anybody may call it.
func (in *input) stop() {
	in.mu.Lock()
	in.stopped = true
	_ = in.nc.SetReadDeadline(time.Unix(1, 0))
	in.mu.Unlock()
}

// setDeadline changes the time at which reading ends, unless that has been stopped.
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

// buffered is how many bytes are here already.
func (in *input) buffered() int { return in.to - in.from }

// take consumes n bytes, at most len(ahead), and returns them; they are valid until the next call.
// begun says that they belong to something of which a part has come. Where nothing has, and the
// client has left, the error is io.EOF.
func (in *input) take(n int, begun bool) ([]byte, error) {
	for armed := false; in.buffered() < n; {
		// Once only: a client that sends a byte now and then must not gain time by each.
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

// read fills p with what comes next. Data that is not small is read into its place.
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

// fill reads more, once.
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
			in.setDeadline(time.Time{}) // left over from a request: nothing is late now
			continue
		}
		return in.translateError(err, begun)
	}
}

// armDeadline sees to a deadline. Setting one costs a timer: it is moved only when half of it has passed.
func (in *input) armDeadline() {
	if !in.end.IsZero() {
		return
	}
	if now := time.Now(); in.deadline.Sub(now) < in.timeout/2 {
		in.setDeadline(now.Add(in.timeout))
	}
}

// translateError says what an error means when something has begun or not.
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

// peek waits until more has come, whatever it is: an error says that the client has left.
func (in *input) peek() error {
	if in.to == len(in.ahead) {
		return nil // it has said much already, and is not watched any more
	}
	n, err := in.nc.Read(in.ahead[in.to:])
	in.to += n
	return err
}
