package volume

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math/bits"
	"slices"
	"sync"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/object"
	"trinas/replica/volume/internal/wire"
)

// IndirectWrite is a write whose bytes go to their object before its entry goes to the log (plan.go).
type IndirectWrite struct {
	footprint
	object ObjectID
	pieces []piece // its parts that are not zeros; none is a hole
	until  uint64  // with this entry it ends: its own, or the first that has replaced one before it. Guarded by indirectWrites.mu

	withoutData bool // it is another replica's, and its data has yet to be fetched (ApplyFetched)

	indirectRecord indirectRecord // nil until all bytes are stored
	crc            uint32
}

// Index returns the index of its entry.
func (d *IndirectWrite) Index() uint64 { return d.index }

// Bytes is the length of its write.
func (d *IndirectWrite) Bytes() uint64 { return d.end - d.off }

// IndirectEntry returns the record for the log, and the CRC-32C of the original entry.
func (d *IndirectWrite) IndirectEntry() (data []byte, crc uint32) { return d.indirectRecord, d.crc }

// store makes staged writes durable. It writes adjacent ones of an object together. Those that do not fit on
// the disk get no record.
func (v *Volume) store(all []*stagedWrite, buf []byte) error {
	if v.Overflow() > 0 {
		return nil // a pending punch there would erase the indirect write
	}
	all = slices.SortedFunc(slices.Values(all), func(a, b *stagedWrite) int {
		return cmp.Or(cmp.Compare(a.object, b.object), cmp.Compare(a.off, b.off))
	})
	for len(all) > 0 {
		id, n := all[0].object, 1
		for n < len(all) && all[n].object == id {
			n++
		}
		// If another program has removed the object, reads and verifications report that.
		err := v.storeIn(id, all[:n], buf)
		if errors.Is(err, errSharedSync) || err != nil && !disk.IsNoSpace(err) && !errors.Is(err, fs.ErrNotExist) {
			return v.fail(fmt.Errorf("write object %s: %w", v.fs.Path(object.Path(id)), err))
		}
		all = all[n:]
	}
	return nil
}

// errSharedSync is final even on a full disk, because the kernel may have dropped applied writes.
var errSharedSync = errors.New("sync failed")

// storeIn writes through a descriptor of its own. Linux reports a failed write-back to each descriptor, so a
// sync here hides none from the checkpoint.
//
// With a slow flush the writes share one sync, unless the object has so much dirty data that this could take seconds.
// Otherwise each run is a synced write, which leaves that data alone.
func (v *Volume) storeIn(id ObjectID, all []*stagedWrite, buf []byte) error {
	file, err := v.fs.Open(object.Path(id), disk.ReadWrite)
	if err != nil {
		return err
	}
	defer file.Close()
	if short, err := v.endsTooEarly(id, file, all[len(all)-1].end); err != nil || short {
		return err // the writes go through the log, and Apply records the loss
	}
	w := &runWriter{file: file, buf: buf[:0], sharesSync: v.slowFlush.Load() && len(all) > 1 && v.objects.TakeBacklog(id)}
	indirectEntries := make([]indirectRecord, len(all))
	for i, d := range all {
		// Up to release 0.3.0, a verification gives holes the checksum of zeros, and takes other bytes there for damage.
		summed, err := v.objects.AnySummed(id, d.off, d.end)
		if err == nil && !summed {
			if err = v.claim(&d.IndirectWrite); err == nil {
				indirectEntries[i], err = d.writeTo(w, v.objects.UsesXXH3())
			}
		}
		if err != nil {
			return err
		}
	}
	if err := w.finish(); err != nil {
		return err
	}
	if w.sharedRuns > 1 { // TestMixed and test/powercut look for this
		v.opt.Log.With("volume", v.Info().Name).Debug("runs of a copy share a sync", "object", id, "synced_runs", w.sharedRuns)
	}
	for i, d := range all {
		d.indirectRecord = indirectEntries[i]
	}
	return nil
}

// endsTooEarly reports whether an object's file lacks blocks before byte end that the table has.
// It may also say so if Apply has just extended the object.
func (v *Volume) endsTooEarly(id ObjectID, file disk.File, end uint64) (bool, error) {
	info, err := file.Stat()
	v.mu.RLock()
	defer v.mu.RUnlock()
	return err == nil && v.holdsData(id, uint64(info.SizeBytes), end), err
}

// writeTo makes one pass over the bytes, so that each block's checksum is computed while the block is in the
// CPU's cache.
func (d *stagedWrite) writeTo(w *runWriter, useXXH3 bool) (indirectRecord, error) {
	at := len(d.entry) - int(d.Bytes())
	head, data := d.entry[:at], d.entry[at:]
	r := newIndirectRecord(d.object, head, len(data))
	crc, done := wire.CRC(0, head), uint64(0)
	for _, p := range d.pieces {
		to, err := w.buffer(p)
		if err != nil {
			return nil, err
		}
		crc = wire.CRC(crc, data[done:p.off-d.off])
		for done = p.off - d.off; len(to) > 0; done, to = done+disk.BlockBytes, to[disk.BlockBytes:] {
			block := data[done:][:disk.BlockBytes]
			copy(to, block)
			sum := wire.CRC(0, block)
			if crc = crcJoin(crc, sum); useXXH3 {
				sum = object.XXH3Of(block)
			}
			r.setSum(done/disk.BlockBytes, max(sum, 1))
		}
	}
	d.crc = wire.CRC(crc, data[done:])
	return r, nil
}

// crcJoin returns the CRC of some bytes followed by a block, from the CRCs of both. That works because a CRC
// is linear in its initial value.
func crcJoin(before, block uint32) uint32 {
	for shift := blockShift(); before != 0; before &= before - 1 {
		block ^= shift[bits.TrailingZeros32(before)]
	}
	return block
}

// blockShift has the effect of one block on each bit of the preceding CRC.
var blockShift = sync.OnceValue(func() (shift [32]uint32) {
	for bit := range shift {
		shift[bit] = wire.CRC(1<<bit, object.ZeroBlock[:]) ^ wire.CRC(0, object.ZeroBlock[:])
	}
	return shift
})

// runWriter gathers adjacent pieces.
type runWriter struct {
	file disk.File
	buf  []byte
	off  uint64

	sharesSync bool // the runs are durable only after finish
	sharedRuns int
}

// buffer returns the memory for a piece's bytes.
func (w *runWriter) buffer(p piece) ([]byte, error) {
	n := int(p.end - p.off)
	if p.off != w.off+uint64(len(w.buf)) || len(w.buf)+n > cap(w.buf) {
		if err := w.flush(); err != nil {
			return nil, err
		}
		w.off = p.off
	}
	w.buf = w.buf[:len(w.buf)+n]
	return w.buf[len(w.buf)-n:], nil
}

func (w *runWriter) flush() error {
	run := w.buf
	w.buf = w.buf[:0]
	switch {
	case len(run) == 0:
		return nil
	case w.sharesSync:
		w.sharedRuns++
		return w.file.WriteDirect(run, int64(w.off))
	}
	return w.file.WriteSync(run, int64(w.off))
}

// finish returns once all runs are durable.
func (w *runWriter) finish() error {
	if err := w.flush(); err != nil || w.sharedRuns == 0 {
		return err
	}
	if err := w.file.Sync(); err != nil {
		return fmt.Errorf("%w: %w", errSharedSync, err)
	}
	return nil
}
