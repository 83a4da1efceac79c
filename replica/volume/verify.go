package volume

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
	"trinas/replica/volume/internal/wire"
)

// Replicas are compared through log entries. Each replica digests the same extents or inodes as of that
// entry, and the leader collects the digests (replica/internal/verify). The bytes are read in the background.
// Apply waits for that only if an entry changes one of the extents that are being read, which hold at most 1
// MiB. Digests are not part of the replicated state: a crash loses them, and the leader then proposes another
// entry. One comparison runs at a time.
//
// The bytes are read from the disk, because the page cache would hide damage. That also finds what another
// program has written into the file. Blocks outside the extents that were ever written are not compared,
// because no read reaches them. An object that ends before its last allocated block counts as missing bytes,
// whatever its digest is.

// The limits of one comparison.
const (
	MaxVerifyBytes  = ExtentBytes // allocated bytes; it takes at least one extent
	maxVerifyParts  = 64          // extents
	MaxVerifyInodes = 1024
	maxDigests      = 16 // entries whose digests are kept
)

// PartState says whether a digest may be compared.
type PartState string

const (
	PartRead       PartState = "read"
	PartMissing    PartState = "missing bytes" // the object ends too early, or does not exist
	PartUnreadable PartState = "unreadable"    // as a whole, or only some of the Failed blocks if there is a Sum
)

// Part is one extent's digest. Sum is the SHA-256 of the extent's bytes, with zeros where the object has
// none. A part of VerifyTable has no position.
type Part struct {
	File   FileID    `json:"file"`
	Offset uint64    `json:"offset"` // bytes, a multiple of Bytes
	Bytes  uint64    `json:"bytes"`  // allocated, as the table says
	State  PartState `json:"state"`
	Sum    []byte    `json:"sum,omitempty"`
	Detail string    `json:"detail,omitempty"` // of PartMissing and PartUnreadable

	Checksums SumsState `json:"checksums,omitempty"`

	// Releases up to 0.3.0 send none of the following. The sets of blocks have one bit for
	// each block of the extent, lowest bit first, and are nil if they are empty (object/blockcheck.go).
	Failed     []byte `json:"failed,omitempty"` // also holes that are not zeros
	Unverified []byte `json:"unverified,omitempty"`
	Suspect    bool   `json:"suspect,omitempty"`   // the unverified blocks may have been lost
	Rewritten  bool   `json:"rewritten,omitempty"` // the checksums on the disk were damaged, and were written again from memory
}

// SumsState says whether an extent's blocks match their checksums. "" means that none fails, but some have no
// checksum.
type SumsState string

const (
	SumsRight SumsState = "right"
	SumsWrong SumsState = "wrong"
)

// Digest is what a replica found at one entry.
type Digest struct {
	Index     uint64 `json:"index"`
	Unsettled bool   `json:"unsettled,omitempty"` // the digest is not valid, because the objects may be newer than the entry
	Parts     []Part `json:"parts"`

	// Next and NextOffset are where the following VerifyRange or VerifyTable begins. 0 means the end.
	Next       FileID `json:"next"`
	NextOffset uint64 `json:"next_offset"`
}

// ErrNoDigest means that the entry was no comparison, or that its digest is no longer kept.
var ErrNoDigest = errors.New("there is no digest of that entry")

// comparison holds one entry's digest, which may still be in progress. A nil one counts as done.
type comparison struct {
	digest  Digest
	bits    []extent.Bitmap // allocated blocks, by part
	drained []bool          // by part; such a part counts as zeros
	done    chan struct{}   // closed when digest is complete
	ofSums  bool            // see verifySums

	// unverified has the checksums that Confirm would give to blocks, by extent.
	unverified map[blockAt]*[extent.Blocks]uint32
}

func (c *comparison) wait() {
	if c != nil {
		<-c.done
	}
}

func (c *comparison) runs() bool {
	select {
	case <-c.done:
		return false
	default:
		return true
	}
}

// leave waits until the bytes [from, to) of a file may be changed.
func (c *comparison) leave(id FileID, from, to uint64) {
	if c == nil {
		return
	}
	for i := range c.digest.Parts { // their positions are set before the comparison is shared
		p := &c.digest.Parts[i]
		if p.File == id && p.Offset < to && from < p.Offset+ExtentBytes {
			<-c.done
			return
		}
	}
}

// Compared waits for the digest of the applied entry at index. It may return ErrNoDigest.
func (v *Volume) Compared(ctx context.Context, index uint64) (Digest, error) {
	c := v.comparisonAt(index)
	if c == nil {
		return Digest{}, ErrNoDigest
	}
	select {
	case <-c.done:
		return c.digest, nil
	case <-ctx.Done():
		return Digest{}, ctx.Err()
	}
}

// comparisonAt returns the comparison of the entry at index, or nil.
func (v *Volume) comparisonAt(index uint64) *comparison {
	v.mu.RLock()
	defer v.mu.RUnlock()
	if i := slices.IndexFunc(v.digests, func(c *comparison) bool { return c.digest.Index == index }); i >= 0 {
		return v.digests[i]
	}
	return nil
}

// verify applies the entries of this file.
func (v *Volume) verify(index, term uint64, op *Op, r *Result) error {
	var err error
	switch op.Kind {
	case VerifyRange:
		if op.Count == 0 {
			v.verifySums(index, op)
		} else {
			v.verifyRange(index, op)
		}
	case VerifyTable:
		v.verifyTable(index, op)
	case VerifyNote:
		v.mu.Lock()
		v.note.index, v.note.data = index, slices.Clone(op.Data)
		v.mu.Unlock()
	case Repair:
		err = v.repair(op, r)
	}
	if err != nil {
		return err
	}
	v.mu.Lock()
	v.applied, v.term = index, term
	v.mu.Unlock()
	return nil
}

// remembered keeps c for Compared.
func (v *Volume) remembered(c *comparison) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if c.ofSums { // these come in quick succession, and must not displace the digest that a repair needs
		v.digests = slices.DeleteFunc(v.digests, func(old *comparison) bool { return old.ofSums })
	}
	if len(v.digests) == maxDigests {
		v.digests = slices.Delete(v.digests, 0, 1)
	}
	v.digests = append(v.digests, c)
}

func (v *Volume) verifyRange(index uint64, op *Op) {
	c := &comparison{done: make(chan struct{}), unverified: map[blockAt]*[extent.Blocks]uint32{}}
	c.digest.Index = index
	c.digest.Unsettled = !v.Consistent() || v.Overflow() > 0 // digests are of what the disk holds
	v.choose(c, op)
	v.comparison.wait() // the leader waits for each comparison before it proposes the next
	v.comparison = c
	v.remembered(c)
	if c.digest.Unsettled {
		close(c.done)
		return
	}
	go v.digestParts(c)
}

// choose adds the extents to read to c, and notes where the next comparison begins.
func (v *Volume) choose(c *comparison, op *Op) {
	d, left := &c.digest, uint64(op.Count)
	next := uint32(min(op.Offset/ExtentBytes, extent.MaxCount))
	for row := range v.table.rows(op.File) {
		first, x := next, row.ext()
		next = 0
		if x == nil {
			continue
		}
		for e := range x.From(first) {
			if n := len(d.Parts); n > 0 && (e.Bytes() > left || n == maxVerifyParts) {
				d.Next, d.NextOffset = row.id, e.Offset()
				return
			}
			left -= min(left, e.Bytes())
			d.Parts = append(d.Parts, Part{File: row.id, Offset: e.Offset(), Bytes: e.Bytes()})
			c.bits, c.drained = append(c.bits, e.Bits), append(c.drained, v.table.isDrained(row.id, &e))
		}
	}
}

// from returns the first inode whose ID is at least id.
func (t *table) from(id FileID) *inode {
	if in := t.inodes[id]; in != nil {
		return in
	}
	in := t.first
	for in != nil && in.id < id {
		in = in.next
	}
	return in
}

func (v *Volume) digestParts(c *comparison) {
	defer close(c.done)
	buf := disk.AlignedBytes(ExtentBytes)
	for i := range c.digest.Parts {
		p := &c.digest.Parts[i]
		got, err := v.readStored(p.File, p.Offset, buf)
		if err != nil {
			p.State, p.Detail = PartUnreadable, err.Error()
			continue
		}
		if c.drained[i] {
			clear(buf)
		}
		if err := v.checkPart(c, i, buf, got); err != nil {
			err = v.fail(fmt.Errorf("read the checksums of object %s: %w", v.fs.Path(object.Path(p.File)), err)) // the next Apply returns it
			p.State, p.Detail = PartUnreadable, err.Error()
			continue
		}
		sum := sha256.Sum256(buf)
		p.State, p.Sum = cmp.Or(p.State, PartRead), sum[:]
		if end := lastBlock(c.bits[i]); end > 0 && got <= (end-1)*disk.BlockBytes {
			p.State, p.Detail = PartMissing, fmt.Sprintf("%s ends at byte %d", v.fs.Path(object.Path(p.File)), p.Offset+uint64(got))
		}
	}
}

// checkPart compares part i of a digest with its checksums. data has the extent, which cannot change now, and
// got is where the object ends in it.
func (v *Volume) checkPart(c *comparison, i int, data []byte, got int) (err error) {
	p, num := &c.digest.Parts[i], uint32(c.digest.Parts[i].Offset/ExtentBytes)
	if p.Rewritten, err = v.objects.ReadBackSums(p.File, num); err != nil {
		return err
	}
	found, err := v.objects.CheckExtent(p.File, num, data, c.bits[i], reaches(got))
	if err != nil {
		return err
	}
	for n := c.bits[i].Seek(0, false); n < extent.Blocks; n = c.bits[i].Seek(n+1, false) {
		if !object.IsZero(object.BlockOf(data, n)) {
			found.Failed.Add(n)
		}
	}
	p.Checksums, p.Suspect = SumsRight, found.Suspect
	if found.Unverified.Count() > 0 {
		p.Checksums, p.Unverified = "", found.Unverified.Append(nil)
		read := new([extent.Blocks]uint32)
		for n := found.Unverified.Seek(0, true); n < extent.Blocks; n = found.Unverified.Seek(n+1, true) {
			read[n] = v.objects.SumOf(object.BlockOf(data, n))
		}
		c.unverified[blockAt{p.File, p.Offset}] = read
	}
	if found.Failed.Count() > 0 {
		p.Checksums, p.Failed = SumsWrong, found.Failed.Append(nil)
	}
	for n := found.Failed.Seek(0, true); n < extent.Blocks && p.State == ""; n = found.Failed.Seek(n+1, true) {
		if object.HasFiller(object.BlockOf(data, n)) {
			p.State, p.Detail = PartUnreadable, v.objects.BadBlock(p.File, int64(p.Offset)+int64(n)*disk.BlockBytes, object.Unreadable).Error()
		}
	}
	return nil
}

// lastBlock returns the number of blocks up to the last one that is allocated.
func lastBlock(bits extent.Bitmap) int {
	for block := extent.Blocks - 1; block >= 0; block-- {
		if bits.Has(uint(block)) {
			return block + 1
		}
	}
	return 0
}

// readStored is Store.ReadStored after the range's deferred punches have been done.
func (v *Volume) readStored(id FileID, off uint64, p []byte) (got int, err error) {
	if err := v.objects.FinishPunches(id, off, off+uint64(len(p))); err != nil {
		return 0, v.fail(fmt.Errorf("free blocks of object %s: %w", v.fs.Path(object.Path(id)), err))
	}
	return v.objects.ReadStored(id, p, int64(off))
}

// ReadExtent returns an extent's bytes as they are on this replica's disk, with zeros where it has none.
// They are for a Repair, if their digest is the one that was wanted.
func (v *Volume) ReadExtent(id FileID, off uint64) ([]byte, error) {
	if err := v.broken(); err != nil {
		return nil, err
	}
	if off%ExtentBytes != 0 || off >= MaxFileBytes {
		return nil, fmt.Errorf("read object %d: there is no extent at byte %d", id, off)
	}
	buf := disk.AlignedBytes(ExtentBytes)
	_, err := v.readStored(id, off, buf)
	return buf, err
}

// verifyTable computes a digest of files and layers, or of the replies and snapshots. Large block
// maps are frozen and hashed in the background, which may take seconds.
func (v *Volume) verifyTable(index uint64, op *Op) {
	c := &comparison{done: make(chan struct{})}
	c.digest.Index = index
	f := &FrozenTable{}
	var b []byte
	if op.File == 0 {
		if b = v.appendReplies(b); v.table.layered() {
			b = v.table.appendSnapshots(b)
		}
	} else {
		n := uint32(0)
		for row := range v.table.rows(op.File) {
			if n == min(op.Count, MaxVerifyInodes) {
				c.digest.Next = row.id
				break
			}
			if row.in != nil {
				b = row.in.append(b, f)
			}
			if row.l != nil {
				b = row.l.append(b, f)
			}
			n++
		}
		b = wire.AppendU64(wire.AppendU64(b, uint64(len(v.table.inodes))), v.table.blocks)
	}
	f.metadata = b
	v.remembered(c)
	file := op.File
	hash := func() {
		defer close(c.done)
		h := sha256.New()
		var chunk []byte
		for off := int64(0); off < f.EncodedBytes() && v.broken() == nil; off += 4 * ExtentBytes {
			chunk = f.AppendRange(chunk[:0], off, 4*ExtentBytes)
			h.Write(chunk)
		}
		c.digest.Unsettled = v.broken() != nil // the digest may be incomplete then
		c.digest.Parts = []Part{{File: file, State: PartRead, Sum: h.Sum(nil)}}
	}
	if len(f.maps) == 0 {
		hash()
	} else {
		v.hashing.Go(hash)
	}
}

// repair applies Repair. The table decides whether it takes effect, so all replicas agree. It has none if the
// extent has changed since the digest, so it never undoes a write. The bytes are written on the nodes that it
// names. A replay repeats that at the same position.
func (v *Volume) repair(op *Op, r *Result) error {
	x := v.table.object(op.File)
	if x == nil {
		r.Err = ESTALE
		return nil
	}
	e := x.Find(uint32(min(op.Offset/ExtentBytes, extent.MaxCount)))
	if !e.Exists || e.Changed > op.Verifier || op.Offset%ExtentBytes != 0 || len(op.Data) > ExtentBytes {
		r.Err = ENOTSYNC
		return nil
	}
	if v.opt.Node != 0 && !slices.Contains(op.Nodes, v.opt.Node) {
		return nil
	}
	v.indirectWrites.noteFreed(op.File)
	v.comparison.leave(op.File, op.Offset, op.Offset+ExtentBytes)
	data := make([]byte, ExtentBytes)
	copy(data, op.Data)
	if err := v.objects.ReopenLost(op.File); err != nil {
		return fmt.Errorf("repair object %s: %w", v.fs.Path(object.Path(op.File)), err)
	}
	return e.Bits.Runs(func(from, n uint64, allocated bool) error {
		off := op.Offset + from
		err := v.objects.Change(op.File, off, n, allocated, func(f *object.File) error {
			if !allocated {
				return f.PunchHole(int64(off), int64(n))
			}
			_, err := f.WriteAt(data[from:from+n], int64(off))
			return err
		})
		if err != nil {
			return fmt.Errorf("repair object %s: %w", v.fs.Path(object.Path(op.File)), err)
		}
		return nil
	})
}
