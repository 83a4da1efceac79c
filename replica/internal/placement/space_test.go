package placement

import (
	"testing"

	"trinas/replica/internal/status"
)

// Goal: a move leaves 15 % of the pool free, unless nothing is left to copy. It never ends in a full pool.
func TestCheckSpaceForMove(t *testing.T) {
	for _, tt := range []struct {
		free, need uint64
		fits       bool
	}{{200, 50, true}, {200, 51, false}, {130, 1, false}, {130, 0, true}, {0, 0, false}} {
		err := CheckSpaceForMove(status.PoolStatus{Name: "hdd", FreeBytes: tt.free << 20, TotalBytes: 1000 << 20}, "n1", tt.need<<20)
		if (err == nil) != tt.fits {
			t.Errorf("%d MiB into a pool with %d of 1000 free: %v", tt.need, tt.free, err)
		}
	}
}
