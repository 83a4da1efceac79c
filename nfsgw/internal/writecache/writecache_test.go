package writecache

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"trinas/nfsgw/nbd"
)

// The contract is tested with a real volume, in nfsgw/drive.

const writeTime = time.Second

var noLog = slog.New(slog.DiscardHandler)

// slowDisk stores nothing.
type slowDisk struct {
	nbd.Export
	statusOf [][2]int64
}

func (*slowDisk) Write(ctx context.Context, _ int64, _, _ []byte, _ nbd.Flags) error {
	select {
	case <-time.After(writeTime):
		return nil
	case <-ctx.Done():
		return nbd.ErrNoReply
	}
}

func (d *slowDisk) Status(_ context.Context, offset, length int64, _ *nbd.Extents) error {
	d.statusOf = append(d.statusOf, [2]int64{offset, length})
	return nil
}

func (*slowDisk) Read(context.Context, int64, []byte) error { return nil }
func (*slowDisk) Close() error                              { return nil }

func must(t *testing.T, err error) {
	if t.Helper(); err != nil {
		t.Fatal(err)
	}
}

func connect(t *testing.T, c *Cache) *Conn {
	conn, err := c.Connect(t.Context(), &slowDisk{})
	must(t, err)
	t.Cleanup(func() { conn.Close(); c.Close() })
	return conn
}

func create(t *testing.T, budget *Budget) *Conn {
	c, err := Create(filepath.Join(t.TempDir(), "cache"), budget, noLog)
	must(t, err)
	return connect(t, c)
}

// fill returns the number of writes that are acknowledged at once.
func fill(t *testing.T, c *Conn, bytes int) (count int) {
	for began := time.Now(); ; count++ {
		if must(t, c.Write(t.Context(), int64(count*bytes), make([]byte, bytes), nil, 0)); time.Since(began) > 0 {
			return count
		}
	}
}

// Goal: memory is bounded for a disk and for the node, and an empty cache has given it all back.
func TestCache_Bounds(t *testing.T) {
	for _, c := range []struct {
		budget      int64
		bytes, want int
	}{{64 << 20, 4096, 255}, {64 << 20, 1 << 20, 16}, {5 << 20, 1 << 20, 2}, {1 << 20, 1 << 20, 0}, {64 << 20, 512, 0}} {
		synctest.Test(t, func(t *testing.T) {
			budget := &Budget{LimitBytes: c.budget}
			conn := create(t, budget)
			got := fill(t, conn, c.bytes)
			must(t, conn.Flush(t.Context()))
			var stat syscall.Stat_t
			if must(t, syscall.Stat(conn.cache.path, &stat)); got != c.want || budget.UsedBytes() != 0 || stat.Blocks*512 > 256<<10 {
				t.Errorf("%+v: %d writes were cached; %d bytes and %d sectors remain", c, got, budget.UsedBytes(), stat.Blocks)
			}
		})
	}
}

// Goal: a write that does not fit into the tmpfs waits for the volume.
func TestCache_FileFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn := create(t, &Budget{LimitBytes: 1 << 20})
		must(t, conn.cache.file.Close())
		if got := fill(t, conn, 4096); got != 0 || conn.cache.budget.UsedBytes() != 0 {
			t.Errorf("%d writes were cached", got)
		}
	})
}

// Goal: the volume is not asked whether a cached write's range is a hole.
func TestConn_Status(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn := create(t, &Budget{LimitBytes: 1 << 20})
		for _, offset := range []int64{16384, 8192} {
			must(t, conn.Write(t.Context(), offset, make([]byte, 4096), nil, 0))
		}
		for _, offset := range []int64{0, 8192, 8704, 12288, 20480} {
			must(t, conn.Status(t.Context(), offset, 65536, &nbd.Extents{}))
		}
		if got := conn.disk.(*slowDisk).statusOf; !slices.Equal(got, [][2]int64{{0, 8192}, {12288, 4096}, {20480, 65536}}) {
			t.Errorf("the volume was asked about %v", got)
		}
	})
}

// Goal: a file of release 0.7.0 is read, and a damaged one gives errors.
func TestLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		entry, err := hex.DecodeString("0020000000000000" + "00100000" + "8d60bde4")
		must(t, err)
		data := bytes.Repeat([]byte("data"), 1024)
		stored := slices.Concat([]byte("trinas cache v1\n"), entry, make([]byte, 4064), data)
		read := func(content []byte) ([]byte, error) {
			path, p := filepath.Join(t.TempDir(), "cache"), make([]byte, 4096)
			must(t, os.WriteFile(path, content, 0o600))
			return p, connect(t, Load(path, &Budget{}, noLog)).Read(t.Context(), 8192, p)
		}
		if got, err := read(stored); err != nil || !bytes.Equal(got, data) {
			t.Errorf("read %.8q, %v", got, err)
		}
		for at := 0; at < len(stored); at += 1 + at/32 {
			flipped := slices.Clone(stored)
			flipped[at] ^= 0x90
			for _, damaged := range [][]byte{flipped, stored[:at]} {
				if _, err := read(damaged); !errors.Is(err, syscall.EIO) {
					t.Errorf("damage at byte %d of %d: %v", at, len(damaged), err)
				}
			}
		}
	})
}
