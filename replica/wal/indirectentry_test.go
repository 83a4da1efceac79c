package wal

import (
	"bytes"
	"hash/crc32"
	"testing"

	"trinas/replica/disk"

	"go.etcd.io/raft/v3/raftpb"
)

// Goal: an indirect entry replaces the entry's data on disk, and the log still knows the original
// size and checksum. That holds after recovery from frames, from segment indexes and from the file
// "index". Damage to an indirect entry is detected.
func TestIndirectEntries(t *testing.T) {
	for _, clean := range []bool{true, false} {
		mem := disk.NewMem(1)
		l := open(t, mem.FS(), Options{SegmentBytes: small})
		es := entries(1, 60, 1, small/4)
		for i := 0; i < len(es); i += 2 {
			es[i].Data = es[i].Data[:10]
			indirect := IndirectEntry{Data: []byte{'b', byte(i + 1)}, CRC: crc32.Checksum(es[i+1].Data, castagnoli)}
			must(t, do(l, Append{Group: l.Group(1), Entries: es[i : i+2], Briefs: []IndirectEntry{{}, indirect}}))
		}
		if l.Bytes() > 3*small {
			t.Errorf("the log takes %d bytes", l.Bytes())
		}
		if clean {
			must(t, l.Close())
		}
		mem.Crash()
		l = open(t, mem.FS(), Options{SegmentBytes: small})
		g := l.Group(1)
		got, err := g.Entries(1, 61, 1<<30)
		must(t, err)
		for i, e := range es {
			if want := [][]byte{e.Data, {'b', byte(i)}}[i%2]; !bytes.Equal(got[i].Data, want) || got[i].Type != nil || g.Differs(e) {
				t.Fatalf("entry %d: %v", i+1, got[i])
			}
		}
		if indirectEntries, err := g.IndirectEntries(56); err != nil || len(indirectEntries) != 2 || indirectEntries[0].GetIndex() != 58 {
			t.Errorf("after 56: %v, %v", indirectEntries, err)
		}
		for at := range indirectHeadBytes + 2 {
			r := g.refs[2*at+1]
			_, err := l.segment(r.segment).file.WriteAt([]byte{0x55}, int64(r.place)+int64(at))
			must(t, err)
			_, err = g.Entries(uint64(2*at+2), 61, 0)
			want(t, err, ErrDamaged)
		}
	}
}

// Goal: SavedCommit is the commit index that survives a crash. An append that SaveCommit has
// overtaken does not lower it.
func TestSaveCommit(t *testing.T) {
	mem := disk.NewMem(1)
	l := open(t, mem.FS(), Options{SegmentBytes: small})
	g := l.Group(1)
	commit := func(index uint64) *raftpb.HardState { return &raftpb.HardState{Commit: &index} }
	must(t, do(l, Append{Group: g, Entries: entries(1, 9, 1, 2), HardState: commit(2)}))
	must(t, do(l, Append{Group: g, HardState: commit(4)}))
	if got := g.SavedCommit(); got != 2 {
		t.Errorf("%d is saved, want 2", got)
	}
	g.SaveCommit(7, nil)
	must(t, do(l, Append{Group: g, HardState: commit(5)}))
	mem.Crash()
	if got := open(t, mem.FS(), Options{SegmentBytes: small}).Group(1).SavedCommit(); got != 7 || g.SavedCommit() != 7 {
		t.Errorf("%d after a crash, %d before; want 7", got, g.SavedCommit())
	}
}
