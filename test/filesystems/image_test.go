package filesystems

import (
	"bytes"
	"fmt"
	"maps"
	"slices"

	"trinas/agent/drill"
)

// nfs3ErrNoSpace is NFS3ERR_NOSPC (RFC 1813 §2.6).
const nfs3ErrNoSpace = 28

// image is a guest's disk, with what it must hold.
type image struct {
	*cluster
	name   string
	file   *drill.File
	want   map[int64][]byte // by the number of the MiB
	writes uint64
}

func (c *cluster) newImage(name string) *image {
	m := &image{cluster: c, name: name, file: c.first.File(volumeName, name, true), want: map[int64][]byte{}}
	c.t.Cleanup(m.file.Close)
	return m
}

// tryWrite writes new bytes within one MiB; false: there was no space.
func (m *image) tryWrite(off int64, length int) bool {
	m.t.Helper()
	m.writes++
	data := noise(m.writes, length)
	err := m.file.Write(m.ctx, data, off)
	if drill.IsStatus(err, nfs3ErrNoSpace) {
		return false
	}
	m.must(err)
	if m.want[off/mib] == nil {
		m.want[off/mib] = make([]byte, mib)
	}
	copy(m.want[off/mib][off%mib:], data)
	return true
}

func (m *image) write(off int64, length int) {
	m.t.Helper()
	if !m.tryWrite(off, length) {
		m.must(fmt.Errorf("%s: no space for a write at byte %d", m.name, off))
	}
}

// overwrite writes over most of each of the first MiBs that were written, which leaves a part of each old extent in use. It returns how many
// it could write.
func (m *image) overwrite(mibs int) (done int) {
	m.t.Helper()
	for _, n := range slices.Sorted(maps.Keys(m.want)) {
		if done == mibs || !m.tryWrite(n*mib, 960<<10) {
			break
		}
		done++
	}
	return done
}

// expect reads everything that was ever written.
func (m *image) expect() {
	m.t.Helper()
	for n, want := range m.want {
		got, err := m.file.Read(m.ctx, mib, n*mib)
		if m.must(err); !bytes.Equal(got, want) {
			m.must(fmt.Errorf("%s: MiB %d is not what was written", m.name, n))
		}
	}
}

// discard discards the whole image as a guest does, over NBD.
func (m *image) discard() {
	m.t.Helper()
	d, err := m.first.OpenDisk(m.ctx, volumeName, m.name)
	m.must(err)
	defer d.Close()
	m.must(d.Discard(0, d.SizeBytes))
	for _, b := range m.want {
		clear(b)
	}
}
