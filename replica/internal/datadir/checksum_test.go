package datadir

import (
	"bytes"
	"encoding/json"
	"reflect"
	"testing"
)

// Goal: a file with a checksum is plain JSON to an older release, and no flipped bit changes its
// meaning unnoticed.
func TestAddChecksum(t *testing.T) {
	want := Identity{Format: 1, Node: 2, Name: "pve2", Keys: map[uint64]string{1: "ab"}}
	plain, err := json.MarshalIndent(want, "", " ")
	if err != nil || HasWrongChecksum(plain) {
		t.Fatalf("a file without a checksum is refused: %v", err)
	}
	content := AddChecksum(plain)
	for bit := -1; bit < 8*len(content); bit++ {
		b := bytes.Clone(content)
		if bit >= 0 {
			b[bit/8] ^= 1 << (bit % 8)
		}
		var got Identity
		accepted := json.Unmarshal(b, &got) == nil && !HasWrongChecksum(b)
		if accepted && !reflect.DeepEqual(got, want) || !accepted && bit < 0 {
			t.Errorf("bit %d: accepted %t, as %+v", bit, accepted, got)
		}
	}
}
