package pathmtu

import (
	"slices"
	"testing"
)

// Goal: the search finds every MTU exactly, in at most four bursts.
func TestSearch(t *testing.T) {
	const sends = 9000
	for mtu := leastBytes - 1; mtu <= sends; mtu++ {
		bursts := 0
		got, err := search(leastBytes, sends, func(sizes []int) (int, error) {
			bursts++
			return slices.IndexFunc(append(sizes, 0), func(size int) bool { return size <= mtu }), nil
		})
		want := mtu
		if mtu < leastBytes {
			want = 0
		}
		if err != nil || got != want || bursts > 4 {
			t.Fatalf("MTU %d: found %d in %d bursts: %v", mtu, got, bursts, err)
		}
	}
}
