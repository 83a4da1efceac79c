package drive

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"os"
	"slices"

	"trinas/replica/volume"
)

// Holder is a process that has an image open for writing. QEMU reconnects only when its guest makes
// a request. So a process whose connection the server has ended stays a holder for as long as it runs.
type Holder struct {
	Process
	Volume    volume.ID     `json:"volume"`
	File      volume.FileID `json:"file"`
	Connected bool          `json:"-"`
	Cached    bool          `json:"cached,omitempty"` // it has a write cache
	Token     string        `json:"token,omitempty"`  // of that cache (CachedName)
}

type holderID struct {
	imageID
	Process
}

// Holders lists the holders of a file, by process ID.
func (s *Server) Holders(vol volume.ID, file volume.FileID) []Holder {
	id := imageID{vol, file}
	return s.holders(func(other imageID) bool { return other == id })
}

// holders lists those of the wanted images.
func (s *Server) holders(wanted func(imageID) bool) (all []Holder) {
	connected := map[holderID]bool{}
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.away, func(h holderID, _ bool) bool { return wanted(h.imageID) && !h.runs() })
	for h := range s.away {
		if wanted(h.imageID) {
			connected[h] = false
		}
	}
	for id, i := range s.images {
		if !wanted(id) {
			continue
		}
		for d := range i.disks {
			if d.writable && !d.conn.Left() {
				connected[d.holder()] = true
			}
		}
	}
	s.removeUnownedCaches()
	tokens := map[holderID]string{} // findCache leaves a holder only one cache that works
	for id, cache := range s.caches {
		if wanted(id.imageID) && !cache.IsLost() {
			tokens[id.holderID] = id.token
		}
	}
	for h, is := range connected {
		token, cached := tokens[h]
		all = append(all, Holder{Process: h.Process, Volume: h.vol, File: h.file, Connected: is, Cached: cached, Token: token})
	}
	slices.SortFunc(all, func(a, b Holder) int { return cmp.Compare(a.PID, b.PID) })
	return all
}

// HasHolders reports whether any image may have one. It costs next to nothing.
func (s *Server) HasHolders() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.images)+len(s.away) > 0
}

// IfUnheld runs do unless a file has holders, and gives them. Nobody opens the file meanwhile.
func (s *Server) IfUnheld(ctx context.Context, vol volume.ID, file volume.FileID, do func() error) ([]Holder, error) {
	i := s.hold(imageID{vol, file})
	defer s.release(i)
	if err := i.lock(ctx); err != nil {
		return nil, err
	}
	defer i.unlock()
	if holders := s.Holders(vol, file); len(holders) > 0 {
		return holders, nil
	}
	return nil, do()
}

// Forget is told that a holder without a connection has closed the file, which the server cannot see.
func (s *Server) Forget(vol volume.ID, file volume.FileID, pid int) {
	closed := func(h holderID) bool { return h.imageID == imageID{vol, file} && h.PID == pid && s.away[h] }
	s.mu.Lock()
	s.discardCaches(errDiskClosed, func(id cacheID) bool { return closed(id.holderID) })
	maps.DeleteFunc(s.away, func(h holderID, _ bool) bool { return closed(h) })
	s.mu.Unlock()
	s.saveHolders()
}

// saveHolders writes Options.HoldersFile. It needs no sync: no process outlives the machine's run.
func (s *Server) saveHolders() {
	path := s.opt.HoldersFile
	if path == "" || s.ctx.Err() != nil { // after Shutdown, the file is the next server's
		return
	}
	s.saving.Lock()
	defer s.saving.Unlock()
	data, err := json.Marshal(s.holders(func(imageID) bool { return true }))
	if err == nil {
		err = os.WriteFile(path+".new", data, 0o600)
	}
	if err == nil {
		err = os.Rename(path+".new", path)
	}
	if err != nil {
		s.opt.Log.Debug("cannot record which processes have images open", "err", err)
	}
}

// loadHolders reads what an earlier run has saved.
func (s *Server) loadHolders() {
	if s.opt.HoldersFile == "" {
		return
	}
	var saved []Holder
	data, err := os.ReadFile(s.opt.HoldersFile)
	if err == nil {
		err = json.Unmarshal(data, &saved)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.opt.Log.Debug("cannot read which processes have images open", "err", err)
	}
	cached := map[cacheID]bool{}
	for _, h := range saved {
		id := holderID{imageID{h.Volume, h.File}, h.Process}
		if s.away[id] = true; h.Cached {
			cached[cacheID{id, h.Token}] = true
		}
	}
	s.loadCaches(cached)
}
