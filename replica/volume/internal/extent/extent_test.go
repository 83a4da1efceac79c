package extent

import (
	"math/rand/v2"
	"testing"

	"trinas/replica/disk"
)

// TestExtents_Model compares with a plain set of blocks, over places that are far apart.
func TestExtents_Model(t *testing.T) {
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 0))
		var x Map
		blocks, changed := map[uint64]bool{}, map[uint32]uint64{}
		bases := []uint64{0, 250, 256 * 255, 1 << 31}
		for index := uint64(1); index < 300; index++ {
			first := bases[rng.IntN(len(bases))] + rng.Uint64N(600)
			end := first + 1 + rng.Uint64N(300)
			switch rng.IntN(10) {
			case 0:
				size := first*disk.BlockBytes + rng.Uint64N(disk.BlockBytes)
				for b := range blocks {
					if b >= size/disk.BlockBytes {
						changed[uint32(b/Blocks)] = index
					}
					if b >= BlocksOf(size) {
						delete(blocks, b)
					}
				}
				was := x.Blocks
				x.Cut(size, index)
				if was < x.Blocks {
					t.Fatal("a cut added blocks")
				}
			case 1, 2, 3:
				x.Set(first, end, false, index)
				for b := first; b < end; b++ {
					delete(blocks, b)
					changed[uint32(b/Blocks)] = index
				}
			default:
				x.Set(first, end, true, index)
				for b := first; b < end; b++ {
					blocks[b] = true
					changed[uint32(b/Blocks)] = index
				}
			}
			if x.Blocks != uint64(len(blocks)) {
				t.Fatalf("seed %d, index %d: %d blocks, want %d", seed, index, x.Blocks, len(blocks))
			}
		}
		found := 0
		for first, end := x.Next(0); first < end; first, end = x.Next(end) {
			for b := first; b < end && blocks[b]; b++ {
				found++
			}
			if first > 0 && first%Blocks != 0 && blocks[first-1] {
				t.Fatalf("seed %d: a run begins at %d, behind an allocated block", seed, first)
			}
		}
		if found != len(blocks) {
			t.Fatalf("seed %d: runs have %d blocks, want %d", seed, found, len(blocks))
		}
		for _, base := range bases {
			any := false
			for b := base; b < base+1000; b++ {
				if x.Allocated(b) != blocks[b] {
					t.Fatalf("seed %d: block %d", seed, b)
				}
				any = any || blocks[b]
			}
			if x.AnyAllocated(base*disk.BlockBytes, (base+1000)*disk.BlockBytes) != any {
				t.Fatalf("seed %d: anyAllocated", seed)
			}
		}
		for num, index := range changed {
			// A cut marks an extent that it only touches; nothing is marked too rarely.
			if e := x.Find(num); !e.Exists || e.Changed < index {
				t.Fatalf("seed %d: extent %d changed at %d: %+v", seed, num, index, e)
			}
		}
		inUse := 0
		for range x.InUse(0, MaxCount) {
			inUse++
		}
		if inUse != x.CountInUse() {
			t.Fatalf("seed %d: %d extents have blocks, and the leaves count %d", seed, inUse, x.CountInUse())
		}
	}
}
