package volume

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
	"trinas/replica/volume/internal/wire"
)

// This file is the source's side of a resync: it reads blocks for another replica. blockrequest.go
// has the encoding.

// AnswerCheckedBlocks appends the answer to an encoded BlockRequest to reply, with the blocks'
// checksums. Errors as with ReadObject.
func (v *Volume) AnswerCheckedBlocks(request, reply []byte) ([]byte, error) {
	return v.answerBlocks(request, reply, true, nil, nil)
}

// AnswerPastBadBlocks is like AnswerCheckedBlocks, but returns no BadBlock for the given extents. Their
// failing blocks are sent as such, and then fail on the other replica too.
func (v *Volume) AnswerPastBadBlocks(request, reply []byte, unrepairable []ExtentAt) ([]byte, error) {
	return v.answerBlocks(request, reply, true, unrepairable, nil)
}

// AnswerPastDisputes is like AnswerPastBadBlocks, and gives the other replica no new copy of a disputed block.
func (v *Volume) AnswerPastDisputes(request, reply []byte, unrepairable []ExtentAt, disputes []Dispute) ([]byte, error) {
	return v.answerBlocks(request, reply, true, unrepairable, disputes)
}

// AnswerBlocks is AnswerCheckedBlocks for a replica up to release 0.3.0, which takes no checksums.
func (v *Volume) AnswerBlocks(request, reply []byte) ([]byte, error) {
	return v.answerBlocks(request, reply, false, nil, nil)
}

// requestedExtent is a part of an encoded BlockRequest.
type requestedExtent struct {
	at              ExtentAt
	wanted, offered extent.Bitmap
	hashes          []byte // of the offered blocks
}

func decodeRequest(request []byte) (key []byte, parts []requestedExtent, err error) {
	d := wire.Decoder{Data: request}
	if key = d.Bytes(hashKeyBytes); d.Short {
		return nil, nil, d.Done("request for blocks")
	}
	for blocks := 0; d.Left() > 0; {
		p := requestedExtent{at: ExtentAt{ObjectID(d.U64()), uint64(d.U32()) * ExtentBytes}, wanted: extent.ReadBitmap(&d), offered: extent.ReadBitmap(&d)}
		p.hashes = d.Bytes(p.offered.Count() * hashBytes)
		if blocks += p.wanted.Count(); d.Short || len(parts) == maxRequestExtents || blocks > extent.Blocks {
			return nil, nil, errors.New("a request for blocks is cut short, or asks for too many")
		}
		parts = append(parts, p)
	}
	return key, parts, nil
}

// hashOf returns the hash of block n, or nil if that is not offered.
func (p *requestedExtent) hashOf(n uint) []byte {
	if !p.offered.Has(n) {
		return nil
	}
	before := p.offered
	before.Assign(n, extent.Blocks, false)
	return p.hashes[before.Count()*hashBytes:][:hashBytes]
}

// RequestedExtents returns the extents of which an encoded BlockRequest wants data. A malformed one has none.
func RequestedExtents(request []byte) (extents []ExtentAt) {
	_, parts, _ := decodeRequest(request)
	for _, p := range parts {
		if p.wanted.Count() > 0 {
			extents = append(extents, p.at)
		}
	}
	return extents
}

func (v *Volume) answerBlocks(request, reply []byte, withSums bool, unrepairable []ExtentAt, disputes []Dispute) ([]byte, error) {
	key, parts, err := decodeRequest(request)
	if err != nil {
		return nil, err
	}
	hash := newBlockHash(key)
	buf := directBuffers.Get().(*[]byte)
	defer directBuffers.Put(buf)
	var sum []byte
	for _, p := range parts {
		receiverHas := func(n uint, block []byte) bool {
			sum = hash(sum[:0], block)
			return bytes.Equal(sum, p.hashOf(n))
		}
		wanted, sent := p.wanted, p.wanted
		c, err := v.readForPeer(p.at.ID, p.at.number(), wanted, *buf, slices.Contains(unrepairable, p.at))
		if err != nil {
			return nil, err
		}
		for _, d := range disputes {
			if d.At == p.at && wanted.Has(d.Block) {
				d.withhold(*buf, &c, receiverHas)
			}
		}
		for n := p.offered.Seek(0, true); n < extent.Blocks; n = p.offered.Seek(n+1, true) {
			if receiverHas(n, object.BlockOf(*buf, n)) {
				sent.Assign(n, n+1, false)
			}
		}
		if reply = sent.Append(reply); withSums {
			reply = c.Failed.Append(reply)
			for n := wanted.Seek(0, true); n < extent.Blocks; n = wanted.Seek(n+1, true) {
				reply = wire.AppendU32(reply, c.Sums[n])
			}
		}
		for n := sent.Seek(0, true); n < extent.Blocks; n = sent.Seek(n+1, true) {
			reply = append(reply, object.BlockOf(*buf, n)...)
		}
	}
	return reply, nil
}

// ReadObject fills p with an object's bytes from off on, for another replica. What the table does
// not have is zeros. A *BadBlock means that the bytes must not be copied. Any other error means that
// the range is invalid, or that this replica is broken.
func (v *Volume) ReadObject(id FileID, off uint64, p []byte) error {
	if err := v.broken(); err != nil {
		return err
	}
	if off > math.MaxInt64-uint64(len(p)) {
		return fmt.Errorf("read object %d: offset %d is past every end", id, off)
	}
	buf := directBuffers.Get().(*[]byte)
	defer directBuffers.Put(buf)
	clear(p)
	return object.EachExtent(int64(off), int64(min(off+uint64(len(p)), MaxFileBytes)), func(num uint32, at, stop int64) error {
		var wanted extent.Bitmap
		from, to := at%ExtentBytes, at%ExtentBytes+stop-at
		wanted.Assign(uint(from/disk.BlockBytes), uint(extent.BlocksOf(uint64(to))), true)
		_, err := v.readForPeer(id, num, wanted, *buf, false)
		copy(p[at-int64(off):], (*buf)[from:to])
		return err
	})
}

// readForPeer reads the wanted blocks of an extent into their places in buf, and returns their
// checksums, which are CRCs for the blocks that pass. Blocks that the table does not have are zeros: an entry that the peer has yet to apply
// has freed them.
//
// A consistent replica returns a *BadBlock where a client would get one. One that is not consistent
// cannot tell damage from the work of an entry that it has yet to apply again. It returns the failing
// blocks with checksums that they do not have, so that they fail on the peer too, unless that entry
// replaces them. With unrepairable, a consistent replica does the same.
func (v *Volume) readForPeer(id ObjectID, num uint32, wanted extent.Bitmap, buf []byte, unrepairable bool) (object.ExtentCheck, error) {
	c, err := v.readForPeerOnce(id, num, wanted, buf, unrepairable)
	if isBad(err) || c.Failed.Count() > 0 { // an entry may have come between the table, the bytes and their checksums
		v.applyMu.Lock()
		defer v.applyMu.Unlock()
		c, err = v.readForPeerOnce(id, num, wanted, buf, unrepairable)
	}
	if err != nil && !isBad(err) {
		return c, v.fail(fmt.Errorf("read object %s: %w", v.fs.Path(object.Path(id)), err))
	}
	return c, err
}

func (v *Volume) readForPeerOnce(id ObjectID, num uint32, wanted extent.Bitmap, buf []byte, unrepairable bool) (c object.ExtentCheck, err error) {
	var allocated, present extent.Bitmap
	v.mu.RLock()
	if x := v.table.object(id); x != nil {
		allocated = x.Find(num).Bits.Intersect(wanted)
	}
	strict, failure := v.consistent() && !unrepairable, v.failure
	v.mu.RUnlock()
	if failure != nil {
		return c, failure
	}
	start := int64(num) * ExtentBytes
	if err := allocated.Runs(func(from, n uint64, member bool) error {
		if !member {
			return nil
		}
		got, _, err := v.objects.ReadAt(id, buf[from:from+n], start+int64(from), false, nil)
		present.Assign(uint(from/disk.BlockBytes), uint(extent.BlocksOf(from+uint64(got))), true)
		return err
	}); err != nil {
		return c, err
	}
	if allocated.Count() > 0 {
		if c, err = v.objects.CheckExtent(id, num, buf, allocated, present.Has); err != nil {
			return c, err
		}
	}
	for n := wanted.Seek(0, true); n < extent.Blocks; n = wanted.Seek(n+1, true) {
		block, at := object.BlockOf(buf, n), start+int64(n)*disk.BlockBytes
		untrusted := c.Failed.Has(n) || c.Unverified.Has(n) && c.Suspect
		switch {
		case !allocated.Has(n):
			clear(block)
			c.Sums[n] = object.CRCOf(block)
		case untrusted && !strict:
			if c.Failed.Add(n); c.Sums[n] == 0 {
				c.Sums[n] = object.FailingSum(block)
			}
		case untrusted && !present.Has(n):
			return c, v.objects.BadBlock(id, at, object.LostData)
		case untrusted && object.HasFiller(block):
			return c, v.objects.BadBlock(id, at, object.Unreadable)
		case untrusted && c.Sums[n] == 0:
			return c, v.objects.BadBlock(id, at, object.LostChecksum)
		case untrusted:
			return c, v.objects.BadBlock(id, at, object.WrongChecksum)
		case c.Unverified.Has(n) && strict && v.objects.NeedsConfirming(id, num):
			return c, v.objects.BadBlock(id, at, object.NoChecksum)
		case !c.Unverified.Has(n):
			c.Sums[n] = object.CRCOf(block)
		}
	}
	return c, nil
}
