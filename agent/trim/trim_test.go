package trim

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"trinas/replica/volume"
)

// The scenario container of test/e2e has the whole, with a kernel.

// Goal: zeros go exactly where the file has enough blocks in a row that are no holes of the image. Method: random files and images, block by block.
func TestOverlap(t *testing.T) {
	const block, least = 4096, volume.PunchBytes / 4096
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		runs := func() (all []volume.Run) {
			for at := r.Uint64N(3); at < 500; at += 1 + r.Uint64N(20) {
				from := at
				at += 1 + r.Uint64N(4*least)
				all = append(all, volume.Run{Offset: from * block, End: at * block})
			}
			return all
		}
		used, free := runs(), runs()
		r.Shuffle(len(free), func(i, j int) { free[i], free[j] = free[j], free[i] })
		var places []place
		var want []volume.Run
		inFile := uint64(0)
		for _, f := range free {
			places = append(places, place{inFile: inFile, inImage: f.Offset, bytes: f.End - f.Offset})
			row := uint64(0)
			for at := f.Offset; at <= f.End; at += block {
				if at < f.End && slices.ContainsFunc(used, func(u volume.Run) bool { return u.Offset <= at && at < u.End }) {
					row++
					continue
				}
				if end := inFile + at - f.Offset; row >= least {
					want = append(want, volume.Run{Offset: end - row*block, End: end})
				}
				row = 0
			}
			inFile += f.End - f.Offset
		}
		if got := overlap(places, used); !slices.Equal(got, want) {
			t.Fatalf("seed %d: %v, want %v", seed, got, want)
		}
	}
}

// Goal: what is no container's disk is refused, with the next step.
func TestOpen_Refused(t *testing.T) {
	for folder, want := range map[string]string{"/proc": "use fstrim", "/proc/version": "name the directory", t.TempDir() + "/none": "name the directory"} {
		if _, err := Open(folder); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", folder, err, want)
		}
	}
}
