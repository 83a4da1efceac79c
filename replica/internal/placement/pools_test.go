package placement

import (
	"testing"

	"trinas/replica/internal/status"
)

// Goal: a move leaves 15 % of the pool free, unless the replica needs no space at all.
func TestCheckSpaceForMove(t *testing.T) {
	for _, tt := range []struct {
		free, need uint64
		fits       bool
	}{{200, 50, true}, {200, 51, false}, {130, 1, false}, {130, 0, true}} {
		err := CheckSpaceForMove(status.PoolStatus{Name: "hdd", FreeBytes: tt.free, TotalBytes: 1000}, "n1", tt.need)
		if (err == nil) != tt.fits {
			t.Errorf("%d bytes into a pool with %d of 1000 free: %v", tt.need, tt.free, err)
		}
	}
}
