package readback

import (
	"bytes"
	"errors"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"

	"trinas/replica/disk"
)

// SmallFiles is a disk.FS that remembers each file that disk.ReplaceFile has written through it, or
// that disk.ReadFile has read first. It also remembers that such a file is absent. Check compares
// the disk with that. Files that are accessed through Sub are not covered.
type SmallFiles struct {
	disk.FS
	except string

	mu    sync.Mutex
	files map[string]*smallFile
}

type smallFile struct {
	// busy holds one element while the file is written or checked. It guards the other fields, and
	// is not a mutex because the disk may block.
	busy    chan struct{}
	known   bool
	exists  bool
	content []byte
}

// NewSmallFiles returns fsys with a memory of its small files, except those below one directory.
func NewSmallFiles(fsys disk.FS, exceptDir string) *SmallFiles {
	return &SmallFiles{FS: fsys, except: exceptDir + "/", files: map[string]*smallFile{}}
}

func (s *SmallFiles) lock(name string) *smallFile {
	s.mu.Lock()
	f := s.files[name]
	if f == nil {
		f = &smallFile{busy: make(chan struct{}, 1)}
		if !strings.HasPrefix(name, s.except) {
			s.files[name] = f
		}
	}
	s.mu.Unlock()
	f.busy <- struct{}{}
	return f
}

func (f *smallFile) unlock() { <-f.busy }

func (f *smallFile) remember(exists bool, content []byte) {
	f.known, f.exists, f.content = true, exists, bytes.Clone(content)
}

func (s *SmallFiles) names() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.files))
}

// ReadFile implements disk.ReadFile.
func (s *SmallFiles) ReadFile(name string) ([]byte, error) {
	f := s.lock(name)
	defer f.unlock()
	content, err := disk.ReadFile(s.FS, name)
	if !f.known && (err == nil || errors.Is(err, fs.ErrNotExist)) {
		f.remember(err == nil, content)
	}
	return content, err
}

// ReplaceFile implements disk.ReplaceFile. The new content counts from the rename on, even if the
// sync of the directory then fails.
func (s *SmallFiles) ReplaceFile(name string, content []byte) error {
	f := s.lock(name)
	defer f.unlock()
	return disk.ReplaceFile(renameWatcher{s.FS, name, func() { f.remember(true, content) }}, name, content)
}

// renameWatcher calls renamed after a file has been renamed to name.
type renameWatcher struct {
	disk.FS
	name    string
	renamed func()
}

func (w renameWatcher) Rename(from, to string) error {
	err := w.FS.Rename(from, to)
	if err == nil && to == w.name {
		w.renamed()
	}
	return err
}

// Remove removes a file, and remembers that it is absent if it was known.
func (s *SmallFiles) Remove(name string) error {
	if !slices.Contains(s.names(), name) {
		return s.FS.Remove(name)
	}
	f := s.lock(name)
	defer f.unlock()
	err := s.FS.Remove(name)
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		f.remember(false, nil)
	}
	return err
}

// Check reads all known files back, and returns those that are damaged. If repair is set, it
// restores them from memory.
func (s *SmallFiles) Check(repair bool) (found []Damage) {
	for _, name := range s.names() {
		f := s.lock(name)
		if err := f.compare(s.FS, name); err != nil {
			d := NewDamage(s.FS, name, err)
			if repair {
				d.NoteRepair(f.restore(s.FS, name))
			}
			found = append(found, d)
		}
		f.unlock()
	}
	return found
}

func (f *smallFile) compare(fsys disk.FS, name string) error {
	switch {
	case !f.known:
		return nil
	case f.exists:
		return Compare(fsys, name, f.content)
	}
	if _, err := fsys.Stat(name); err == nil {
		return errors.New("it should not exist")
	}
	return nil
}

func (f *smallFile) restore(fsys disk.FS, name string) (err error) {
	if f.exists {
		err = disk.ReplaceFile(fsys, name, f.content)
	} else if err = fsys.Remove(name); err == nil {
		err = fsys.SyncDir(path.Dir(name))
	}
	if err != nil {
		return err
	}
	return f.compare(fsys, name)
}
