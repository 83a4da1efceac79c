// Package object keeps the files that hold a volume's bytes, together with their checksums. It knows
// which of them are open and dirty, writes them back, and frees their blocks in the background.
//
// It must never return a block that fails its checksum as if it were good, and must never close a dirty
// file before it has been synced. Floor 1.
package object

import (
	"container/list"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/disk"
	"trinas/replica/internal/backlog"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/overflow"
)

// ID names an object. A file's first object has the ID of the file.
type ID uint64

// ErrClosed is the error of a store, and so of a volume, that was closed.
var ErrClosed = errors.New("volume is closed")

// TopDir holds all objects of a volume. The volume makes its name durable.
const TopDir = "objects"

// Path returns the file of an object: objects/<low byte of the ID, 2 hex digits>/<ID, 16 hex
// digits>.
func Path(id ID) string { return fmt.Sprintf("%s/%016x", Dir(id), uint64(id)) }

// Dir returns the directory of Path.
func Dir(id ID) string { return fmt.Sprintf("%s/%02x", TopDir, uint8(id)) }

// Store tracks which objects are open, and which of their changes are not known to be durable. One
// goroutine at a time changes objects. Others may read and sync them meanwhile.
//
// A dirty object stays open until it has been synced through the descriptor that wrote it. After a
// failed write-back, the kernel may forget both the error and the pages once the last descriptor is
// closed.
type Store struct {
	fs         disk.FS
	sums       *sums
	maxClean   int          // limit of open clean objects; the least recently used are closed
	layers     atomic.Int64 // raises maxClean, because one read may need 64 layers
	maxDirty   int          // limit of dirty objects; the least recently used are synced
	dropSynced func() bool  // Config.DropSynced
	opened     *Limit
	earlySync  chan struct{} // holds one element during CloseIdle and SyncRepair
	freeing    freeingQueue
	tooDirty   chan struct{} // wakes write-back (1 buffered)

	mu          sync.Mutex // guards below; not held across I/O
	open        map[ID]*Handle
	clean       list.List // of *object, most recently used first
	dirty       list.List
	changedDirs map[string]struct{} // objects were created or removed there since the last Capture
	flushDirs   map[string]struct{} // captured, and not synced yet
	dirtyBytes  int64
	closed      bool
	failure     error // of an early sync, whose data may be lost

	dirtyWork     backlog.Cost // of all dirty extents
	syncingWork   backlog.Cost // of the extents that Flush's sync has taken over
	speed         backlog.Meter
	writtenBackAt time.Time // the end of the latest write-back that speed has measured
	syncedAt      time.Time // the end of Flush's latest sync
	holds         int       // see HoldWriteback
	releasedAt    time.Time // when the latest hold ended
}

// Handle is one open object.
type Handle struct {
	id   ID
	File *File

	// Guarded by Store.mu.
	refs  int
	wrote uint64 // the number of writes
	gone  bool   // removed or evicted; the last Release closes it
	place *list.Element
	// since is set if it was changed since the last Capture. captured is set if it was changed before
	// that, and has not been synced. With neither, it is clean.
	since, captured bool
	// dirty holds, by extent, the bytes whose write-back has not been started.
	dirty map[uint32]dirtyExtent
}

func (o *Handle) isDirty() bool { return o.since || o.captured }

// Config holds what a store needs from its volume.
type Config struct {
	FS       disk.FS // the volume's directory
	Overflow *overflow.Buffer
	Opened   *Limit // shared by all volumes of the node

	MaxClean, MaxDirty int // open objects
	SumPages           int // extents whose checksums are kept in memory

	DropSynced func() bool // whether synced data may leave the page cache
	HasPeers   func() bool // whether another replica could confirm a block
	Consistent func() bool // false while objects may be newer than their checksums
	DiskWorks  func() bool // whether the disk still reads other files, after an error
	ReadFailed func(error) // is told of each newly found unreadable sector
	// BlocksOf returns the block map of an object, or nil if the table has no such object.
	BlocksOf func(ID) *extent.Map
	// HoldsData reports whether an object must have a block that starts in bytes [from, to).
	HoldsData func(id ID, from, to uint64) bool
}

// SavedSums describes the checkpoint that a volume was read from.
type SavedSums struct {
	Index       uint64
	Small       []byte // the result of EncodeSmall, or nil if it is lost
	InTableFile bool   // Small was read from the table file, and so belongs to this checkpoint
}

// Open opens the objects as an earlier run has left them. That run may have been killed after
// it created or removed some. Their names are then visible, but not known to be durable, so the first
// capture takes all directories.
func Open(c Config, saved SavedSums) (*Store, error) {
	fsys := c.FS
	lost, err := openLosses(fsys)
	if err != nil {
		return nil, err
	}
	s := &Store{
		fs: fsys, sums: openSums(c, saved, lost), maxClean: c.MaxClean, maxDirty: c.MaxDirty, dropSynced: c.DropSynced, opened: c.Opened,
		open:        make(map[ID]*Handle),
		changedDirs: make(map[string]struct{}),
		flushDirs:   make(map[string]struct{}),
		freeing:     freeingQueue{due: make(chan struct{}, 1)},
		tooDirty:    make(chan struct{}, 1),
		earlySync:   make(chan struct{}, 1),
	}
	if err := s.sums.loadBad(); err != nil {
		return nil, err
	}
	dirs, err := fsys.List(TopDir)
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	s.changedDirs[TopDir] = struct{}{}
	for _, dir := range dirs {
		if id, err := strconv.ParseUint(dir, 16, 8); err == nil && Dir(ID(id)) == TopDir+"/"+dir {
			s.changedDirs[TopDir+"/"+dir] = struct{}{}
		}
	}
	return s, err
}

// Acquire opens an object, unless it is open. The caller must call Release. A missing object is
// created if create is set. Otherwise the error is fs.ErrNotExist.
func (s *Store) Acquire(id ID, create bool) (*Handle, error) {
	s.mu.Lock()
	if o := s.use(id); o != nil {
		s.mu.Unlock()
		return o, nil
	}
	s.mu.Unlock()
	file, err := s.openFile(id, create)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	if o := s.use(id); o != nil { // another goroutine has opened it meanwhile
		s.mu.Unlock()
		_ = file.Close() // nothing was written to it
		return o, nil
	}
	if s.closed {
		s.mu.Unlock()
		_ = file.Close() // nothing was written to it
		return nil, ErrClosed
	}
	o := &Handle{id: id, File: file, refs: 1}
	s.open[id] = o
	s.opened.now.Add(1)
	o.place = s.clean.PushFront(o)
	idle := s.evictClean()
	s.mu.Unlock()
	closeAll(idle)
	return o, nil
}

// acquireOpen is like Acquire, but returns nil if the object is not open.
func (s *Store) acquireOpen(id ID) *Handle {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.use(id)
}

// use acquires an object if it is open. The caller holds mu.
func (s *Store) use(id ID) *Handle {
	o := s.open[id]
	if o != nil {
		o.refs++
		s.listOf(o).MoveToFront(o.place)
	}
	return o
}

func (s *Store) openFile(id ID, create bool) (*File, error) {
	path := Path(id)
	file, err := s.sums.overflow.Open(path)
	if err == nil {
		return s.sums.open(id, file)
	}
	if !create || !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	file, onDisk, err := s.sums.overflow.Create(path)
	if err != nil {
		return nil, err
	}
	if onDisk {
		s.dirChanged(id)
	}
	return s.sums.open(id, file)
}

func (s *Store) dirChanged(id ID) {
	s.mu.Lock()
	s.changedDirs[Dir(id)] = struct{}{}
	s.changedDirs[TopDir] = struct{}{}
	s.mu.Unlock()
}

// evictClean forgets the clean objects beyond the limit. The caller closes them after releasing mu.
func (s *Store) evictClean() (idle []io.Closer) {
	for e := s.clean.Back(); e != nil && (s.clean.Len() > s.maxClean+int(s.layers.Load()) || s.opened.tooMany()); {
		o, next := e.Value.(*Handle), e.Prev()
		if o.refs == 0 {
			idle = append(idle, s.forget(o))
		}
		e = next
	}
	return idle
}

// forget removes an object from the lists. If it is unused, it returns the file, which must be
// closed.
func (s *Store) forget(o *Handle) io.Closer {
	s.listOf(o).Remove(o.place)
	delete(s.open, o.id)
	s.opened.now.Add(-1)
	s.takeDirty(o)
	o.since, o.captured, o.gone = false, false, true
	if o.refs == 0 {
		return o.File
	}
	return nil
}

// takeDirty clears the dirty bytes of an object that is about to be synced, or is gone, and returns
// the work of writing them. The caller holds mu.
func (s *Store) takeDirty(o *Handle) (work backlog.Cost) {
	for _, d := range o.dirty {
		s.dirtyBytes -= int64(d.bytes)
		work += d.work()
	}
	s.dirtyWork -= work
	o.dirty = nil
	return work
}

func (s *Store) listOf(o *Handle) *list.List {
	if o.isDirty() {
		return &s.dirty
	}
	return &s.clean
}

// Release undoes Acquire.
func (s *Store) Release(o *Handle) {
	s.mu.Lock()
	o.refs--
	last := o.gone && o.refs == 0
	s.mu.Unlock()
	if last {
		_ = o.File.Close() // removed or synced: nothing can get lost
	}
}

// Wrote marks an object as dirty, after n bytes from off on have changed.
func (s *Store) Wrote(o *Handle, off, n uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if o.gone {
		return
	}
	if !o.isDirty() {
		s.clean.Remove(o.place)
		o.place = s.dirty.PushFront(o)
	}
	o.since = true
	o.wrote++
	if o.dirty == nil {
		o.dirty = make(map[uint32]dirtyExtent)
	}
	for end := off + n; off < end; {
		num := uint32(off / extent.Bytes)
		stop := min(end, (uint64(num)+1)*extent.Bytes)
		had := o.dirty[num]
		has := had
		has.add(off%extent.Bytes, stop-uint64(num)*extent.Bytes)
		o.dirty[num] = has
		s.dirtyBytes += int64(has.bytes - had.bytes)
		s.dirtyWork += has.work() - had.work()
		off = stop
	}
	if s.isTooDirty() {
		wake(s.tooDirty)
	}
}

// Settle syncs and closes the least recently used dirty objects beyond the limit. It must follow
// every Wrote.
func (s *Store) Settle() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for e := s.dirty.Back(); e != nil && (s.dirty.Len() > s.maxDirty || s.dirty.Len() > 1 && s.opened.tooMany()); e = s.dirty.Back() {
		o := e.Value.(*Handle)
		o.refs++
		s.mu.Unlock()
		err := o.File.Sync()
		s.mu.Lock()
		o.refs--
		if errors.Is(err, overflow.ErrPending) {
			break // it has to stay open; the overflow's limit bounds such objects
		}
		if err != nil {
			return fmt.Errorf("sync object %s: %w", s.fs.Path(Path(o.id)), err)
		}
		if o.gone {
			continue
		}
		if file := s.forget(o); file != nil {
			s.mu.Unlock()
			_ = file.Close() // synced: nothing can get lost
			s.mu.Lock()
		}
	}
	return s.failure
}

// ReopenLost closes an open object that another program has removed or replaced. Later writes to
// that descriptor would be lost.
func (s *Store) ReopenLost(id ID) error {
	o := s.acquireOpen(id)
	if o == nil {
		return nil
	}
	defer s.Release(o)
	o.File.leastBytes = 0 // it may have been cut short as well
	if lost, err := o.File.HasLostName(); err != nil || !lost {
		return err
	}
	if err := o.File.Sync(); err != nil { // the checksums tell what the object has lost
		if errors.Is(err, overflow.ErrPending) {
			return nil
		}
		return err
	}
	s.Drop(id)
	return nil
}

// Drop closes an object whose file is gone.
func (s *Store) Drop(id ID) {
	s.mu.Lock()
	var file io.Closer
	o := s.open[id]
	if o != nil {
		file = s.forget(o)
	}
	s.mu.Unlock()
	if o != nil {
		o.File.discard()
	}
	if file != nil {
		_ = file.Close() // the file is removed
	}
}

// Close closes all objects, without syncing them.
func (s *Store) Close() error {
	s.mu.Lock()
	s.closed = true
	files := s.freeing.takeRemoved()
	for _, o := range s.open {
		if file := s.forget(o); file != nil {
			files = append(files, file)
		}
	}
	s.mu.Unlock()
	var errs []error
	for _, file := range files {
		errs = append(errs, file.Close())
	}
	return errors.Join(errs...)
}

// closeAll closes clean objects' files.
func closeAll(files []io.Closer) {
	for _, file := range files {
		if file != nil {
			_ = file.Close() // synced: nothing can get lost
		}
	}
}

// Stats returns the numbers of open and dirty objects and the dirty bytes.
func (s *Store) Stats() (open, dirty int, dirtyBytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.open), s.dirty.Len(), s.dirtyBytes
}

// IsOpen reports whether an object is open, which implies that it exists.
func (s *Store) IsOpen(id ID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.open[id] != nil
}

// SetLayers sets the number of layers in the volume. As many more clean objects stay open.
func (s *Store) SetLayers(n int) { s.layers.Store(int64(n)) }
