package object

import (
	"cmp"
	"container/list"
	"encoding/binary"
	"errors"
	"slices"
	"sync"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
)

// sumPage has the checksums of one extent.
type sumPage struct {
	of    *File
	num   uint32
	dirty bool // they are newer than their file
	// loaded is false while the page has not been read from its file. Only the checksums of the
	// blocks in set are valid then, and the page is dirty.
	loaded bool
	set    extent.Bitmap
	place  *list.Element
	sums   [extent.Blocks]uint32
}

// use calls do with exclusive access to an extent's checksums.
func (f *File) use(num uint32, do func(*[extent.Blocks]uint32) (changed bool)) error {
	for {
		f.of.mu.Lock()
		p, small := f.pages[num], !f.own.Load()
		ready := small || p != nil && p.loaded
		switch {
		case small:
			f.of.useSmall(f.id, num, do)
		case ready:
			f.of.touch(p, do(&p.sums) || p.dirty)
		}
		f.of.mu.Unlock()
		if ready {
			return nil
		}
		if err := f.load(num); err != nil {
			return err
		}
	}
}

// SetSums sets the checksums of an extent's blocks from block first on. It never reads the file.
func (f *File) SetSums(num uint32, first uint, sums []uint32) {
	s := f.of
	s.mu.Lock()
	defer s.mu.Unlock()
	if !f.own.Load() {
		s.useSmall(f.id, num, func(page *[extent.Blocks]uint32) bool { return copy(page[first:], sums) > 0 })
		return
	}
	p := f.pages[num]
	if p == nil {
		p = &sumPage{of: f, num: num, dirty: true}
		s.put(p)
	}
	copy(p.sums[first:], sums)
	if !p.loaded {
		p.set.Assign(first, first+uint(len(sums)), true)
		// Zeros are compared with the file first, which probably has a hole there.
		p.loaded = len(sums) == extent.Blocks && sums[0] != 0
	}
	s.touch(p, true)
}

// isLoaded reports whether an extent's checksums are in memory.
func (f *File) isLoaded(num uint32) bool {
	f.of.mu.Lock()
	defer f.of.mu.Unlock()
	p := f.pages[num]
	return !f.own.Load() || p != nil && p.loaded
}

// needsLoad reports whether an extent has a page that is not loaded.
func (f *File) needsLoad(num uint32) bool {
	f.of.mu.Lock()
	defer f.of.mu.Unlock()
	p := f.pages[num]
	return p != nil && !p.loaded
}

// useBlocks calls use for each extent in bytes [off, end), which are whole blocks. do gets the
// checksums in that range, and the offset of the first one's block.
func (f *File) useBlocks(off, end int64, do func(at int64, sums []uint32) (changed bool)) error {
	return EachExtent(off, end, func(num uint32, at, stop int64) error {
		return f.use(num, func(sums *[extent.Blocks]uint32) bool {
			return do(at, sums[at%extent.Bytes/disk.BlockBytes:][:(stop-at)/disk.BlockBytes])
		})
	})
}

// load brings an extent's checksums into memory.
func (f *File) load(num uint32) error {
	f.io.RLock() // the file is current for every page that is not in memory
	err := f.loadLocked(num)
	f.io.RUnlock()
	if !errors.Is(err, errSumsShort) {
		return err
	}
	f.io.Lock()
	defer f.io.Unlock()
	if err := f.discardIfShort(); err != nil {
		return err
	}
	return f.loadLocked(num)
}

// loadLocked is load with io held. It returns errSumsShort if the file has to be discarded first.
func (f *File) loadLocked(num uint32) error {
	raw := make([]byte, PageBytes)
	if err := f.readSums(raw, int64(num)*PageBytes); err != nil {
		return err
	}
	if err := f.checkLength(); err != nil {
		return err
	}
	s := f.of
	s.mu.Lock()
	defer s.mu.Unlock()
	p := f.pages[num]
	if p == nil {
		p = &sumPage{of: f, num: num}
		s.put(p)
	}
	if p.loaded {
		return nil // another goroutine was quicker
	}
	changed := false
	for i := range uint(extent.Blocks) {
		if stored := binary.LittleEndian.Uint32(raw[i*SumBytes:]); !p.set.Has(i) {
			p.sums[i] = stored
		} else if p.sums[i] != stored {
			changed = true
		}
	}
	p.loaded = true
	s.touch(p, changed)
	return nil
}

// put adds a page to the cache, and drops the oldest clean ones. The caller holds mu.
func (s *sums) put(p *sumPage) {
	if p.of.pages == nil {
		p.of.pages = make(map[uint32]*sumPage)
	}
	p.of.pages[p.num] = p
	p.place = s.listOf(p.dirty).PushFront(p)
	for s.clean.Len() > 1 && s.clean.Len()+s.dirty.Len() > s.most {
		s.drop(s.clean.Back().Value.(*sumPage))
	}
}

// savePages is how many pages are saved while the file's lock is held.
const savePages = 64

// dirtyPages returns the extent numbers of the dirty pages, and of those among them that are not
// loaded. Both are sorted.
func (f *File) dirtyPages() (dirty, unloaded []uint32) {
	f.of.mu.Lock()
	for num, p := range f.pages {
		if p.dirty {
			dirty = append(dirty, num)
		}
		if !p.loaded {
			unloaded = append(unloaded, num)
		}
	}
	f.of.mu.Unlock()
	slices.Sort(dirty)
	slices.Sort(unloaded)
	return dirty, unloaded
}

// loadAndSave first reads the pages that were never loaded, in parallel, and then saves. The caller
// must have acquired the object.
func (f *File) loadAndSave() error {
	const readers, leastEach = 8, 32
	dirty, unloaded := f.dirtyPages()
	if len(unloaded) >= 2*leastEach {
		var loads sync.WaitGroup
		for some := range slices.Chunk(unloaded, max(len(unloaded)/readers+1, leastEach)) {
			loads.Go(func() {
				for _, num := range some {
					_ = f.load(num) // savePages tries again, and reports the error
				}
			})
		}
		loads.Wait()
	}
	return f.saveAll(dirty)
}

// save writes the changed checksums to their file.
func (f *File) save() error {
	dirty, _ := f.dirtyPages()
	return f.saveAll(dirty)
}

// saveAll saves pages. It also waits for any that another goroutine is saving, which are no longer
// marked as dirty.
func (f *File) saveAll(nums []uint32) error {
	for {
		n := min(len(nums), savePages)
		if err := f.savePages(nums[:n], n == len(nums)); err != nil || n == len(nums) {
			return err
		}
		nums = nums[n:]
	}
}

// savePages saves those of the pages that are still dirty. It writes neighbours together. last
// says that no more pages follow.
func (f *File) savePages(nums []uint32, last bool) error {
	f.io.Lock()
	defer f.io.Unlock()
	if f.closed {
		return f.saveErr
	}
	f.saveErr = cmp.Or(f.saveErr, f.discardIfShort())
	raw, first := make([]byte, 0, len(nums)*PageBytes), uint32(0)
	write := func() (err error) {
		if len(raw) > 0 {
			f.sumsChanged = true
			at := int64(first) * PageBytes
			err = f.useSums(at, at+int64(len(raw)), func() error {
				_, err := f.file.Load().WriteAt(raw, at)
				return err
			})
		}
		raw = raw[:0]
		return err
	}
	s := f.of
	for _, num := range nums {
		if f.needsLoad(num) {
			f.saveErr = cmp.Or(f.saveErr, f.loadLocked(num))
		}
		if num != first+uint32(len(raw)/PageBytes) {
			f.saveErr, first = cmp.Or(f.saveErr, write()), num
		}
		if f.saveErr != nil {
			return f.saveErr
		}
		s.mu.Lock()
		if p := f.pages[num]; p != nil && p.dirty && p.loaded {
			for _, sum := range p.sums {
				raw = binary.LittleEndian.AppendUint32(raw, sum)
			}
			s.touch(p, false)
		}
		s.mu.Unlock()
	}
	if f.saveErr = cmp.Or(f.saveErr, write()); f.saveErr == nil && last {
		f.saveErr = f.grow()
	}
	return f.saveErr
}

// oldestDirty returns the file whose page has been dirty for longest, if more than limit are dirty.
func (s *sums) oldestDirty(limit int) *File {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.dirty.Len() <= limit {
		return nil
	}
	return s.dirty.Back().Value.(*sumPage).of
}

// The background goroutine saves pages once an eighth of those in memory are dirty. At half, the
// goroutine that changes objects has to do it itself.
func (s *sums) backgroundLimit() int { return s.most / 8 }
func (s *sums) hardLimit() int       { return s.most / 2 }

// bound is called after a change of checksums, and keeps the number of dirty pages within limits.
func (s *sums) bound() error {
	if s.oldestDirty(s.backgroundLimit()) == nil {
		return nil
	}
	wake(s.crowded)
	for f := s.oldestDirty(s.hardLimit()); f != nil; f = s.oldestDirty(s.hardLimit()) {
		if err := f.save(); err != nil {
			return err
		}
	}
	return nil
}

// touch makes a page the most recently used one of those that are dirty, or clean. Called with mu held.
func (s *sums) touch(p *sumPage, dirty bool) {
	from, to := s.listOf(p.dirty), s.listOf(dirty)
	if from == to {
		to.MoveToFront(p.place)
		return
	}
	from.Remove(p.place)
	p.place, p.dirty = to.PushFront(p), dirty
}

// drop takes a page out of memory. Called with mu held.
func (s *sums) drop(p *sumPage) {
	s.listOf(p.dirty).Remove(p.place)
	delete(p.of.pages, p.num)
}

func (s *sums) listOf(dirty bool) *list.List {
	if dirty {
		return &s.dirty
	}
	return &s.clean
}
