package writecache

import (
	"cmp"
	"context"
	"errors"
	"math"
	"sync"
	"syscall"
	"time"

	"trinas/nfsgw/internal/workers"
	"trinas/nfsgw/nbd"
	"trinas/replica/disk"
)

// Cached writes are sent in batches, so that a few writes and their FLUSH cost one sync.
const (
	batchBytes = 256 << 10
	batchDelay = 2 * time.Millisecond
)

// Conn is a disk with its cache, as one connection uses it (nbd.Export).
type Conn struct {
	cache   *Cache
	disk    nbd.Export
	ctx     context.Context // of the cached writes in flight
	senders workers.Pool
	sending sync.WaitGroup
	timer   *time.Timer

	unsentBytes int // guarded by cache.mu
}

// Connect waits until the previous Conn is closed, and then sends what that has left. The Conn closes disk.
//
// disk must make each change durable before it returns. If the outcome is unknown, it must return nbd.ErrNoReply,
// and that change must not take effect after the next Connect.
func (c *Cache) Connect(ctx context.Context, disk nbd.Export) (*Conn, error) {
	select {
	case c.inUse <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.logLoss()
	conn := &Conn{cache: c, disk: disk}
	conn.ctx, c.stopSending = context.WithCancel(context.Background())
	conn.timer = time.AfterFunc(0, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		conn.send()
	})
	return conn, nil
}

// Close cancels the writes in flight. They stay in the cache.
func (c *Conn) Close() error {
	c.cache.mu.Lock()
	c.cache.stopSending()
	c.cache.mu.Unlock()
	c.timer.Stop()
	c.sending.Wait()
	c.senders.Release()
	defer func() { <-c.cache.inUse }()
	return c.disk.Close()
}

// Write caches only whole blocks. A write to a part of a damaged block can fail permanently, and that error belongs to
// its own request.
func (c *Conn) Write(ctx context.Context, offset int64, p, buffer []byte, how nbd.Flags) error {
	end := offset + int64(len(p))
	cacheable := how&nbd.FUA == 0 && (offset|end)%disk.BlockBytes == 0 && len(p) <= slotBytes
	c.cache.mu.Lock()
	defer c.cache.mu.Unlock()
	for {
		// A write that has failed is repeated first, so that a guest pauses as soon as its volume is full.
		if err := c.awaitNone(ctx, func(other *change) bool { return other.overlaps(offset, end) || other.failed }); err != nil {
			return err
		}
		if cacheable && c.cache.add(offset, p) {
			c.sendSoon(len(p))
			return nil
		}
		if !cacheable || c.cache.writes == 0 { // never wait for the memory of other disks
			return c.bypass(offset, end, func() error { return c.disk.Write(ctx, offset, p, buffer, how) })
		}
		if err := c.await(ctx, c.cache.changes[:1]); err != nil {
			return err
		}
	}
}

// Zero bypasses the cache.
func (c *Conn) Zero(ctx context.Context, offset, length int64, how nbd.Flags) error {
	c.cache.mu.Lock()
	defer c.cache.mu.Unlock()
	if err := c.awaitNone(ctx, func(other *change) bool { return other.overlaps(offset, offset+length) }); err != nil {
		return err
	}
	return c.bypass(offset, offset+length, func() error { return c.disk.Zero(ctx, offset, length, how) })
}

// Flush returns once the volume has all writes that are cached now. After an error they are still cached, and the next
// Flush repeats them.
func (c *Conn) Flush(ctx context.Context) error {
	c.cache.mu.Lock()
	defer c.cache.mu.Unlock()
	return c.await(ctx, c.cache.filter((*change).isCached))
}

// Finish is the last Flush, for a client that has closed the disk. It does not repeat a write that has failed, because
// the image may have its next user by now.
func (c *Conn) Finish(ctx context.Context) {
	c.cache.mu.Lock()
	defer c.cache.mu.Unlock()
	if len(c.cache.filter(func(w *change) bool { return w.failed })) == 0 {
		_ = c.await(ctx, c.cache.filter((*change).isCached)) // Remove logs what is left
	}
}

// Read puts the cached writes over the volume's data. It does not wait for them, so it works on a full volume too.
func (c *Conn) Read(ctx context.Context, offset int64, p []byte) error {
	cached, err := c.cachedIn(offset, offset+int64(len(p))) // first: one may leave the cache after the volume was read
	if err != nil {
		return err
	}
	if err := c.disk.Read(ctx, offset, p); err != nil {
		return err
	}
	for _, w := range cached {
		copy(p[max(0, w.offset-offset):], w.data()[max(0, offset-w.offset):])
	}
	return nil
}

// Status counts cached writes as data. Otherwise a backup or a disk move would skip them.
func (c *Conn) Status(ctx context.Context, offset, length int64, extents *nbd.Extents) error {
	cached, err := c.cachedIn(offset, offset+length)
	if err != nil {
		return err
	}
	first := &change{offset: math.MaxInt64}
	for _, w := range cached {
		if w.offset < first.offset {
			first = w
		}
	}
	if first.offset > offset {
		return c.disk.Status(ctx, offset, min(length, first.offset-offset), extents)
	}
	extents.Add(min(length, first.end-offset), 0)
	return nil
}

func (c *Conn) cachedIn(offset, end int64) ([]*change, error) {
	c.cache.mu.Lock()
	defer c.cache.mu.Unlock()
	return c.cache.filter(func(w *change) bool { return w.isCached() && w.overlaps(offset, end) }), c.failure()
}

// store makes one attempt at a cached write.
func (c *Conn) store(w *change) {
	defer c.sending.Done()
	err := c.disk.Write(c.ctx, w.offset, w.data(), w.buffer, 0)
	c.cache.mu.Lock()
	defer c.cache.mu.Unlock()
	switch {
	case c.cache.file == nil:
	case errors.Is(err, ErrFenced):
		c.cache.lose(err)
	case err == nil:
		// While the file has it, it may be repeated after a restart. So it still holds back later changes.
		if err = c.cache.file.remove(w); err == nil {
			c.cache.delete(w)
		}
	}
	w.failed, w.attempt.err = err != nil, err
	c.endAttempt(w, err)
}

// The remaining methods need cache.mu. Those that wait release it meanwhile.

// failure returns the error that every request gets, or nil.
func (c *Conn) failure() error {
	switch {
	case c.cache.file == nil:
		return syscall.EIO
	case c.ctx.Err() != nil:
		return nbd.ErrNoReply
	}
	return nil
}

// endAttempt ends the connection after an unknown outcome, because that change could still overwrite a later one.
func (c *Conn) endAttempt(ended *change, err error) {
	if errors.Is(err, nbd.ErrNoReply) {
		c.cache.stopSending()
	}
	close(ended.attempt.done)
	ended.attempt = nil
}

// bypass changes a range that no other change overlaps.
func (c *Conn) bypass(offset, end int64, do func() error) (err error) {
	direct := &change{offset: offset, end: end, attempt: &attempt{done: make(chan struct{})}}
	c.cache.changes = append(c.cache.changes, direct)
	c.cache.mu.Unlock()
	defer func() {
		c.cache.mu.Lock()
		c.cache.delete(direct)
		c.endAttempt(direct, err)
	}()
	return do()
}

func (c *Conn) sendSoon(bytes int) {
	if c.unsentBytes += bytes; c.unsentBytes >= batchBytes {
		c.send()
	} else if c.unsentBytes == bytes {
		c.timer.Reset(batchDelay)
	}
}

// send starts an attempt at each cached write that is not in flight.
func (c *Conn) send() {
	if c.failure() != nil {
		return
	}
	c.unsentBytes = 0
	for _, w := range c.cache.changes {
		if w.attempt == nil {
			w.attempt = &attempt{done: make(chan struct{})}
			c.sending.Add(1)
			c.senders.Go(func() { c.store(w) })
		}
	}
}

// await waits for one attempt at each of the changes, and returns the first error of a cached write. It waits
// for the others too, because QEMU may close the disk after that error.
func (c *Conn) await(ctx context.Context, changes []*change) (first error) {
	if err := c.failure(); err != nil {
		return err
	}
	c.send()
	attempts := make([]*attempt, len(changes))
	for i := range changes {
		attempts[i] = changes[i].attempt
	}
	c.cache.mu.Unlock()
	defer c.cache.mu.Lock()
	for _, a := range attempts {
		select {
		case <-a.done:
		case <-ctx.Done():
			return ctx.Err()
		}
		first = cmp.Or(first, a.err)
	}
	return first
}

// awaitNone returns when no change matches.
func (c *Conn) awaitNone(ctx context.Context, match func(*change) bool) error {
	for {
		found := c.cache.filter(match)
		if len(found) == 0 {
			return c.failure()
		}
		if err := c.await(ctx, found); err != nil {
			return err
		}
	}
}
