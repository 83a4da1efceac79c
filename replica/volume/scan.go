package volume

import (
	"context"
	"crypto/sha256"
	"fmt"
	"math"
	"slices"
	"time"

	"trinas/replica/internal/datahash"
	"trinas/replica/internal/readback"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
	"trinas/replica/volume/internal/wire"
)

// A scan reads a replica's allocated blocks from the disk, checks them against their checksums, and
// computes a digest of each extent. It needs no log entry, and Apply never waits for its reads. The table
// says when an extent last changed, so digests of the same version can be compared whenever they were
// computed. An extent that is written meanwhile is compared by its checksums (verifySums). Extents in doubt
// are read again at a VerifyRange entry (verify.go).
//
// A scan also converts the checksums that are not of the kind in use (checksumkind.go).

// scanTries bounds the reads of a block that does not pass.
const scanTries = 3

// ScanResult is what a replica has found in one extent.
type ScanResult struct {
	// Version is the same on replicas that have applied the same changes to the extent. It is 0 if the
	// extent has changed while it was read.
	Version uint64
	Digest  uint64 // of the allocated blocks' bytes
	// Doubtful says that a block has not passed its checksum or has none, or that the checksums on the
	// disk seem damaged.
	Doubtful bool
	// HasCRC says that a block has passed only by a CRC, which an older version of it might have too.
	HasCRC bool
}

// PlannedExtent is an extent with the number of its allocated bytes.
type PlannedExtent struct {
	ExtentAt
	Bytes uint64
}

// PlanScan returns the next extents that have allocated blocks, from one on, ascending. It returns fewer
// than most only at the end of the volume.
func (v *Volume) PlanScan(from ExtentAt, most int) []PlannedExtent {
	return v.PlanScanUpTo(math.MaxUint64, from, most)
}

// PlanScanUpTo is like PlanScan, but leaves out the objects that were created after the entry at index.
func (v *Volume) PlanScanUpTo(index uint64, from ExtentAt, most int) (extents []PlannedExtent) {
	v.mu.RLock()
	defer v.mu.RUnlock()
	for row := range v.table.rows(from.ID) {
		x, first := row.ext(), uint32(0)
		if x == nil || objectIndex(row.id) > index {
			continue
		}
		if row.id == from.ID {
			first = from.number()
		}
		for e := range x.InUse(first, extent.MaxCount) {
			if extents = append(extents, PlannedExtent{ExtentAt{row.id, e.Offset()}, e.Bytes()}); len(extents) == most {
				return extents
			}
		}
	}
	return extents
}

func (at ExtentAt) number() uint32 { return uint32(min(at.Offset/ExtentBytes, extent.MaxCount)) }

// Scan scans extents, which are in ascending order. It begins no further one after limit, so it may return
// only the first results. Errors are ErrUnsettled, that of ctx or pace, and the failure of the volume.
func (v *Volume) Scan(ctx context.Context, extents []ExtentAt, limit time.Duration, pace readback.Pace) (results []ScanResult, err error) {
	began := time.Now()
	err = v.scan(ctx, extents, pace, func(r ScanResult, _ error) bool {
		results = append(results, r)
		return time.Since(began) < limit
	})
	return results, err
}

// scan calls yield for each extent until that returns false. diskErr is why the object cannot be read at all.
func (v *Volume) scan(ctx context.Context, extents []ExtentAt, pace readback.Pace, yield func(r ScanResult, diskErr error) bool) error {
	buf := directBuffers.Get().(*[]byte)
	defer directBuffers.Put(buf)
	var s *objectScan
	defer func() { s.close() }()
	for i, at := range extents {
		if s == nil || s.id != at.ID {
			s.close()
			rest := extents[i:]
			if other := slices.IndexFunc(rest, func(next ExtentAt) bool { return next.ID != at.ID }); other > 0 {
				rest = rest[:other]
			}
			s = &objectScan{Volume: v, id: at.ID}
			s.scanner = v.objects.NewScanner(at.ID, rest[len(rest)-1].number(), *buf, func(n int) error {
				s.paceErr = pace(ctx, n)
				return s.paceErr
			})
		}
		r, err := s.scanExtent(at.number())
		if err != nil || !yield(r, s.diskErr) {
			return err
		}
	}
	return nil
}

// objectScan is the scan of one object.
type objectScan struct {
	*Volume
	id      ObjectID
	scanner *object.Scanner
	paceErr error
	diskErr error // of the last extent
}

func (s *objectScan) close() {
	if s != nil {
		s.scanner.Close()
	}
}

// scanExtent reads a block again if it does not pass, because it may have met a write.
func (s *objectScan) scanExtent(num uint32) (r ScanResult, err error) {
	first, err := s.settledExtent(num)
	found, now := &object.Scanned{Doubtful: first.Bits}, first
	for try := 0; err == nil && try < scanTries && (found.Doubtful.Count() > 0 || found.SumsDoubtful); try++ {
		switch err := s.scanner.Scan(num, found, try > 0); {
		case s.paceErr != nil:
			return r, s.paceErr
		case err != nil:
			return r, s.failScan(err)
		}
		now, err = s.settledExtent(num)
		found.Doubtful = found.Doubtful.Intersect(now.Bits)
		found.SumsDoubtful = found.SumsDoubtful && now.Blocks > 0
	}
	if err == nil && found.NeedsConversion() {
		err = s.convert(&now, found)
	}
	r = ScanResult{Digest: found.Digest(), Doubtful: found.Doubtful.Count() > 0 || found.SumsDoubtful, HasCRC: found.HasCRC}
	if s.diskErr = found.DiskError; now == first {
		r.Version = versionOf(&first)
	}
	return r, err
}

func (s *objectScan) failScan(err error) error {
	return s.fail(fmt.Errorf("check the checksums of object %s: %w", s.fs.Path(object.Path(s.id)), err))
}

// settledExtent returns an extent of the table, or ErrUnsettled if the disk need not agree with that.
func (s *objectScan) settledExtent(num uint32) (e extent.Extent, err error) {
	overflows := s.Overflow() > 0
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.failure != nil {
		return e, s.failure
	}
	if overflows || !s.consistent() {
		return e, ErrUnsettled
	}
	if x := s.table.object(s.id); x != nil {
		e = x.Find(num)
	}
	return e, nil
}

func versionOf(e *extent.Extent) uint64 {
	return max(datahash.XXH3(e.Bits.Append(wire.AppendU64(nil, e.Changed))), 1)
}

// convert needs no log entry: after a crash, the blocks pass by either checksum.
func (s *objectScan) convert(e *extent.Extent, found *object.Scanned) error {
	s.objects.LoadSums(s.id, e)
	s.applyMu.Lock()
	defer s.applyMu.Unlock()
	if now, err := s.settledExtent(e.Num); err != nil || now.Blocks == 0 {
		return err
	}
	if err := s.objects.Convert(s.id, e, found); err != nil {
		return s.failScan(err)
	}
	return nil
}

// verifySums applies a VerifyRange with Count 0. Its only part has a digest of the extent's checksums, which
// stand for the data once a scan has passed. Apply never waits for the disk here: if the checksums are not
// in memory, the part has no Sum, and they are loaded for the next attempt.
//
// Releases up to 0.6.0 digest the extent's data at such an entry, so their Sum never equals this one.
func (v *Volume) verifySums(index uint64, op *Op) {
	at := ExtentAt{op.File, op.Offset}
	var e extent.Extent
	if x := v.table.object(at.ID); x != nil {
		e = x.Find(at.number())
	}
	c := &comparison{done: make(chan struct{}), ofSums: true, digest: Digest{
		Index:     index,
		Unsettled: !v.Consistent() || v.Overflow() > 0,
		Parts:     []Part{{File: at.ID, Offset: at.Offset, Bytes: e.Bytes(), State: PartRead}},
	}}
	v.remembered(c)
	if c.digest.Unsettled {
		close(c.done)
		return
	}
	sums, ok := v.objects.CachedSums(at.ID, &e)
	if !ok && e.Blocks > 0 {
		v.hashing.Go(func() {
			defer close(c.done)
			v.objects.LoadSums(at.ID, &e)
		})
		return
	}
	sum := sha256.Sum256(e.Bits.Append(sums))
	c.digest.Parts[0].Sum = sum[:]
	close(c.done)
}
