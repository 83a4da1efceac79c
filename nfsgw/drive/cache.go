package drive

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"trinas/nfsgw/internal/writecache"
	"trinas/nfsgw/nbd"
)

// WriteBackPrefix, in front of an export's name, asks for a write cache. No volume's name has a colon.
const WriteBackPrefix = "writeback:"

// CachedName returns a new name for an export behind a write cache. A client uses it for one block device. Only that
// device finds the cache, so a disk that is attached again never gets the writes of an earlier one.
func CachedName(export string) string { return WriteBackPrefix + rand.Text() + ":" + export }

// cachePrefix matches what asks for a cache in a name. The token is missing if release 0.7.0 has started the guest.
var cachePrefix = regexp.MustCompile(`^` + WriteBackPrefix + `(?:([A-Za-z0-9]{1,64}):)?`)

func splitCachedName(name string) (export, token string, writeBack bool) {
	if m := cachePrefix.FindStringSubmatch(name); m != nil {
		return name[len(m[0]):], m[1], true
	}
	return name, "", false
}

// lastFlushWait bounds the flush for a client that has closed its disk without one.
const lastFlushWait = 5 * time.Second

// The causes of a cache's end.
var (
	errDiskClosed   = errors.New("the disk was closed")
	errProcessEnded = errors.New("the process has ended")
)

// cacheID names a block device of a process.
type cacheID struct {
	holderID
	token string
}

func (d *disk) cacheID() cacheID { return cacheID{d.holder(), d.token} }

// cacheSuffix, after Options.HoldersFile, names a cache's file by its volume, image and process. "_" and a token may follow.
const cacheSuffix = ".cache-%d-%d-%d-%d"

func (s *Server) cachePath(id cacheID) string {
	path := s.opt.HoldersFile + fmt.Sprintf(cacheSuffix, id.vol, id.file, id.PID, id.Started)
	if id.token != "" {
		path += "_" + id.token
	}
	return path
}

// awaitClosingCaches lets the caches of clients that have left an image end before the next client opens it.
func (s *Server) awaitClosingCaches(ctx context.Context, i *image) {
	var closing []*disk
	s.mu.Lock()
	for d := range i.disks {
		if d.cache != nil && d.conn.Left() {
			closing = append(closing, d)
		}
	}
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, lastFlushWait)
	defer cancel()
	for _, d := range closing {
		select {
		case <-d.closed:
		case <-ctx.Done(): // the next attachment revokes their writes
		}
	}
}

// findCache sets d.cache if d has asked for a cache. It ends the caches of the process's earlier block devices for the
// image. The image's lock and Server.mu are held.
func (d *disk) findCache() error {
	s, id := d.server, d.cacheID()
	if err := s.ctx.Err(); err != nil { // the files belong to the next run
		return err
	}
	if d.writeBack {
		d.cache = s.caches[id]
	}
	cached := d.cache != nil || d.writeBack && d.writable && s.opt.HoldersFile != ""
	if cached && id.PID == 0 { // it may have a cache that we cannot find
		return fmt.Errorf("%s: the agent cannot see the client's process in /proc, so it cannot cache its writes: "+
			"use another cache mode for this disk", d.name)
	}
	for other := range d.image.disks {
		if (cached || other.cache != nil) && other.holder() == id.holderID && other.stage.Load() != superseded {
			return fmt.Errorf("%s is already open in process %d, and a write cache allows only one connection: close the other one", d.name, id.PID)
		}
	}
	s.discardCaches(errDiskClosed, func(other cacheID) bool { return other.holderID == id.holderID && s.caches[other] != d.cache })
	if cached && d.cache == nil {
		cache, err := writecache.Create(s.cachePath(id), &s.cacheBudget, s.opt.Log.With("pid", id.PID, "export", d.name))
		if err != nil {
			s.opt.Log.Warn("a guest's disk has no write cache, so each write waits for a majority",
				"event", "write-cache-missing", "export", d.name, "cause", err)
			return nil
		}
		d.cache, s.caches[id] = cache, cache
	}
	if cached && !d.writable {
		d.cache.Discard(writecache.ErrFenced)
	}
	return nil
}

// cachedDisk is a disk behind its cache (nbd.Export).
type cachedDisk struct {
	*writecache.Conn
	disk *disk
}

// Close ends the cache if the client has closed the disk, and empties it if the agent stops. What remains is sent when
// the client reconnects.
func (c cachedDisk) Close() error {
	s := c.disk.server
	s.mu.Lock()
	stopping := s.closing
	s.mu.Unlock()
	switch {
	case c.disk.conn.Disconnected() && c.disk.writable: // QEMU also sends DISC if a reconnection is read-only, and tries again
		c.end()
	case stopping && !c.disk.conn.Left():
		_ = c.Flush(s.ctx) // the guest's own FLUSH reports a failure
	}
	return c.Conn.Close()
}

func (c cachedDisk) end() {
	s := c.disk.server
	ctx, cancel := context.WithTimeout(s.ctx, lastFlushWait)
	defer cancel()
	c.Finish(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	if id := c.disk.cacheID(); s.connectionsTo(id) == 1 { // a second one has opened the same name again
		s.removeCache(id, errDiskClosed)
	}
}

// BeforeActivation must succeed before this node activates an image. If the image is not active here now, another node
// may have written it. Cached writes are then discarded, because the activation would let them overwrite newer data.
func (s *Server) BeforeActivation(ctx context.Context, name string) error {
	err := s.discardIfInactive(ctx, name)
	if s.ctx.Err() != nil { // closed caches look empty, and the next run replays their files
		return fmt.Errorf("activate %s: the agent is stopping: try again when it is back", name)
	}
	return err
}

func (s *Server) discardIfInactive(ctx context.Context, name string) error {
	if s.cacheBudget.UsedBytes() == 0 {
		return nil
	}
	r := unknown
	f, err := s.find(ctx, name)
	if err == nil {
		r, err = s.rightTo(ctx, &f)
	}
	if r == writable || errors.Is(err, nbd.ErrNoExport) {
		return nil
	}
	if err == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.discardCaches(writecache.ErrFenced, func(id cacheID) bool { return id.imageID == f.imageID })
	}
	return err
}

// connectionsTo counts the connections that use a cache, or are about to. s.mu is held.
func (s *Server) connectionsTo(id cacheID) (count int) {
	if i := s.images[id.imageID]; i != nil {
		for d := range i.disks {
			if d.cache != nil && d.cacheID() == id {
				count++
			}
		}
	}
	return count
}

// discardCaches drops the writes of caches whose block device may still exist. Those that had writes stay as lost ones,
// so that such a device gets errors instead of older bytes. The empty caches of closed disks end. s.mu is held.
func (s *Server) discardCaches(cause error, match func(cacheID) bool) {
	for id, cache := range s.caches {
		if !match(id) {
			continue
		}
		if cache.Discard(cause); !cache.IsLost() && s.connectionsTo(id) == 0 && cause == errDiskClosed {
			s.removeCache(id, cause)
		}
	}
}

// removeCache needs s.mu. After Shutdown, the files belong to the next run.
func (s *Server) removeCache(id cacheID, cause error) {
	if s.ctx.Err() == nil {
		s.caches[id].Remove(cause)
		delete(s.caches, id)
	}
}

// removeUnownedCaches removes the caches of processes that have ended. s.mu is held.
func (s *Server) removeUnownedCaches() {
	for id := range s.caches {
		if s.connectionsTo(id) == 0 && !id.runs() {
			s.removeCache(id, errProcessEnded)
		}
	}
}

// loadCaches loads the caches that an earlier run has left. expected are those that the holders' file names.
func (s *Server) loadCaches(expected map[cacheID]bool) {
	entries, _ := os.ReadDir(filepath.Dir(s.opt.HoldersFile)) // in case the holders could not be saved
	for _, e := range entries {
		var id cacheID
		suffix := strings.TrimSuffix(strings.TrimPrefix(e.Name(), filepath.Base(s.opt.HoldersFile)), ".new")
		suffix, id.token, _ = strings.Cut(suffix, "_")
		_, err := fmt.Sscanf(suffix, cacheSuffix, &id.vol, &id.file, &id.PID, &id.Started)
		if err == nil && filepath.Base(s.cachePath(id)) == e.Name() {
			expected[id] = true
		}
	}
	for id := range expected {
		if s.caches[id] = writecache.Load(s.cachePath(id), &s.cacheBudget, s.opt.Log.With("pid", id.PID)); s.caches[id].IsDirty() {
			s.away[id.holderID] = true
		}
	}
	s.removeUnownedCaches()
}

// closeCaches leaves the caches to the next run, which does not wait for requests that hang on a dead disk. s.ctx has
// ended, so no client hears the errors of a closed cache.
func (s *Server) closeCaches() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, cache := range s.caches {
		cache.Close()
	}
}
