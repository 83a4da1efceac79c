package volume

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"trinas/replica/disk"
)

// Goal: a plan predicts the freed space exactly, and needs each name that it lists. Method: random trees of
// snapshots and clones, whose deletions are then carried out.
func TestReclaimPlan_MatchesDeletion(t *testing.T) {
	for seed := range uint64(200) {
		r, rng := newRig(t, disk.NewMem(1).FS()), rand.New(rand.NewPCG(seed, 1))
		r.v.MarkConsistent(0)
		files, fileOf := []Attr{r.must(in(rootDir, Create, "f"))}, map[string]Attr{}
		var names []string
		for i := range 60 {
			f, name := files[rng.IntN(len(files))], fmt.Sprint("n", i)
			offset := ExtentBytes + (rng.Uint64N(12)-6)*disk.BlockBytes + rng.Uint64N(2)*exclusiveStep
			switch n := rng.IntN(20); {
			case n == 0:
				files = append(files, r.must(on(f, Clone).to(rootDir, name)))
			case n == 1:
				r.prepared(on(f, SetAttr).set(SetAttrs{Size: &offset}))
			case n < 9:
				r.must(snap(Snapshot, name, f))
				names, fileOf[name] = append(names, name), f
			default:
				r.prepared(on(f, Write).data(offset, bytes.Repeat([]byte{1}, (1+rng.IntN(4))*disk.BlockBytes)))
			}
		}
		rng.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
		r.must(snap(DeleteSnapshot, names[0], fileOf[names[0]])) // pending garbage
		names = names[2:]
		predict := func(names []string, steps int) (freed uint64, needed []string) {
			plan := r.v.PlanReclaim(names)
			for range steps + 1 {
				freed += plan.Next(t.Context())
			}
			return freed, plan.Needed()
		}
		freed, needed := predict(names, rng.IntN(len(names)+1))
		for i, name := range needed {
			if without, _ := predict(slices.Concat(needed[:i], needed[i+1:]), len(needed)-1); without >= freed {
				t.Fatalf("seed %d: deleting %s frees nothing", seed, name)
			}
		}
		before := r.v.UsedBytes()
		for _, name := range needed {
			r.must(snap(DeleteSnapshot, name, fileOf[name]))
		}
		if r.tidy(); before-r.v.UsedBytes() != freed {
			t.Fatalf("seed %d: %d bytes were freed, and %d planned", seed, before-r.v.UsedBytes(), freed)
		}
	}
}

// BenchmarkReclaimPlan plans all 30 points of a disk of 128 GiB, with 2,000 scattered writes after each.
func BenchmarkReclaimPlan(b *testing.B) {
	const blocks = 128 << 30 / disk.BlockBytes
	v, f, rng := &Volume{}, &inode{id: 2}, rand.New(rand.NewPCG(1, 1))
	f.ext.Set(0, blocks, true, 1)
	var names []string
	for i := range uint64(30) {
		names = append(names, fmt.Sprint(i))
		v.table.addSnapshot(f, v.table.freeze(f, newObject(i+3, 1), i+3), names[i], "", 0)
		for range 2000 {
			at := rng.Uint64N(blocks - 16)
			f.top.put(at, at+16, false, i+3)
		}
	}
	for b.Loop() {
		plan := v.PlanReclaim(names)
		for range len(names) + 1 {
			plan.Next(b.Context())
		}
	}
}
