package noise

import (
	"bytes"
	"io"
	"slices"
	"testing"
)

// Goal: Check accepts only the right bytes, and a reader can begin anywhere.
func TestData(t *testing.T) {
	for _, size := range []int64{2 * chunkBytes, 2*chunkBytes + 17} {
		d := Data{"a", size}
		right, _ := io.ReadAll(d.Reader())
		if err := d.Check(bytes.NewReader(right)); err != nil || int64(len(right)) != size {
			t.Errorf("%d of %d bytes: %v", len(right), size, err)
		}
		if rest, _ := io.ReadAll(d.ReaderAt(chunkBytes - 5)); !bytes.Equal(rest, right[chunkBytes-5:]) {
			t.Error("a reader at an offset has other bytes")
		}
		flipped := slices.Clone(right)
		flipped[size-1] ^= 1
		other, _ := io.ReadAll(Data{"b", size}.Reader())
		for name, wrong := range map[string][]byte{
			"one bit":        flipped,
			"another name":   other,
			"empty":          nil,
			"short":          right[:chunkBytes],
			"long":           append(slices.Clone(right), 0),
			"repeated chunk": slices.Concat(right[:chunkBytes], right[:chunkBytes], right[2*chunkBytes:]),
		} {
			if d.Check(bytes.NewReader(wrong)) == nil {
				t.Errorf("%s of %d bytes passes", name, size)
			}
		}
	}
}
