package rescue

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/volume"
)

const block = disk.BlockBytes

// onBadDisk crashes the node, and opens a copy of its directory with an unreadable sector at an offset
// of each of the volume's files that match a pattern.
func (c *crashing) onBadDisk(pattern string, offset int64, opt Options) *Store {
	c.t.Helper()
	c.crash()
	mem := disk.NewMem(1)
	c.must(filepath.WalkDir(c.dir, func(name string, entry os.DirEntry, err error) error {
		inside, _ := filepath.Rel(c.dir, name)
		if c.must(err); entry.IsDir() {
			return mem.FS().MkdirAll(inside)
		}
		content, err := os.ReadFile(name)
		c.must(err)
		c.must(disk.ReplaceFile(mem.FS(), inside, content))
		if matches, _ := path.Match(path.Join(replica.VolumeDir(testVolume), pattern), inside); matches && offset < int64(len(content)) {
			return mem.MakeUnreadable(inside, offset)
		}
		return nil
	}))
	if len(mem.Unreadable()) == 0 {
		c.t.Fatalf("no file matches %s", pattern)
	}
	opt.Scratch, opt.Log = c.t.TempDir(), slog.New(slog.DiscardHandler)
	s, err := OpenFS(mem.FS(), opt)
	c.must(err)
	c.t.Cleanup(func() { s.Close() })
	return s
}

// expectLost copies the image. The copy must equal want, except for zeros in one listed block.
func (c *crashing) expectLost(s *Store, want []byte, offset uint64) {
	c.t.Helper()
	cp, name, got := c.copyImage(s)
	clear(want[offset:][:block])
	if len(cp.Doubtful) != 1 || !slices.Equal(cp.Doubtful[0].Lost, Ranges{{offset, block}}) || len(cp.Doubtful[0].Unverified) > 0 {
		c.t.Errorf("the doubts are %+v, want the block at %d", cp.Doubtful, offset)
	}
	if name != image.Path+DamagedSuffix || !bytes.Equal(got, want) {
		c.t.Errorf("the copy is %s, and its other bytes are right: %t", name, bytes.Equal(got, want))
	}
}

// Goal: an unreadable sector in an object costs its block, whatever the replay does around it.
func TestCopy_UnreadableSector(t *testing.T) {
	const bad = 5 * block
	for name, tc := range map[string]struct {
		change func(c *crashing, want []byte)
		opt    Options
	}{
		"no change":   {},
		"without log": {opt: Options{WithoutLog: true}},
		"partial write": {change: func(c *crashing, _ []byte) {
			c.write(bad+512, []byte("a part"))
			c.commit++
		}},
		"write that may have been applied": {change: func(c *crashing, want []byte) {
			c.write(bad+block/2, bytes.Repeat([]byte("late"), block))
			copy(want[bad+block/2:], bytes.Repeat([]byte("late"), block))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			c, want := newCrashing(t), bytes.Repeat([]byte("new "), imageBytes/4)
			if tc.change != nil {
				tc.change(c, want)
			}
			c.expectLost(c.onBadDisk("objects/*/*", bad, tc.opt), want, bad)
		})
	}
}

// Goal: a block that is marked as bad is lost, and its filler is never taken for data. That holds even
// if the log does not know the mark to be committed.
func TestCopy_MarkedBlock(t *testing.T) {
	c := newCrashing(t)
	c.apply(&volume.Op{Kind: volume.Write, File: image.File, Gen: image.Gen, Offset: block, Data: make([]byte, block), Bad: true})
	c.crash()
	s := openStore(t, c.dir, Options{})
	if v := vm(t, s); v.Applied != v.Last {
		t.Errorf("the replay ends at %d of %d", v.Applied, v.Last)
	}
	c.expectLost(s, bytes.Repeat([]byte("new "), imageBytes/4), block)
}

// Goal: an unreadable sector among the checksums costs no data, and the bytes that it covers are listed.
func TestCopy_UnreadableChecksums(t *testing.T) {
	c := newCrashing(t)
	cp, name, got := c.copyImage(c.onBadDisk("sums/*/*", 0, Options{}))
	if name != image.Path || !bytes.Equal(got, bytes.Repeat([]byte("new "), imageBytes/4)) {
		t.Errorf("the copy is %s, or its bytes are wrong", name)
	}
	if len(cp.Doubtful) != 1 || !slices.Equal(cp.Doubtful[0].Unchecked, Ranges{{0, imageBytes}}) {
		t.Errorf("the doubts are %+v", cp.Doubtful)
	}
}

// Goal: a client gets an error for an unreadable block, and the blocks beside it. The store lists the block.
func TestServe_UnreadableSector(t *testing.T) {
	s := newCrashing(t).onBadDisk("objects/*/*", 5*block, Options{})
	target, closeTarget := mountNFS(t, serveStore(t, s, ServeOptions{}), "/vm")
	defer closeTarget()
	file, err := target.Open(image.Path)
	check(t, err)
	for _, tc := range []struct {
		first, blocks int64
		readable      bool
	}{{4, 1, true}, {4, 3, false}, {5, 1, false}, {6, 1, true}} {
		_, err := file.Seek(tc.first*block, io.SeekStart)
		check(t, err)
		got := make([]byte, tc.blocks*block)
		if _, err = io.ReadFull(file, got); (err == nil) != tc.readable || tc.readable && !strings.HasPrefix(string(got), "new new ") {
			t.Errorf("%d blocks from block %d on: %v, and %q", tc.blocks, tc.first, err, got[:8])
		}
	}
	if got := fmt.Sprint(vm(t, s).Refused()); !strings.Contains(got, "disk.img {bytes 20480-24575 ") {
		t.Errorf("the refused ranges are %s", got)
	}
}
