package drive

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"trinas/nfsgw/internal/writecache"
	"trinas/nfsgw/nbd"
)

// WriteBackPrefix, in front of an export's name, asks for a write cache. No volume's name has a colon.
const WriteBackPrefix = "writeback:"

// cacheSuffix, after Options.HoldersFile, names a cache's file by its volume, image and process.
const cacheSuffix = ".cache-%d-%d-%d-%d"

func (s *Server) cachePath(h holderID) string {
	return s.opt.HoldersFile + fmt.Sprintf(cacheSuffix, h.vol, h.file, h.PID, h.Started)
}

func (s *Server) cacheLog(h holderID) *slog.Logger {
	return s.opt.Log.With("pid", h.PID)
}

// findCache sets d.cache if d has asked for a cache, or if its process already has one. The image's lock is held.
func (d *disk) findCache() error {
	s, h := d.server, d.holder()
	s.mu.Lock()
	defer s.mu.Unlock()
	if d.cache = s.caches[h]; d.cache == nil && (!d.writeBack || !d.writable || s.opt.HoldersFile == "") {
		return nil
	}
	if err := s.ctx.Err(); err != nil { // the files belong to the next run
		return err
	}
	if h.PID == 0 { // it may have a cache that we cannot find
		return fmt.Errorf("%s: the agent cannot see the client's process in /proc, so it cannot cache its writes: "+
			"use another cache mode for this disk", d.name)
	}
	for other := range d.image.disks {
		if other.holder() == h && other.stage.Load() != superseded {
			return fmt.Errorf("%s is already open in process %d, and a write cache allows only one connection: close the other one", d.name, h.PID)
		}
	}
	if d.cache == nil {
		cache, err := writecache.Create(s.cachePath(h), &s.cacheBudget, s.cacheLog(h).With("export", d.name))
		if err != nil {
			s.opt.Log.Warn("a guest's disk has no write cache, so each write waits for a majority",
				"event", "write-cache-missing", "export", d.name, "cause", err)
			return nil
		}
		d.cache, s.caches[h] = cache, cache
	}
	if !d.writable {
		d.cache.Discard(writecache.ErrFenced)
	}
	return nil
}

// cachedDisk is a disk behind its cache (nbd.Export).
type cachedDisk struct {
	*writecache.Conn
	disk *disk
}

// Close empties the cache if the agent stops. What remains is sent when the client reconnects.
func (c cachedDisk) Close() error {
	s := c.disk.server
	s.mu.Lock()
	stopping := s.closing
	s.mu.Unlock()
	if stopping && !c.disk.conn.Left() {
		_ = c.Flush(s.ctx) // the guest's own FLUSH reports a failure
	}
	return c.Conn.Close()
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
		s.discardCaches(writecache.ErrFenced, func(h holderID) bool { return h.imageID == f.imageID })
	}
	return err
}

func (s *Server) discardCaches(cause error, match func(holderID) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for h, cache := range s.caches {
		if match(h) {
			cache.Discard(cause)
		}
	}
}

// removeUnownedCaches removes the caches of processes that have ended. s.mu is held.
func (s *Server) removeUnownedCaches() {
	for h, cache := range s.caches {
		if !cache.IsConnected() && !h.runs() {
			cache.Close()
			writecache.Remove(s.cachePath(h), s.cacheLog(h))
			delete(s.caches, h)
		}
	}
}

// loadCaches loads the caches that an earlier run has left. expected are those that the holders' file names.
func (s *Server) loadCaches(expected map[holderID]bool) {
	entries, _ := os.ReadDir(filepath.Dir(s.opt.HoldersFile)) // in case the holders could not be saved
	for _, e := range entries {
		var h holderID
		suffix := strings.TrimPrefix(e.Name(), filepath.Base(s.opt.HoldersFile))
		_, err := fmt.Sscanf(suffix, cacheSuffix, &h.vol, &h.file, &h.PID, &h.Started)
		if err == nil && filepath.Base(s.cachePath(h)) == e.Name() {
			expected[h] = true
		}
	}
	for h := range expected {
		if !h.runs() {
			writecache.Remove(s.cachePath(h), s.cacheLog(h))
			continue
		}
		if s.caches[h] = writecache.Load(s.cachePath(h), &s.cacheBudget, s.cacheLog(h)); s.caches[h].IsDirty() {
			s.away[h] = true
		}
	}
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
