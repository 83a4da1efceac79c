package volume

import (
	"errors"

	"trinas/replica/disk"
)

// This file has the reads that the primary does before it proposes a write. Apply never reads a layer: during
// a replay after a crash, or on a replica that was away, that data may have been freed or moved.

// ErrUnsettled means that this replica may hold bytes that are newer than its table. Either it is not the
// primary, or it has yet to apply what was committed before it became the primary.
var ErrUnsettled = errors.New("the replica has not caught up with its log")

// Prepare completes a Write before the primary proposes it, and again after EUNPREPARED. changed means that
// it must be encoded again. It does nothing for other operations, and for files without snapshots. After a
// *BadBlock, the caller repairs the block and calls Prepare again. After ErrUnsettled, it calls again once a
// query has succeeded. Any other error means that this replica is broken.
func (v *Volume) Prepare(op *Op) (changed bool, err error) {
	if op.Kind != Write || len(op.Data) == 0 || uint64(len(op.Data)) > MaxFileBytes || op.Offset > MaxFileBytes-uint64(len(op.Data)) {
		return false, nil
	}
	changed, op.Fill = op.Fill != nil, nil
	head, tail := op.Offset, op.Offset+uint64(len(op.Data))
	if head%disk.BlockBytes == 0 && tail%disk.BlockBytes == 0 {
		return changed, nil
	}
	v.mu.RLock()
	plain := len(v.table.layers) == 0
	v.mu.RUnlock()
	if plain {
		return changed, nil
	}
	err = v.readStable(func() (parts []part) {
		in, e := v.table.find(op.File, op.Gen)
		if e != OK || in.top == nil || !in.top.lacks(head) && !in.top.lacks(tail) {
			op.Fill = nil
			return nil
		}
		op.Fill = &Fill{At: v.applied}
		if in.top.lacks(head) {
			op.Fill.Head = make([]byte, head%disk.BlockBytes)
			parts = in.top.parts(parts, head-head%disk.BlockBytes, head)
		}
		if in.top.lacks(tail) {
			op.Fill.Tail = make([]byte, disk.BlockBytes-tail%disk.BlockBytes)
			if tail < in.size { // otherwise zeros follow, and the write can replace a bad last block
				parts = append(parts, in.top.parts(nil, tail, tail+disk.BlockBytes-tail%disk.BlockBytes)...)
			}
		}
		return parts
	}, func(parts []part, check bool) (*part, error) {
		n := 0
		for n < len(parts) && parts[n].off < head {
			n++
		}
		lacks, err := v.readParts(parts[:n], op.Fill.Head, check)
		if err == nil && lacks == nil {
			lacks, err = v.readParts(parts[n:], op.Fill.Tail, check)
		}
		return lacks, err
	})
	return changed || op.Fill != nil, err
}

// lacks reports whether a write that begins or ends inside a block, at byte at, needs the rest of that block
// from a lower layer.
func (l *layer) lacks(at uint64) bool {
	block := at / disk.BlockBytes
	if at%disk.BlockBytes == 0 {
		return false
	}
	_, state := l.run(block, block+1)
	return state == blockAbsent && l.count(block*disk.BlockBytes, (block+1)*disk.BlockBytes) > 0
}

// complete returns a write that needs only the top layer. It extends the write with the Fill of the blocks
// that the top lacks. ok is false if the Fill is outdated.
func (l *layer) complete(op *Op) (off uint64, data []byte, ok bool) {
	off, data = op.Offset, op.Data
	end := off + uint64(len(data))
	head, tail := len(data) > 0 && l.lacks(off), len(data) > 0 && l.lacks(end)
	if !head && !tail {
		return off, data, true
	}
	if op.Fill == nil || op.Fill.At < l.moved ||
		head && uint64(len(op.Fill.Head)) != off%disk.BlockBytes ||
		tail && uint64(len(op.Fill.Tail)) != disk.BlockBytes-end%disk.BlockBytes {
		return off, data, false
	}
	whole := make([]byte, 0, len(data)+2*disk.BlockBytes)
	if head {
		whole = append(whole, op.Fill.Head...)
		off -= off % disk.BlockBytes
	}
	whole = append(whole, data...)
	if tail {
		whole = append(whole, op.Fill.Tail...)
	}
	return off, whole, true
}

// readStable calls find with mu held, and then read for the parts found. It starts again if blocks have moved
// meanwhile, so a concurrent change is not taken for damage.
func (v *Volume) readStable(find func() []part, read func([]part, bool) (*part, error)) error {
	for try := 1; ; try++ {
		last := try > readTries // the last attempt blocks Apply
		if last {
			v.applyMu.Lock()
		}
		again, err := v.lookOnce(find, read, last)
		if last {
			v.applyMu.Unlock()
		}
		if !again {
			return err
		}
	}
}

func (v *Volume) lookOnce(find func() []part, read func([]part, bool) (*part, error), last bool) (again bool, err error) {
	v.mu.RLock()
	parts, consistent, failure := find(), v.consistent(), v.failure
	v.mu.RUnlock()
	switch {
	case failure != nil:
		return false, failure
	case len(parts) == 0:
		return false, nil
	case !consistent:
		return false, ErrUnsettled
	}
	lacks, err := read(parts, true)
	if !last {
		v.mu.RLock()
		again = v.lostBlocks(parts) || lacks != nil || isBad(err)
		v.mu.RUnlock()
	}
	switch {
	case err != nil && !isBad(err):
		return false, v.failRead(err)
	case again:
		return true, nil
	case lacks != nil:
		return false, v.lacking(lacks)
	}
	return false, err
}
