package imagecmd

import (
	"bytes"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"trinas/agent/control"
	"trinas/agent/internal/localfile"
	"trinas/test/seeds"
)

const blockBytes = 4096

// fileWithHoles writes random blocks between holes, and returns the file and its bytes.
func fileWithHoles(t *testing.T, rng *rand.Rand) (name string, content []byte) {
	name, content = filepath.Join(t.TempDir(), "sparse"), make([]byte, 64*blockBytes+rng.IntN(blockBytes))
	f, err := os.Create(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for at := 0; at < len(content); at += blockBytes * (1 + rng.IntN(3)) {
		content[at+rng.IntN(min(blockBytes, len(content)-at))] = byte(1 + rng.IntN(200))
		if _, err := f.WriteAt(content[at:min(at+blockBytes, len(content))], int64(at)); err != nil {
			t.Fatal(err)
		}
	}
	if err := f.Truncate(int64(len(content))); err != nil {
		t.Fatal(err)
	}
	return name, content
}

// readUntil returns the sums of the pieces up to the first that reaches end. With cut, that piece ends there.
func readUntil(t *testing.T, name string, pipe []byte, end uint64, cut bool) (p control.Partial) {
	source, err := localfile.Open(t.Context(), name, bytes.NewReader(pipe))
	if err != nil {
		t.Fatal(err)
	}
	defer source.Close()
	if cut {
		source.Boundary = int64(end)
	}
	for buf := make([]byte, 8*blockBytes); p.End < end; {
		offset, data, err := source.Next(buf)
		if err == io.EOF {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		p.Add(offset, data)
	}
	return p
}

// Goal: an interrupted import matches every source with the same bytes, wherever that has holes, and no
// other. A record of release 0.4.0, which has no ContentSum, still matches its own source.
func TestImport_ContinuesFromSameBytes(t *testing.T) {
	for _, seed := range seeds.List(t, 50, 500) {
		rng := rand.New(rand.NewPCG(seed, 0))
		sparse, content := fileWithHoles(t, rng)
		dense := sparse + ".copy"
		if err := os.WriteFile(dense, content, 0o600); err != nil {
			t.Fatal(err)
		}
		sources := []string{sparse, dense, "-"}
		first := sources[rng.IntN(2)]
		arrived := readUntil(t, first, nil, 1+rng.Uint64N(60*blockBytes), false)
		for _, name := range sources {
			if read := readUntil(t, name, content, arrived.End, true); !read.HasSameContent(arrived) {
				t.Fatalf("seed %d: %s gives %+v, and %s gave %+v", seed, name, read, first, arrived)
			}
		}
		older := arrived
		if older.ContentSum = 0; !readUntil(t, first, nil, arrived.End, true).HasSameContent(older) {
			t.Fatalf("seed %d: a record without ContentSum does not match its source", seed)
		}
		content[rng.Uint64N(arrived.End)]++
		if read := readUntil(t, "-", content, arrived.End, true); read.HasSameContent(arrived) || read.HasSameContent(older) {
			t.Fatalf("seed %d: a changed byte is not noticed", seed)
		}
	}
}
