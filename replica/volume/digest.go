package volume

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
	"trinas/replica/volume/internal/wire"
)

// Digest returns a checksum of the volume's state, without the Raft configuration. It is equal on replicas
// that have applied the same entries. With objects it also covers the files' bytes, including those in the
// table's holes, and fails if an object is incomplete or damaged. It blocks Apply, so it is only for tests.
func (v *Volume) Digest(objects bool) (sum [32]byte, err error) {
	v.applyMu.Lock()
	defer v.applyMu.Unlock()
	if err := v.broken(); err != nil {
		return sum, err
	}
	h := sha256.New()
	h.Write(v.appendState(nil, nil))
	if objects {
		buf := make([]byte, ExtentBytes)
		for row := range v.table.rows(0) {
			if x := row.ext(); x != nil {
				if err := v.digestObject(h, row.id, x, buf); err != nil {
					return sum, fmt.Errorf("digest object %s: %w", v.fs.Path(object.Path(row.id)), err)
				}
			}
		}
	}
	return [32]byte(h.Sum(nil)), nil
}

// digestObject adds the object's blocks that are not all zeros.
func (v *Volume) digestObject(h hash.Hash, id ObjectID, x *extent.Map, buf []byte) error {
	for e := range x.From(0) {
		if v.table.isDrained(id, &e) {
			continue
		}
		off, p := e.Offset(), buf
		got, missing, err := v.objects.ReadAt(id, p, int64(off), v.Consistent(), x.Holes(nil, off, off+ExtentBytes))
		if bad, is := errors.AsType[*BadBlock](err); err != nil && !(is && bad.Unverified()) {
			return err
		}
		if missing && x.Blocks > 0 ||
			x.AnyAllocated(off+uint64(got), off+uint64(len(p))) {
			return fmt.Errorf("bytes are missing after %d", off+uint64(got))
		}
		v.indirectWrites.hide(id, p, off)
		for len(p) > 0 {
			n := min(len(p), disk.BlockBytes)
			if !object.IsZero(p[:n]) {
				h.Write(wire.AppendU64(wire.AppendU64(nil, uint64(id)), off))
				h.Write(p[:n])
			}
			p, off = p[n:], off+uint64(n)
		}
	}
	return nil
}
