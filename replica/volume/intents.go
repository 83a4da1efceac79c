package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"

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
	gate    chan struct{} // a lock that is also held during I/O; taken before indirectWrites.mu
	durable map[writeIntent]bool
}

// intents returns the claims that a write needs.
func (d *IndirectWrite) intents() (all []writeIntent) {
	for part := d.off / claimBytes; part*claimBytes < d.end; part++ {
		all = append(all, writeIntent{d.object, part})
	}
	return all
}

// claim returns once an indirect write's place is claimed, and its object's name is durable.
func (v *Volume) claim(d *IndirectWrite) error {
	v.claims.gate <- struct{}{}
	defer func() { <-v.claims.gate }()
	for _, c := range d.intents() {
		if v.claims.durable[c] {
			continue
		}
		if err := v.writeClaim(c); err != nil {
			return err
		}
		v.claims.durable[c] = true
	}
	return nil
}

// keepClaims keeps the claims of a write that is no longer staged, until a checkpoint holds an entry. It needs mu.
func (s *indirectWrites) keepClaims(d *IndirectWrite, index uint64) {
	for _, c := range d.intents() {
		s.claimedUntil[c] = max(s.claimedUntil[c], index)
	}
}

// neededClaims returns the claims that must outlast the checkpoint at index, and forgets the others.
func (s *indirectWrites) neededClaims(index uint64) map[writeIntent]uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.claimedUntil, func(_ writeIntent, until uint64) bool { return until <= index })
	needed := maps.Clone(s.claimedUntil)
	for _, w := range s.staged {
		for _, c := range w.intents() {
			needed[c] = math.MaxUint64
		}
	}
	return needed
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
	needed := s.neededClaims(index)
	for c := range v.claims.durable {
		if needed[c] != 0 {
			continue
		}
		if err := v.fs.Remove(c.path()); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		delete(v.claims.durable, c)
	}
	return nil
}

// RecoverIntents must be called after Open, and before the first NoteEntries or Apply. It gets the log's indirect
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
		v.claims.durable[c], s.claimedUntil[c] = true, max(last, 1)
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
