package records

import "testing"

// Goal: a record comes back as it was put; anything else but an empty block is damage.
func TestRecord(t *testing.T) {
	b := make([]byte, Bytes)
	if _, written, err := Parse(b); written || err != nil {
		t.Errorf("empty: %v, %v", written, err)
	}
	want := Record{Number: 70000, Run: 2}
	want.Put(b)
	if got, written, err := Parse(b); got != want || !written || err != nil {
		t.Errorf("%v, %v, %v", got, written, err)
	}
	for _, at := range []int{0, 9, 100, Bytes - 1} {
		b[at]++
		if _, _, err := Parse(b); err == nil {
			t.Errorf("byte %d is another, and nothing said", at)
		}
		b[at]--
	}
}
