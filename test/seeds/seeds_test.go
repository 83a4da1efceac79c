package seeds

import (
	"slices"
	"testing"
)

func TestList(t *testing.T) {
	for _, c := range []struct {
		seeds, first string
		want         []uint64
	}{
		{"", "", []uint64{1, 2}},
		{"", "7", []uint64{7, 8}},
		{"3", "1798459200", []uint64{1798459200, 1798459201, 1798459202}},
	} {
		t.Setenv("SEEDS", c.seeds)
		t.Setenv("FIRST", c.first)
		if got := List(t, 2, 2); !slices.Equal(got, c.want) {
			t.Errorf("SEEDS=%s FIRST=%s gives %d, want %d", c.seeds, c.first, got, c.want)
		}
	}
}
