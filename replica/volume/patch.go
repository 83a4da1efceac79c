package volume

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math/bits"

	"trinas/replica/volume/internal/wire"
)

// A patch turns one byte string into another. Checkpoints use patches to store only the changes of
// a table's metadata. A patch is a sequence of steps, whose numbers are uvarints:
//
//	| literal length | literal bytes ... | copy length | copy offset |
//
// A step appends its literal, and then a range of the old string.

// patchWindow is the length of the shortest range that makePatch looks for.
const patchWindow = 32

// makePatch returns a patch from old to now. Like rsync, it indexes old in fixed windows and looks
// for them at every position of now, so it also finds ranges that have moved.
func makePatch(old, now []byte) (patch []byte) {
	shift := 64 - bits.Len(uint(2*len(old)/patchWindow))
	starts := make([]int, 1<<(64-shift))
	for at := 0; at+patchWindow <= len(old); at += patchWindow {
		starts[hashWindow(old[at:])>>shift] = at
	}
	done, copiedTo := 0, 0 // positions in now and in old
	for at := 0; at+patchWindow <= len(now) && len(old) >= patchWindow; {
		from := copiedTo + at - done // where it is if the bytes in between were only overwritten
		if from > len(old) || !bytes.HasPrefix(old[from:], now[at:at+patchWindow]) {
			from = starts[hashWindow(now[at:])>>shift]
		}
		if !bytes.HasPrefix(old[from:], now[at:at+patchWindow]) {
			at++
			continue
		}
		for at > done && from > 0 && old[from-1] == now[at-1] {
			at, from = at-1, from-1
		}
		n := commonPrefix(old[from:], now[at:])
		patch = appendPatchStep(patch, now[done:at], n, from)
		at += n
		done, copiedTo = at, from+n
	}
	return appendPatchStep(patch, now[done:], 0, 0)
}

func appendPatchStep(patch, literal []byte, copyLength, copyOffset int) []byte {
	patch = append(binary.AppendUvarint(patch, uint64(len(literal))), literal...)
	return binary.AppendUvarint(binary.AppendUvarint(patch, uint64(copyLength)), uint64(copyOffset))
}

func hashWindow(b []byte) (hash uint64) {
	for i := 0; i < patchWindow; i += 8 {
		hash = (bits.RotateLeft64(hash, 29) ^ binary.LittleEndian.Uint64(b[i:])) * 0x9e3779b97f4a7c15
	}
	return hash
}

func commonPrefix(a, b []byte) (n int) {
	const stride = 256
	most := min(len(a), len(b))
	for n+stride <= most && bytes.Equal(a[n:n+stride], b[n:n+stride]) {
		n += stride
	}
	for n < most && a[n] == b[n] {
		n++
	}
	return n
}

var errBadPatch = errors.New("a change of the metadata does not fit the previous version")

// applyPatch appends the result of a patch to out, which must not overlap old. It refuses a result
// of more than limit bytes.
func applyPatch(out, old, patch []byte, limit uint64) ([]byte, error) {
	d := wire.Decoder{Data: patch}
	for d.Left() > 0 {
		literal := d.Bytes(int(min(d.Uvarint(), uint64(len(patch)))))
		n, from := d.Uvarint(), d.Uvarint()
		if d.Short || n > uint64(len(old)) || from > uint64(len(old))-n || uint64(len(out)+len(literal))+n > limit {
			return nil, errBadPatch
		}
		out = append(append(out, literal...), old[from:from+n]...)
	}
	return out, nil
}
