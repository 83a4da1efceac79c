package vm

import (
	"errors"
	"net"
	"slices"
	"sync"
	"time"
)

// Console is a machine's serial line, and what the machine has written to it.
type Console struct {
	ended chan struct{} // closed when nothing more comes

	mu     sync.Mutex
	conn   net.Conn // nil before QEMU has connected
	chunks []Chunk
}

// Chunk is what came at once.
type Chunk struct {
	At    time.Time
	Bytes []byte
}

// maxConsoleBytes bounds what is kept; what comes after it is dropped.
const maxConsoleBytes = 16 << 20

// follow takes what the one who connects to l sends, until it ends. It always reads: QEMU waits for a
// serial line that nobody reads.
func follow(l net.Listener) *Console {
	c := &Console{ended: make(chan struct{})}
	go func() {
		defer close(c.ended)
		conn, err := l.Accept()
		if err != nil {
			return // QEMU has ended before
		}
		defer conn.Close()
		c.mu.Lock()
		c.conn = conn
		c.mu.Unlock()
		b, total := make([]byte, 4096), 0
		for {
			n, err := conn.Read(b)
			if total += n; n > 0 && total <= maxConsoleBytes {
				c.mu.Lock()
				c.chunks = append(c.chunks, Chunk{time.Now(), slices.Clone(b[:n])})
				c.mu.Unlock()
			}
			if err != nil {
				return
			}
		}
	}()
	return c
}

// Chunks are all that have come so far.
func (c *Console) Chunks() []Chunk {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clip(c.chunks)
}

// Tell sends the machine a line.
func (c *Console) Tell(line string) error {
	c.mu.Lock()
	conn := c.conn
	c.mu.Unlock()
	if conn == nil {
		return errors.New("the machine has no serial line yet")
	}
	_, err := conn.Write([]byte(line + "\n"))
	return err
}
