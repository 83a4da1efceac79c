// Package writecache is the volatile write cache of one open disk. It acknowledges a write once that is in a
// file on a tmpfs, which outlives the agent, and then passes it on to the volume. nfsgw/DESIGN.md has the rules.
//
// It must never answer a FLUSH before the volume has all earlier writes, and never let the process read older bytes
// than it has written.
//
// Floor 2.
package writecache

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"trinas/nfsgw/nbd"
)

// fullBytes is the amount of data at which a cache takes no further write. QEMU has as much in flight without a cache.
const fullBytes = 16 << 20

// ErrFenced is how a disk refuses a write if another node may have changed the image.
var ErrFenced = fmt.Errorf("the image is no longer active on this node: %w", syscall.EIO)

// Budget bounds the memory of all caches of a node.
type Budget struct {
	LimitBytes int64
	usedBytes  atomic.Int64
}

// UsedBytes returns the memory that cached writes take now.
func (b *Budget) UsedBytes() int64 { return b.usedBytes.Load() }

// memoryFor returns the memory of a cached write: its data in the file and in the heap, and its sender's stack.
func memoryFor(dataBytes int) int64 { return 2*int64(dataBytes) + 32<<10 }

// change is a cached write, or a request that bypasses the cache and is in flight.
type change struct {
	offset, end int64
	buffer      []byte   // nbd.Headroom and then the data; nil unless it is cached
	slot        int      // in the file
	attempt     *attempt // nil unless it is in flight
	failed      bool     // an attempt has failed
}

// attempt is one request to the volume.
type attempt struct {
	done chan struct{}
	err  error // of a cached write; valid once done is closed
}

func newWrite(offset int64, length int) *change {
	return &change{offset: offset, end: offset + int64(length), buffer: make([]byte, nbd.Headroom+length)}
}

func (c *change) isCached() bool                  { return c.buffer != nil }
func (c *change) data() []byte                    { return c.buffer[nbd.Headroom:] }
func (c *change) overlaps(offset, end int64) bool { return c.offset < end && offset < c.end }

// Cache holds the writes that were acknowledged to a process, and that the volume may still lack. It lasts until that
// process closes the disk. One connection at a time uses it.
type Cache struct {
	path   string
	budget *Budget
	log    *slog.Logger
	inUse  chan struct{} // holds a value while there is a Conn

	mu   sync.Mutex
	file *file // nil once the cache is lost or closed: every request then fails
	loss error // why it is lost, until a connection has logged that
	// Invariant: no two changes overlap. So they can be sent in any order, and more than once.
	changes     []*change // the oldest first
	writes      int       // those of changes that are cached
	bytes       int       // their data
	stopSending context.CancelFunc
}

func newCache(path string, budget *Budget, log *slog.Logger) *Cache {
	return &Cache{path: path, budget: budget, log: log, inUse: make(chan struct{}, 1), stopSending: func() {}}
}

// Create returns an empty cache.
func Create(path string, budget *Budget, log *slog.Logger) (c *Cache, err error) {
	c = newCache(path, budget, log)
	if c.file, err = createFile(path); err != nil {
		return nil, err
	}
	return c, nil
}

// Load returns the cache that an earlier run of the agent has left. If its file is missing or damaged, the cache is lost.
func Load(path string, budget *Budget, log *slog.Logger) *Cache {
	c := newCache(path, budget, log)
	f, writes, err := openFile(path)
	if err != nil {
		c.lose(err)
		return c
	}
	c.file = f
	for _, w := range writes {
		budget.usedBytes.Add(memoryFor(len(w.data())))
		c.insert(w)
	}
	return c
}

// IsConnected reports whether the cache has a Conn.
func (c *Cache) IsConnected() bool { return len(c.inUse) > 0 }

// IsDirty reports whether the cache holds writes.
func (c *Cache) IsDirty() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.writes > 0
}

// IsLost reports whether every request fails.
func (c *Cache) IsLost() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.file == nil
}

// Discard drops the cached writes. If there were any, the cache is lost.
func (c *Cache) Discard(cause error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.writes > 0 {
		c.logDropped(cause)
		c.lose(cause)
	}
}

// Remove drops the cached writes and the file, once no connection can ask for them again.
func (c *Cache) Remove(cause error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.writes > 0 {
		c.logDropped(cause)
	}
	c.close()
	_ = os.Remove(c.path) // otherwise the next run of the agent removes it
}

// Close frees the memory, and keeps the file.
func (c *Cache) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.close()
}

// The remaining methods need mu.

func (c *Cache) close() {
	c.stopSending()
	for len(c.changes) > 0 {
		c.delete(c.changes[0])
	}
	if c.file != nil {
		_ = c.file.Close()
		c.file = nil
	}
}

// lose makes every request fail from now on. The empty file tells later runs of the agent the same.
func (c *Cache) lose(cause error) {
	c.close()
	if c.loss = errors.Join(cause, os.WriteFile(c.path, nil, 0o600)); c.IsConnected() {
		c.logLoss()
	}
}

// logLoss is for a cache with a connection. Without one, the guest may have closed the disk, and then needs no restart.
func (c *Cache) logLoss() {
	if c.loss != nil {
		c.log.Error("a guest's unflushed writes are lost, so its disk answers only with errors: stop the guest, "+
			"and start it again unless it runs on another node", "event", "write-cache-lost", "cause", c.loss)
		c.loss = nil
	}
}

func (c *Cache) logDropped(cause error) {
	c.log.Warn("an image may lack its last unflushed writes, as after a power cut; after a disk move, that concerns only the old image",
		"event", "write-cache-dropped", "writes", c.writes, "cause", cause)
}

// add caches a write. It returns false if the cache, the budget or the tmpfs is full.
func (c *Cache) add(offset int64, p []byte) bool {
	if c.writes == slots || c.bytes >= fullBytes {
		return false
	}
	if c.budget.usedBytes.Add(memoryFor(len(p))) <= c.budget.LimitBytes {
		w := newWrite(offset, len(p))
		copy(w.data(), p)
		if c.file.add(w) == nil {
			c.insert(w)
			return true
		}
	}
	c.budget.usedBytes.Add(-memoryFor(len(p)))
	return false
}

// insert records a write that is in the file and in the budget.
func (c *Cache) insert(w *change) {
	c.changes, c.writes, c.bytes = append(c.changes, w), c.writes+1, c.bytes+len(w.data())
}

// delete forgets a change, unless close has done that.
func (c *Cache) delete(gone *change) {
	at := slices.Index(c.changes, gone)
	if at < 0 {
		return
	}
	c.changes = slices.Delete(c.changes, at, at+1)
	if gone.isCached() {
		c.writes, c.bytes = c.writes-1, c.bytes-len(gone.data())
		c.budget.usedBytes.Add(-memoryFor(len(gone.data())))
	}
}

// filter returns the matching changes, the oldest first.
func (c *Cache) filter(match func(*change) bool) (found []*change) {
	for _, candidate := range c.changes {
		if match(candidate) {
			found = append(found, candidate)
		}
	}
	return found
}
