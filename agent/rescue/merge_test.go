package rescue

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/volume"
	"trinas/replica/wal"
)

// crashing is a node that applies entries, and crashes before its log has saved that the last ones are committed.
type crashing struct {
	t       *testing.T
	dir     string
	v       *volume.Volume
	entries []*raftpb.Entry
	commit  uint64
}

const imageBytes = 4 << 20

var image = volume.FileRef{File: 2, Gen: testTerm, Path: "disk.img"}

func (c *crashing) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// newCrashing has an image of "new " over a deleted snapshot of "old ", all of it in a checkpoint.
func newCrashing(t *testing.T) *crashing {
	c := &crashing{t: t, dir: t.TempDir()}
	files := disk.OS(c.dir).Sub(replica.VolumeDir(testVolume))
	c.must(volume.Make(files, volume.Info{ID: testVolume, Name: "vm"}, nil))
	var err error
	c.v, err = volume.Open(files, volume.Options{})
	c.must(err)
	c.v.MarkConsistent(0)
	fill := func(text string) {
		for off := uint64(0); off < imageBytes; off += 1 << 20 {
			c.write(off, bytes.Repeat([]byte(text), 1<<18))
		}
	}
	c.apply(&volume.Op{Kind: volume.Create, File: volume.RootID, Gen: 1, Name: image.Path, Set: fileAttrs})
	fill("old ")
	c.apply(&volume.Op{Kind: volume.Snapshot, Name: "s", Files: []volume.FileRef{image}})
	fill("new ")
	c.apply(&volume.Op{Kind: volume.DeleteSnapshot, Name: "s", Files: []volume.FileRef{image}})
	c.commit, err = c.v.Checkpoint(t.Context())
	c.must(err)
	return c
}

func (c *crashing) apply(op *volume.Op) {
	c.t.Helper()
	data, err := op.Encode(nil)
	c.must(err)
	index := uint64(len(c.entries)) + 2
	c.entries = append(c.entries, &raftpb.Entry{Index: new(index), Term: proto.Uint64(testTerm), Type: raftpb.EntryNormal.Enum(), Data: data})
	if res, err := c.v.Apply(index, testTerm, data); err != nil || res.Err != volume.OK {
		c.t.Fatalf("apply %d: errno %d, %v", index, res.Err, err)
	}
	c.must(c.v.RemoveDeferred())
}

func (c *crashing) write(off uint64, data []byte) {
	c.apply(&volume.Op{Kind: volume.Write, File: image.File, Gen: image.Gen, Offset: off, Data: data})
}

func (c *crashing) merge(steps int) {
	for range steps {
		op, err := c.v.NextGCStep()
		c.must(err)
		c.apply(op)
	}
}

// rescued crashes the node, and copies the image out of its directory.
func (c *crashing) rescued(opt Options) (cp *Copier, name string, data []byte) {
	c.t.Helper()
	c.crash()
	return c.copyImage(openStore(c.t, c.dir, opt))
}

// crash stops the node, and writes its log.
func (c *crashing) crash() {
	c.t.Helper()
	c.must(c.v.Close())
	log, err := wal.Open(disk.OS(c.dir).Sub(replica.LogDir), wal.Options{SegmentBytes: 16 << 20}, slog.New(slog.DiscardHandler))
	c.must(err)
	g, done := log.Group(uint64(testVolume)), make(chan error, 1)
	g.Reset(1, 1, nil)
	log.Append(wal.Append{Group: g, Entries: c.entries, Sync: true, Done: func(err error) { done <- err },
		HardState: &raftpb.HardState{Term: proto.Uint64(testTerm), Vote: proto.Uint64(1), Commit: new(c.commit)}})
	c.must(errors.Join(<-done, log.Close()))
}

func (c *crashing) copyImage(s *Store) (cp *Copier, name string, data []byte) {
	c.t.Helper()
	cp, dest := &Copier{Volume: vm(c.t, s)}, c.t.TempDir()
	c.must(cp.Copy(c.t.Context(), image.Path, dest))
	copies, err := os.ReadDir(dest)
	c.must(err)
	data, err = os.ReadFile(filepath.Join(dest, copies[0].Name()))
	c.must(err)
	return cp, copies[0].Name(), data
}

// Goal: after a crash during a merge, or after its end, the copy has every byte, and the writes that were applied in between.
func TestCopy_CrashDuringMerge(t *testing.T) {
	for _, steps := range []int{1, 3, 5} {
		c := newCrashing(t)
		c.write(100, []byte("before"))
		c.merge(steps)
		c.write(3<<20, []byte("after"))
		want := bytes.Repeat([]byte("new "), imageBytes/4)
		copy(want[100:], "before")
		copy(want[3<<20:], "after")
		if cp, name, got := c.rescued(Options{}); name != image.Path || !bytes.Equal(got, want) || len(cp.Doubtful) > 0 {
			t.Errorf("after %d steps: %s, right bytes: %t, doubts: %+v", steps, name, bytes.Equal(got, want), cp.Doubtful)
		}
	}
}

// Goal: the replay of a partial write does not vouch for the rest of its block. That may have been damaged
// before the write, and the crash has lost the checksum and the record that said so.
func TestCopy_PartialWriteOverDamage(t *testing.T) {
	const block = 3 * disk.BlockBytes
	c := writeOverDamage(t, block)
	c.must(os.RemoveAll(filepath.Join(c.dir, replica.VolumeDir(testVolume), "lost")))
	cp, _, got := c.rescued(Options{})
	if !bytes.HasPrefix(got[block:], []byte("damage")) || cp.UncheckedBytes != disk.BlockBytes {
		t.Errorf("the block begins with %q, and %d bytes count as unchecked", got[block:][:8], cp.UncheckedBytes)
	}
}

// Goal: with the node's record of that damage, the block is listed as wrong.
func TestCopy_PartialWriteOverRecordedDamage(t *testing.T) {
	cp, _, _ := writeOverDamage(t, 0).rescued(Options{})
	if len(cp.Doubtful) != 1 || !slices.Equal(cp.Doubtful[0].Unverified, Ranges{{0, disk.BlockBytes}}) {
		t.Errorf("doubts: %+v", cp.Doubtful)
	}
}

// writeOverDamage damages the block at an offset, and then writes a part of it.
func writeOverDamage(t *testing.T, block int64) *crashing {
	c := newCrashing(t)
	objects, err := filepath.Glob(filepath.Join(c.dir, replica.VolumeDir(testVolume), "objects/*/*"))
	c.must(err)
	for _, name := range objects {
		file, err := os.OpenFile(name, os.O_WRONLY, 0)
		c.must(err)
		_, err = file.WriteAt([]byte("damage"), block)
		c.must(errors.Join(err, file.Close()))
	}
	c.write(uint64(block)+512, []byte("a part"))
	return c
}

// Goal: without the log, the blocks that a merge has freed are named as lost, whether or not their checksums were cleared on the disk.
func TestCopy_WithoutLogDuringMerge(t *testing.T) {
	for _, flushed := range []bool{false, true} {
		c := newCrashing(t)
		c.merge(2)
		if flushed {
			c.must(c.v.Flush(t.Context()))
		}
		cp, name, got := c.rescued(Options{WithoutLog: true})
		if len(cp.Doubtful) != 1 || !slices.Equal(cp.Doubtful[0].Lost, Ranges{{0, 2 << 20}}) || name != image.Path+DamagedSuffix {
			t.Errorf("flushed %t: %s, doubts: %+v", flushed, name, cp.Doubtful)
		}
		if !bytes.Equal(got[2<<20:], bytes.Repeat([]byte("new "), 2<<18)) {
			t.Errorf("flushed %t: the rest is not right", flushed)
		}
	}
}

// Goal: nothing is vouched for on a replica whose resync is unfinished.
func TestCopy_UnfinishedResync(t *testing.T) {
	c := newCrashing(t)
	c.must(os.WriteFile(filepath.Join(c.dir, replica.VolumeDir(testVolume), "resyncing"), nil, 0o600))
	if cp, _, _ := c.rescued(Options{}); len(cp.Doubtful) != 1 || !slices.Equal(cp.Doubtful[0].Unverified, Ranges{{0, imageBytes}}) {
		t.Errorf("doubts: %+v", cp.Doubtful)
	}
}
