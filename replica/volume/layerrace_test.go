package volume

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"

	"trinas/replica/disk"
)

// TestLayers_Beside: reads, and writes that are prepared, beside snapshots, their deletion and merges: no read gives less than what was
// answered before it began. Each block holds a number that only grows.
func TestLayers_Beside(t *testing.T) {
	const blocks = 300
	r := newRig(t, disk.NewMem(1).FS())
	r.v.MarkConsistent(0)
	f := r.must(in(rootDir, Create, "f"))
	var newest [blocks]atomic.Uint64
	number := func(n uint64, bytes int) []byte {
		b := make([]byte, bytes)
		for i := 0; i < len(b); i += 8 {
			binary.LittleEndian.PutUint64(b[i:], n)
		}
		return b
	}
	r.must(on(f, Write).data(0, number(1, MaxIOBytes)))
	r.must(on(f, Write).data(MaxIOBytes, number(1, blocks*disk.BlockBytes-MaxIOBytes)))

	var readers sync.WaitGroup
	var stop atomic.Bool
	for seed := range uint64(3) {
		readers.Go(func() {
			rng := rand.New(rand.NewPCG(seed, 9))
			for !stop.Load() {
				block := rng.Uint64N(blocks)
				least := newest[block].Load()
				op := on(f, Read).read(block*disk.BlockBytes, disk.BlockBytes*uint32(1+rng.IntN(9)))
				res, err := r.v.Query(&op)
				if err != nil {
					t.Error(err)
					return
				}
				for at := 0; at < disk.BlockBytes; at += 8 {
					if got := binary.LittleEndian.Uint64(res.Data[at:]); got < least {
						t.Errorf("block %d has %d at byte %d, after %d was answered", block, got, at, least)
						return
					}
				}
				_ = r.v.ExclusiveBytes(FileRef{File: f.File, Gen: f.Gen}, "s1")
			}
		})
	}
	rng, made, merged := rand.New(rand.NewPCG(1, 1)), 0, 0
	for n := uint64(2); n < 4000 && !t.Failed(); n++ {
		switch rng.IntN(12) {
		case 0:
			if made++; made > 3 {
				r.must(snap(DeleteSnapshot, fmt.Sprint("s", made-3), f))
			}
			r.must(snap(Snapshot, fmt.Sprint("s", made), f))
		case 1, 2, 3, 4:
			op, err := r.v.NextGCStep()
			must(t, err)
			if op != nil && r.do(*op).Err == OK {
				merged++
			}
		default:
			block := rng.Uint64N(blocks)
			half := rng.Uint64N(2) * disk.BlockBytes / 2
			r.prepared(on(f, Write).data(block*disk.BlockBytes+half, number(n, disk.BlockBytes/2)))
			r.prepared(on(f, Write).data(block*disk.BlockBytes+disk.BlockBytes/2-half, number(n, disk.BlockBytes/2)))
			newest[block].Store(n)
		}
	}
	stop.Store(true)
	readers.Wait()
	if merged < 100 {
		t.Errorf("%d steps of Upkeep", merged)
	}
}
