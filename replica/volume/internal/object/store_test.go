package object

import (
	"bytes"
	"errors"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/overflow"
)

func openStore(t *testing.T, fsys disk.FS) *Store {
	t.Helper()
	if err := errors.Join(fsys.MkdirAll(TopDir), fsys.SyncDir(".")); err != nil { // as a new volume does
		t.Fatal(err)
	}
	yes := func() bool { return true }
	s, err := Open(Config{FS: fsys, Overflow: overflow.New(fsys, 1<<20), Opened: NewLimit(100), MaxClean: 1, MaxDirty: 2, SumPages: 16,
		DropSynced: yes, HasPeers: yes, Consistent: yes,
		BlocksOf: func(ID) *extent.Map { return nil }, HoldsData: func(ID, uint64, uint64) bool { return false }}, SavedSums{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

// blockFor returns the data of an object.
func blockFor(id ID) []byte { return bytes.Repeat([]byte{byte(id)}, disk.BlockBytes) }

func writeBlock(t *testing.T, s *Store, id ID) {
	t.Helper()
	err := s.Change(id, 0, disk.BlockBytes, true, func(f *File) error {
		_, err := f.WriteAt(blockFor(id), 0)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// What was written before a flush survives a power loss, also in objects that had to be closed earlier.
func TestFlush(t *testing.T) {
	for seed := range uint64(20) {
		mem := disk.NewMem(seed)
		s := openStore(t, mem.FS())
		for id := ID(1); id <= 5; id++ {
			writeBlock(t, s, id)
		}
		if _, dirty, _ := s.Stats(); dirty != 2 {
			t.Fatalf("%d objects are dirty, want the limit of 2", dirty)
		}
		if err := s.Flush(t.Context(), s.Capture()); err != nil {
			t.Fatal(err)
		}
		mem.Crash()
		for id := ID(1); id <= 5; id++ {
			if got, err := disk.ReadFile(mem.FS(), Path(id)); !bytes.Equal(got, blockFor(id)) {
				t.Fatalf("seed %d: object %d has lost its data (%v)", seed, id, err)
			}
		}
	}
}

func TestReadAt_RefusesADamagedBlock(t *testing.T) {
	fsys := disk.NewMem(1).FS()
	s, got := openStore(t, fsys), make([]byte, disk.BlockBytes)
	writeBlock(t, s, 1)
	if _, _, err := s.ReadAt(1, got, 0, true, nil); err != nil || !bytes.Equal(got, blockFor(1)) {
		t.Fatalf("an intact block is not read back: %v", err)
	}
	f, err := fsys.Open(Path(1), disk.ReadWrite)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt([]byte{9}, 100); err != nil {
		t.Fatal(err)
	}
	if _, _, err := s.ReadAt(1, got, 0, true, nil); !errors.As(err, new(*BadBlock)) {
		t.Errorf("reading a damaged block returns %v", err)
	}
}
