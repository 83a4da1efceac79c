package volume

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
	"trinas/replica/volume/internal/wire"
)

// A resync knows which extents have changed, but not which of their blocks. So for the blocks that
// it has, it sends hashes, and the source returns only the blocks that differ. Little endian:
//
//	request:  key 16, extents, each: object 8, number 4, wanted 32, offered 32, a hash 16 for each offered
//	answer:   extents, each: sent 32, failing 32, a checksum 4 for each wanted, the sent blocks
//
// wanted, offered, sent and failing are bitmaps of blocks. The checksum of a block that passes on the
// source is its CRC, which every release can check. That of a failing block is the stored one, and that of
// an unverified one is 0. An answer from or to a replica up to release 0.3.0 has neither them nor failing.
//
// The hash is GMAC with a random key. The stored checksums would save reading the data, but 32 bits are
// too few to decide that a block need not be sent.
const (
	hashKeyBytes = 16
	hashBytes    = 16

	maxRequestExtents = 64
	// MaxBlocksAnswerBytes bounds what AnswerBlocks appends.
	MaxBlocksAnswerBytes = ExtentBytes + maxRequestExtents*extent.BitmapBytes
	// MaxCheckedAnswerBytes bounds what AnswerCheckedBlocks appends.
	MaxCheckedAnswerBytes = MaxBlocksAnswerBytes + maxRequestExtents*extent.BitmapBytes + object.PageBytes

	// leastExtentCost is the least that an extent counts in PlanFetch, in bytes. Even an empty one
	// costs a read of the local object.
	leastExtentCost = ExtentBytes / maxRequestExtents
)

// BlockRequest fetches missing extents with up to 1 MiB of allocated blocks in all.
type BlockRequest struct {
	volume *Volume
	parts  []requestPart
	data   *[]byte // the wanted blocks, in order; from directBuffers
}

type requestPart struct {
	id      ObjectID
	extent  extent.Extent
	local   extent.Bitmap // the blocks of the local object that are not zeros
	offered extent.Bitmap // those of them that are allocated
	failing extent.Bitmap // the blocks of the answer of which neither replica has a good copy
}

// PlanFetch returns requests for the next missing extents, about limitBytes of them. No entry may be
// applied until each request has been stored or given up. The requests may be used concurrently.
func (v *Volume) PlanFetch(limitBytes uint64) (requests []*BlockRequest) {
	v.applyMu.Lock()
	defer v.applyMu.Unlock()
	v.dropDoneObjects()
	var total, inRequest uint64
	planned := map[ObjectID]bool{}
	for _, id := range v.missing.order {
		o, x := v.missing.objects[id], v.table.object(id)
		if o == nil || x == nil || planned[id] {
			continue
		}
		planned[id] = true // an object that became missing again is in the order twice
		for num := range o.numbers {
			e := x.Find(num)
			cost := max(e.Bytes(), leastExtentCost)
			if total > 0 && total+cost > limitBytes {
				return requests
			}
			if len(requests) == 0 || inRequest+cost > ExtentBytes {
				requests, inRequest = append(requests, &BlockRequest{volume: v}), 0
			}
			r := requests[len(requests)-1]
			r.parts = append(r.parts, requestPart{id: id, extent: e})
			total, inRequest = total+cost, inRequest+cost
		}
	}
	return requests
}

// Object returns the object to which all extents of the request belong, or 0 if there are several.
func (r *BlockRequest) Object() ObjectID {
	if slices.ContainsFunc(r.parts, func(p requestPart) bool { return p.id != r.parts[0].id }) {
		return 0
	}
	return r.parts[0].id
}

// Encode reads the local data and appends the request to b.
func (r *BlockRequest) Encode(b []byte) []byte {
	key := make([]byte, hashKeyBytes)
	_, _ = rand.Read(key) // it never fails
	b = append(b, key...)
	hash := newBlockHash(key)
	buf := directBuffers.Get().(*[]byte)
	defer directBuffers.Put(buf)
	r.data = directBuffers.Get().(*[]byte)
	data := *r.data
	for i := range r.parts {
		p := &r.parts[i]
		r.readLocal(p, *buf)
		b = p.offered.Append(p.extent.Bits.Append(wire.AppendU32(wire.AppendU64(b, uint64(p.id)), p.extent.Num)))
		for n := p.extent.Bits.Seek(0, true); n < extent.Blocks; n = p.extent.Bits.Seek(n+1, true) {
			if p.offered.Has(n) {
				copy(data, object.BlockOf(*buf, n))
				b = hash(b, data[:disk.BlockBytes])
			}
			data = data[disk.BlockBytes:]
		}
	}
	return b
}

// readLocal reads an extent from the disk into buf, and notes which blocks it has.
// If the disk cannot tell what the extent holds, all of it is replaced.
func (r *BlockRequest) readLocal(p *requestPart, buf []byte) {
	overflows := r.volume.Overflow() > 0
	got, err := r.volume.readStored(p.id, p.extent.Offset(), buf)
	if overflows || err != nil {
		p.local.Assign(0, extent.Blocks, true)
		return
	}
	for n := range uint(extent.BlocksOf(uint64(got))) {
		if !object.IsZero(object.BlockOf(buf, n)) {
			p.local.Add(n)
		}
	}
	p.offered = p.local.Intersect(p.extent.Bits)
}

// newBlockHash returns a function that appends the hash of a block to b.
func newBlockHash(key []byte) func(b, block []byte) []byte {
	c, _ := aes.NewCipher(key) // cannot fail for a key of this length
	gcm, _ := cipher.NewGCM(c)
	nonce := make([]byte, gcm.NonceSize()) // it need not vary, because nothing is encrypted
	return func(b, block []byte) []byte { return gcm.Seal(b, nonce, nil, block) }
}

// ErrBadAnswer means that the answer to a BlockRequest does not fit it, or fails its checksums. The
// replica is not broken.
var ErrBadAnswer = errors.New("the answer does not fit the request for blocks")

// StoreChecked writes the answer of AnswerCheckedBlocks to the objects. The extents are then no
// longer missing, which the next checkpoint makes durable. It returns the bytes that they hold, and
// how many of those the answer had. Any error other than ErrBadAnswer is final.
func (r *BlockRequest) StoreChecked(answer []byte) (doneBytes, receivedBytes uint64, err error) {
	return r.store(answer, true)
}

// Store is StoreChecked for the answer of AnswerBlocks.
func (r *BlockRequest) Store(answer []byte) (doneBytes, receivedBytes uint64, err error) {
	return r.store(answer, false)
}

func (r *BlockRequest) store(answer []byte, withSums bool) (doneBytes, receivedBytes uint64, err error) {
	v, d := r.volume, wire.Decoder{Data: answer}
	defer directBuffers.Put(r.data)
	v.applyMu.Lock()
	defer v.applyMu.Unlock()
	data := *r.data
	for i := range r.parts {
		p := &r.parts[i]
		sent, sums, err := p.receive(&d, data[:p.extent.Bytes()], withSums)
		if err != nil {
			return doneBytes, receivedBytes, err
		}
		sentBytes := uint64(sent.Count()) * disk.BlockBytes
		if err := v.objects.Change(p.id, p.extent.Offset(), sentBytes, p.extent.Blocks > 0, func(f *object.File) error {
			return p.store(f, data, &sent, sums)
		}); err != nil {
			return doneBytes, receivedBytes, v.fail(fmt.Errorf("resync object %s: %w", v.fs.Path(object.Path(p.id)), err))
		}
		data, doneBytes, receivedBytes = data[p.extent.Bytes():], doneBytes+p.extent.Bytes(), receivedBytes+sentBytes
		v.mu.Lock()
		v.missing.remove(p.id, p.extent.Num, p.extent.Bytes())
		v.mu.Unlock()
	}
	return doneBytes, receivedBytes, nil
}

// receive decodes the answer for one extent into data, which has the extent's allocated blocks. It
// returns the blocks that have to be written, and a checksum for each block of data.
func (p *requestPart) receive(d *wire.Decoder, data []byte, withSums bool) (sent extent.Bitmap, sums []uint32, err error) {
	sent, sums = extent.ReadBitmap(d), make([]uint32, p.extent.Blocks)
	if withSums {
		p.failing = extent.ReadBitmap(d)
		for i := range sums {
			sums[i] = d.U32()
		}
	}
	blocks := d.Bytes(sent.Count() * disk.BlockBytes)
	if d.Short || !p.accepts(&sent) {
		return sent, nil, ErrBadAnswer
	}
	wanted := &p.extent.Bits
	for i, n := uint(0), wanted.Seek(0, true); n < extent.Blocks; i, n = i+1, wanted.Seek(n+1, true) {
		block := object.BlockOf(data, i)
		if sent.Has(n) {
			if p.failing.Has(n) && p.offered.Has(n) && sums[i] == object.XXH3Of(block) {
				sent.Assign(n, n+1, false) // this replica has the good copy; a CRC would not prove its version
				p.failing.Assign(n, n+1, false)
			} else {
				copy(block, blocks)
			}
			blocks = blocks[disk.BlockBytes:]
		}
		if sums[i] != 0 && !p.failing.Has(n) && sums[i] != object.CRCOf(block) && sums[i] != object.XXH3Of(block) {
			return sent, nil, fmt.Errorf("%w: object %d fails its checksum at byte %d", ErrBadAnswer, p.id, p.extent.Offset()+uint64(n)*disk.BlockBytes)
		}
	}
	if !withSums {
		sums = assumedSums(data)
	}
	return sent, sums, nil
}

// assumedSums returns checksums for blocks that came without any. Their source has checked them, but
// one up to release 0.3.0 sends zeros for data that it has lost. So zeros stay unverified.
func assumedSums(blocks []byte) (sums []uint32) {
	for block := range slices.Chunk(blocks, disk.BlockBytes) {
		if object.IsZero(block) {
			sums = append(sums, 0)
		} else {
			sums = append(sums, object.CRCOf(block))
		}
	}
	return sums
}

// accepts reports whether the sent blocks are all wanted, and include those that were not offered.
func (p *requestPart) accepts(sent *extent.Bitmap) bool {
	for i, wanted := range p.extent.Bits {
		if sent[i]|p.offered[i] != wanted {
			return false
		}
	}
	return true
}

// store brings an extent into its object. data has its allocated blocks, and sums their checksums.
// Blocks that were not sent are in the object already.
func (p *requestPart) store(f *object.File, data []byte, sent *extent.Bitmap, sums []uint32) error {
	start := int64(p.extent.Offset())
	for n := uint(0); n < extent.Blocks; {
		end, allocated := p.extent.Run(n, extent.Blocks)
		end = min(end, sent.Seek(n, !sent.Has(n)))
		off, length := start+int64(n)*disk.BlockBytes, int64(end-n)*disk.BlockBytes
		var err error
		switch {
		case !allocated && p.local.Seek(n, true) < end:
			err = f.PunchHole(off, length)
		case !allocated:
			err = f.ClearSums(off, off+length)
		case !sent.Has(n):
			err = f.Keep(data[:length], off)
		default:
			err = writeFetched(f, data[:length], off)
		}
		if err != nil {
			return err
		}
		if allocated {
			for i, sum := range sums[:end-n] { // the others have got checksums of this replica's kind
				if block := n + uint(i); sum == 0 || p.failing.Has(block) {
					f.SetSums(p.extent.Num, block, sums[i:i+1])
				}
			}
			data, sums = data[length:], sums[end-n:]
		}
		n = end
	}
	return f.RecordBad(p.extent.Num, p.failing)
}

// writeFetched writes whole blocks that a resync has fetched. p is aligned.
func writeFetched(f *object.File, p []byte, off int64) error {
	if len(p) >= directBytes {
		return f.WriteDirect(p, off) // no client reads this replica now
	}
	_, err := f.WriteAt(p, off)
	return err
}
