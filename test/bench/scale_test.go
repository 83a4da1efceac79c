package main

import (
	"math/rand/v2"
	"testing"

	"trinas/replica/disk"
	vol "trinas/replica/volume"
)

// Goal: the extrapolation to a day counts the rewrites of the table file, whichever of its two
// limits causes them, and works for an agent that has no such file.
func TestWear_BytesPerDay(t *testing.T) {
	const small = 64
	at := func(table string, bytes int64) checkpointFiles {
		return checkpointFiles{checkpointBytes: small, table: table, tableBytes: bytes}
	}
	for _, c := range []struct {
		name string
		seen []checkpointFiles
		want float64
	}{
		{"no table file", []checkpointFiles{at("", 0), at("", 0), at("", 0)}, 1440 * small},
		{"rewritten by size", []checkpointFiles{at("a", 1024), at("a", 1152), at("a", 1280)},
			1440*(small+128) + 360*1024},
		{"rewritten by count", []checkpointFiles{at("a", 1<<20), at("a", 1<<20+8)}, 1440*(small+8) + 1<<20},
		{"a rewrite in the window", []checkpointFiles{at("a", 1024), at("b", 1000), at("b", 1128)},
			1440*(small+128) + 360*1024},
	} {
		if got := measureWear(c.seen).bytesPerDay(); got < c.want-1 || got > c.want+1 {
			t.Errorf("%s: %.0f bytes a day, want %.0f", c.name, got, c.want)
		}
	}
}

// Goal: a shape changes about a tenth of the extents, in runs of whole blocks that do not touch.
func TestTableShape_Changes(t *testing.T) {
	const extents = 100_000
	for runs := 1; runs <= 2; runs++ {
		shape := tableShape{imageBytes: extents * vol.ExtentBytes, runs: runs}
		perExtent, end := map[uint64]int{}, uint64(0)
		for r := range shape.changes(rand.New(rand.NewPCG(1, 2))) {
			extent := r.Offset / vol.ExtentBytes
			if end > 0 && r.Offset <= end || r.Offset%disk.BlockBytes != 0 || (r.End-1)/vol.ExtentBytes != extent {
				t.Fatalf("%d runs: %+v follows a run that ends at %d", runs, r, end)
			}
			end = r.End
			perExtent[extent]++
		}
		for extent, n := range perExtent {
			if n != runs {
				t.Fatalf("extent %d has %d runs, want %d", extent, n, runs)
			}
		}
		if n := len(perExtent); n < extents*9/100 || n > extents*11/100 {
			t.Errorf("%d runs: %d of %d extents are changed", runs, n, extents)
		}
	}
}
