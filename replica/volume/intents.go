package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
)

// A crash between an indirect write and its indirect entry leaves unrecorded bytes in a hole. So a part of an
// object is claimed before any indirect write goes there. A claim is an empty file: claims/<object, 16
// hex>-<number of the part>. A start clears the holes in all claimed parts.
const (
	claimsDir  = "claims"
	claimName  = "%016x-%d"
	claimBytes = 1 << 30
)

type writeIntent struct {
	object ObjectID
	part   uint64
}

func (c writeIntent) path() string {
	return fmt.Sprintf(claimsDir+"/"+claimName, uint64(c.object), c.part)
}

// claims holds the durable claims.
type claims struct {
	gate  chan struct{}          // a lock that is also held during I/O
	until map[writeIntent]uint64 // a checkpoint that holds this entry ends it
}

// claim returns once an indirect write's place is claimed, and its object's name is durable.
func (v *Volume) claim(d *IndirectWrite) error {
	v.claims.gate <- struct{}{}
	defer func() { <-v.claims.gate }()
	for part := d.off / claimBytes; part*claimBytes < d.end; part++ {
		c := writeIntent{d.object, part}
		if v.claims.until[c] == 0 {
			if err := v.writeClaim(c); err != nil {
				return err
			}
		}
		v.claims.until[c] = max(v.claims.until[c], d.index)
	}
	return nil
}

func (v *Volume) writeClaim(c writeIntent) error {
	if err := v.fs.MkdirAll(claimsDir); err != nil {
		return err
	}
	for _, dir := range []string{object.Dir(c.object), object.TopDir, "."} {
		if err := v.fs.SyncDir(dir); err != nil {
			return err
		}
	}
	file, err := v.fs.Open(c.path(), disk.Create)
	if err != nil {
		return err
	}
	return errors.Join(file.Close(), v.fs.SyncDir(claimsDir))
}

// release is told that the checkpoint at index is durable. A claim that a crash brings back does no harm.
func (v *Volume) release(index uint64) error {
	s := &v.indirectWrites
	s.mu.Lock()
	maps.DeleteFunc(s.freed, func(_ ObjectID, by uint64) bool { return by <= index })
	s.mu.Unlock()
	v.claims.gate <- struct{}{}
	defer func() { <-v.claims.gate }()
	for c, until := range v.claims.until {
		if until > index {
			continue
		}
		if err := v.fs.Remove(c.path()); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		delete(v.claims.until, c)
	}
	return nil
}

// RecoverIntents must be called after Open, and before the first Plan or Apply. It gets the log's indirect
// entries after Applied, and the log's last index. If it removes bytes of other entries, their replay writes
// them again.
func (v *Volume) RecoverIntents(indirectEntries []Entry, last uint64) error {
	s := &v.indirectWrites
	s.barrier, s.last = last, last
	kept := map[ObjectID]extent.Map{}
	for _, e := range indirectEntries {
		d, err := indirectWriteOf(e)
		if err != nil {
			return err
		}
		x := kept[d.object]
		for _, p := range d.pieces {
			x.Set(p.off/disk.BlockBytes, p.end/disk.BlockBytes, true, 0)
		}
		s.waiting, kept[d.object] = append(s.waiting, d), x
	}
	names, err := v.fs.List(claimsDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, name := range names {
		var c writeIntent
		if _, err := fmt.Sscanf(name, claimName, &c.object, &c.part); err != nil || c.part > MaxFileBytes/claimBytes {
			continue // not ours
		}
		x := kept[c.object]
		if err := v.clearHoles(c.object, c.part*claimBytes, min((c.part+1)*claimBytes, MaxFileBytes), &x); err != nil {
			return err
		}
		v.claims.until[c] = max(last, 1)
	}
	return v.fs.SyncDir(claimsDir) // the last run may have ended before this sync
}

// clearHoles punches the blocks in bytes [off, end) of an object that neither the table has nor kept.
func (v *Volume) clearHoles(id ObjectID, off, end uint64, kept *extent.Map) error {
	x := v.table.object(id)
	if x == nil {
		x = &extent.Map{}
	}
	err := v.objects.Change(id, off, 0, false, func(f *object.File) error {
		for _, hole := range x.Holes(nil, off, end) {
			for _, p := range kept.Holes(nil, hole.Offset, hole.End) {
				if err := f.PunchHole(int64(p.Offset), int64(p.End-p.Offset)); err != nil {
					return err
				}
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("clear the holes of object %s: %w", v.fs.Path(object.Path(id)), err)
	}
	return nil
}
