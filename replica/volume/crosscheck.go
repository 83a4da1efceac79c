package volume

import (
	"bytes"

	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
	"trinas/replica/volume/internal/wire"
)

// A block can be wrong and have a valid checksum, as after a flipped bit in memory. This file compares the stored
// checksums of two replicas, so that such a block is not copied (DESIGN.md, "A wrong block with a valid checksum").
// A list of checksums is little endian:
//
//	extents, each: | object 8 | number 4 | index of its last change 8 | allocated 32 | a checksum 4 for each allocated |

// Agreement is the outcome of CompareChecksums for one extent. Nodes exchange its values.
type Agreement byte

const (
	Agrees       Agreement = iota // all blocks match
	Disagrees                     // a block passes on this replica, and does not match
	ChangedSince                  // the same, but an entry has changed the extent meanwhile
	CannotTell                    // checksums are missing, blocks fail, or this replica is not consistent
)

func (v *Volume) extentAt(id ObjectID, num uint32) (e extent.Extent, consistent bool) {
	v.mu.RLock()
	defer v.mu.RUnlock()
	if x := v.table.object(id); x != nil {
		e = x.Find(num)
	}
	return e, v.consistent()
}

// ListChecksums returns the input of CompareChecksums, for a replica that has applied the entry at index. It reads no data.
func (v *Volume) ListChecksums(extents []ExtentAt) (list []byte, index uint64, err error) {
	for _, at := range extents {
		e, consistent := v.extentAt(at.ID, at.number())
		if !consistent {
			return nil, 0, ErrUnsettled
		}
		sums, err := v.objects.SumsOf(at.ID, at.number())
		if err != nil {
			return nil, 0, err
		}
		list = e.Bits.Append(wire.AppendU64(wire.AppendU32(wire.AppendU64(list, uint64(at.ID)), at.number()), e.Changed))
		for n := e.Bits.Seek(0, true); n < extent.Blocks; n = e.Bits.Seek(n+1, true) {
			list = wire.AppendU32(list, sums[n])
		}
		index = max(index, e.Changed)
	}
	return list, index, nil
}

// CompareChecksums appends an Agreement for each extent of another replica's list. Neither side keeps Apply out, so a
// difference has to be confirmed by a VerifyRange entry.
func (v *Volume) CompareChecksums(list, reply []byte) ([]byte, error) {
	for d := (wire.Decoder{Data: list}); d.Left() > 0; {
		id, num, changed, blocks := ObjectID(d.U64()), d.U32(), d.U64(), extent.ReadBitmap(&d)
		var sums [extent.Blocks]uint32
		for n := blocks.Seek(0, true); n < extent.Blocks; n = blocks.Seek(n+1, true) {
			sums[n] = d.U32()
		}
		if d.Short {
			return nil, d.Done("list of checksums")
		}
		differs := false
		confirmed, err := v.objects.EachDiffering(id, num, blocks, &sums, func(uint, []byte) { differs = true })
		agreement := CannotTell
		switch e, consistent := v.extentAt(id, num); {
		case err != nil || !consistent:
		case confirmed:
			agreement = Agrees
		case differs && e.Changed != changed:
			agreement = ChangedSince
		case differs:
			agreement = Disagrees
		}
		reply = append(reply, byte(agreement))
	}
	return reply, nil
}

// withOwnBlocks returns the blocks of a Merge of extent e, with this replica's own in place of those that differ. The
// primary may not have been able to ask it. A replica that is not consistent cannot tell, because its source may be newer.
func (v *Volume) withOwnBlocks(source ObjectID, e *extent.Extent, blocks []byte) ([]byte, error) {
	if !v.Consistent() {
		return blocks, nil
	}
	var sums [extent.Blocks]uint32
	var position [extent.Blocks]uint
	for i, n := uint(0), e.Bits.Seek(0, true); n < extent.Blocks; i, n = i+1, e.Bits.Seek(n+1, true) {
		sums[n], position[n] = v.objects.SumOf(object.BlockOf(blocks, i)), i
	}
	isCopy := false // the entry must not change
	_, err := v.objects.EachDiffering(source, e.Num, e.Bits, &sums, func(n uint, own []byte) {
		if !isCopy {
			blocks, isCopy = bytes.Clone(blocks), true
		}
		copy(object.BlockOf(blocks, position[n]), own)
	})
	return blocks, err
}

// Dispute is a block of which the replicas have different copies with valid checksums, and which is not repaired.
type Dispute struct {
	At     ExtentAt
	Block  uint     // within the extent
	Copies [][]byte // of those replicas
}

// withheldMark fills the failing block that a resync stores in place of a disputed one.
const withheldMark = "trinas: disputed"

// IsWithheld reports whether a failing block stands for a disputed one, even after a write to a part of it.
func IsWithheld(block []byte) bool { return bytes.Contains(block, []byte(withheldMark)) }

// withhold changes what a resync's source sends for the block, which is in buf. A receiver that has one of the copies
// keeps it, and so decides the next vote. Any other gets a failing block, which has no vote.
func (d *Dispute) withhold(buf []byte, c *object.ExtentCheck, receiverHas func(n uint, block []byte) bool) {
	block, isCurrent := object.BlockOf(buf, d.Block), false
	for _, one := range d.Copies {
		isCurrent = isCurrent || bytes.Equal(one, block)
	}
	if !isCurrent { // a guest has overwritten it since
		return
	}
	for _, one := range d.Copies {
		if receiverHas(d.Block, one) {
			copy(block, one)
			c.Sums[d.Block] = object.CRCOf(one)
			return
		}
	}
	copy(block, bytes.Repeat([]byte(withheldMark), len(block)/len(withheldMark)))
	c.Failed.Add(d.Block)
	c.Sums[d.Block] = object.FailingSum(block)
}
