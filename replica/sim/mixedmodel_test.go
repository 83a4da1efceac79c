package sim

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"
)

// modelImage is what an image has to hold. Versions share their blocks, so none is ever changed in place.
type modelImage struct {
	size   int
	blocks map[int]*modelBlock // by number; missing: zeros
}

// modelBlock is one content of a block. A snapshot or a clone shares those of its image.
type modelBlock struct {
	data  [blockBytes]byte
	rest  *modelBlock // after a partial write, the block that has supplied the other bytes
	badOn nodeSet     // the nodes whose copy a lasting fault has made unreadable
}

var zeroBlock [blockBytes]byte

func (im modelImage) block(number int) []byte {
	if b := im.blocks[number]; b != nil {
		return b.data[:]
	}
	return zeroBlock[:]
}

// written returns the image with data at off, which lies within it.
func (im modelImage) written(off int, data []byte) modelImage {
	next := modelImage{im.size, map[int]*modelBlock{}}
	maps.Copy(next.blocks, im.blocks)
	for len(data) > 0 {
		b := modelBlock{data: [blockBytes]byte(im.block(off / blockBytes))}
		n := copy(b.data[off%blockBytes:], data)
		if n < blockBytes {
			b.rest = im.blocks[off/blockBytes]
		}
		if delete(next.blocks, off/blockBytes); b.data != zeroBlock {
			next.blocks[off/blockBytes] = &b
		}
		off, data = off+n, data[n:]
	}
	return next
}

func (im modelImage) resized(size int) modelImage {
	next := im.written(size, make([]byte, max(0, im.size-size)))
	next.size = size
	return next
}

// modelVersion is the volume after one step of the workload.
type modelVersion struct {
	images map[string]modelImage // by path

	// Once the step is acknowledged: when, and a log index at which it is complete.
	acknowledged time.Time
	index        uint64
}

// byteModel is the history of a volume. Its last version may be in flight.
type byteModel struct {
	mu       sync.Mutex
	versions []modelVersion
}

func (m *byteModel) images() map[string]modelImage {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.versions[len(m.versions)-1].images
}

// begin adds a version in which one image is another; nil: it is removed.
func (m *byteModel) begin(path string, im *modelImage) {
	next := maps.Clone(m.images())
	if delete(next, path); im != nil {
		next[path] = *im
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.versions = append(m.versions, modelVersion{images: next})
}

func (m *byteModel) acknowledge(index uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	last := &m.versions[len(m.versions)-1]
	last.acknowledged, last.index = time.Now(), index
}

// since returns the last acknowledged version that a replica must hold, and all later ones.
func (m *byteModel) since(holds func(modelVersion) bool) candidates {
	m.mu.Lock()
	defer m.mu.Unlock()
	first := 0
	for i, v := range m.versions {
		if !v.acknowledged.IsZero() && holds(v) {
			first = i
		}
	}
	return slices.Clone(m.versions[first:])
}

// candidates are versions of which a replica may show any, byte by byte.
type candidates []modelVersion

// required returns the images that are in all of them.
func (cs candidates) required() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(cs[0].images)), func(path string) bool {
		return slices.ContainsFunc(cs, func(v modelVersion) bool { _, there := v.images[path]; return !there })
	})
}

// check finds a byte of an image, from the block-aligned offset off on, that is in no candidate.
func (cs candidates) check(path string, off int, got []byte) error {
	for ; len(got) > 0; off += blockBytes {
		block := got[:min(len(got), blockBytes)]
		got = got[len(block):]
		of := func(v modelVersion) []byte { return v.images[path].block(off / blockBytes)[:len(block)] }
		if slices.ContainsFunc(cs, func(v modelVersion) bool { return bytes.Equal(of(v), block) }) {
			continue
		}
		for at, b := range block {
			if !slices.ContainsFunc(cs, func(v modelVersion) bool { return of(v)[at] == b }) {
				end := min(at+16, len(block))
				return fmt.Errorf("%s holds %q at byte %d, want %q or what one of %d later versions has",
					path, block[at:end], off+at, of(cs[0])[at:end], len(cs)-1)
			}
		}
	}
	return nil
}
