package wal

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"trinas/replica/disk"

	"go.etcd.io/raft/v3/raftpb"
)

// BenchmarkAppend measures synced appends on the real disk below $TMPDIR, at several queue depths.
// It compacts the log as checkpoints would.
func BenchmarkAppend(b *testing.B) {
	for _, size := range []int{4 << 10, 1 << 20} {
		for _, depth := range []int{1, 16, 64} {
			b.Run(fmt.Sprintf("%dKiB/depth%d", size>>10, depth), func(b *testing.B) {
				benchmarkAppend(b, size, depth)
			})
		}
	}
}

func benchmarkAppend(b *testing.B, size, depth int) {
	l, err := Open(disk.OS(b.TempDir()), Options{}, nil)
	if err != nil {
		b.Fatal(err)
	}
	defer l.Close()
	g := l.Group(1)
	data := make([]byte, size)
	for i := range data {
		data[i] = byte(rand.Uint32())
	}
	failed := error(nil)
	available := make(chan struct{}, depth)
	done := func(err error) {
		if err != nil {
			failed = err
		}
		<-available
	}
	all := make([]raftpb.Entry, b.N) // not measured, because Raft allocates the entries
	lists := make([]*raftpb.Entry, b.N)
	for i := range all {
		all[i] = raftpb.Entry{Index: new(uint64(i + 1)), Term: new(uint64(1)), Data: data}
		lists[i] = &all[i]
	}
	b.SetBytes(int64(size))
	b.ReportAllocs()
	b.ResetTimer()
	for i := range b.N {
		available <- struct{}{}
		l.Append(Append{Group: g, Entries: lists[i : i+1 : i+1], Sync: true, Done: done})
		if keep := (256 << 20) / size; i%keep == 0 && i > keep {
			g.Compact(uint64(i - keep))
		}
	}
	for range depth {
		available <- struct{}{}
	}
	b.StopTimer()
	if failed != nil {
		b.Fatal(failed)
	}
}

// BenchmarkEntries: 64 entries of 4 KiB read back from the disk's cache.
func BenchmarkEntries(b *testing.B) {
	l, err := Open(disk.OS(b.TempDir()), Options{CacheBytes: 1}, nil)
	if err != nil {
		b.Fatal(err)
	}
	defer l.Close()
	if err := do(l, Append{Group: l.Group(1), Entries: entries(1, 64, 1, 4<<10)}); err != nil {
		b.Fatal(err)
	}
	b.SetBytes(64 * 4 << 10)
	b.ReportAllocs()
	for b.Loop() {
		if _, err := l.Group(1).Entries(1, 65, 1<<30); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkOpen measures opening a log with 1 GiB of 4 KiB entries after a crash, on the real disk
// below $TMPDIR and with a cold page cache. "unsealed" is the log of a release without segment
// indexes.
func BenchmarkOpen(b *testing.B) {
	d := disk.OS(b.TempDir())
	l, err := Open(d, Options{}, nil)
	if err != nil {
		b.Fatal(err)
	}
	for i := uint64(1); i <= 1<<30/(4<<10); i += 256 {
		if err := do(l, Append{Group: l.Group(1), Entries: entries(i, i+255, 1, 4<<10)}); err != nil {
			b.Fatal(err)
		}
	}
	b.Run("sealed", func(b *testing.B) { l = benchmarkOpen(b, d, l) })
	for _, s := range l.segments {
		if _, err := s.file.WriteAt(make([]byte, sealTailBytes), s.size-sealTailBytes); err != nil {
			b.Fatal(err)
		}
	}
	b.Run("unsealed", func(b *testing.B) { l = benchmarkOpen(b, d, l) })
	l.Close()
}

func benchmarkOpen(b *testing.B, d disk.FS, l *Log) *Log {
	for b.Loop() {
		b.StopTimer()
		for _, s := range l.segments {
			if err := errors.Join(s.file.Sync(), s.file.DropCached()); err != nil {
				b.Fatal(err)
			}
		}
		if err := errors.Join(l.Close(), d.Remove(indexName)); err != nil {
			b.Fatal(err)
		}
		b.StartTimer()
		var err error
		if l, err = Open(d, Options{}, nil); err != nil {
			b.Fatal(err)
		}
	}
	return l
}
