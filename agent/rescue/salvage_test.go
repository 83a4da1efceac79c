package rescue

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/volume"
	"trinas/replica/wal"
)

const firstTableFile = "table.0000000000000001"

// history is the disk of a stopped node whose volume has had three checkpoints.
type history struct {
	base, dir disk.FS
	files     map[string][]byte // the contents at the end of the log, by path
	older     map[string][]byte // the checkpoint and the table file as of the first checkpoint
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newHistory creates, overwrites and removes files before and between the checkpoints. large gives
// the volume a table file. compacted drops the log up to the last checkpoint.
func newHistory(t *testing.T, large, compacted bool) *history {
	h := &history{base: disk.NewMem(1).FS(), files: map[string][]byte{}, older: map[string][]byte{}}
	h.dir = h.base.Sub(replica.VolumeDir(testVolume))
	check(t, volume.Make(h.dir, volume.Info{ID: testVolume, Name: "vm"}, nil))
	opt := volume.Options{}
	if large {
		opt.WholeTableBytes = 1
	}
	v, err := volume.Open(h.dir, opt)
	check(t, err)
	var entries []*raftpb.Entry
	do := func(op volume.Op) volume.FileID {
		index := uint64(len(entries)) + 2
		op.Time = int64(index) * 1e9
		data, err := op.Encode(nil)
		check(t, err)
		if res, err := v.Apply(index, testTerm, data); err != nil || res.Err != volume.OK {
			t.Fatalf("entry %d: %v, %v", index, err, res.Err)
		}
		entries = append(entries, &raftpb.Entry{Index: &index, Term: proto.Uint64(testTerm), Type: raftpb.EntryNormal.Enum(), Data: data})
		return volume.FileID(index)
	}
	noise, ids := rand.NewChaCha8([32]byte{}), map[string]volume.FileID{}
	images := do(volume.Op{Kind: volume.MkDir, File: volume.RootID, Gen: 1, Name: "images", Set: dirAttrs})
	write := func(name string, size int) {
		if ids[name] == 0 {
			ids[name] = do(volume.Op{Kind: volume.Create, File: images, Gen: testTerm, Name: name, How: volume.Guarded, Set: fileAttrs})
		}
		data := make([]byte, size)
		_, _ = noise.Read(data)
		do(volume.Op{Kind: volume.Write, File: ids[name], Gen: testTerm, Data: data})
		h.files["images/"+name] = data
	}
	for i := range 150 {
		write(fmt.Sprint("file", i), 100+i)
	}
	var checkpointed uint64
	for round := range 3 {
		write("disk.raw", 100_000*(round+1))
		write(fmt.Sprint("new", round), 5000)
		do(volume.Op{Kind: volume.Remove, File: images, Gen: testTerm, Name: fmt.Sprint("file", round)})
		delete(h.files, fmt.Sprint("images/file", round))
		checkpointed, err = v.Checkpoint(t.Context())
		check(t, err)
		if round == 0 {
			h.older[volume.CheckpointFile], _ = disk.ReadFile(h.dir, volume.CheckpointFile)
			h.older[firstTableFile], _ = disk.ReadFile(h.dir, firstTableFile)
		}
	}
	write("last", 3000)
	check(t, v.Close())

	log, err := wal.Open(h.base.Sub(replica.LogDir), wal.Options{SegmentBytes: 2 << 20}, slog.New(slog.DiscardHandler))
	check(t, err)
	g, last := log.Group(uint64(testVolume)), uint64(len(entries))+1
	if compacted {
		g.Reset(checkpointed, testTerm, nil)
		entries = entries[checkpointed-1:]
	} else {
		g.Reset(1, 1, nil)
	}
	done := make(chan error, 1)
	log.Append(wal.Append{Group: g, Entries: entries, Sync: true, Done: func(err error) { done <- err },
		HardState: &raftpb.HardState{Term: proto.Uint64(testTerm), Vote: proto.Uint64(1), Commit: &last}})
	check(t, errors.Join(<-done, log.Close()))
	return h
}

// damage changes a file of the volume. place is 0 for its start, 1 for its middle and 2 for its end.
func (h *history) damage(t *testing.T, name, how string, place int) {
	b, err := disk.ReadFile(h.dir, name)
	check(t, err)
	at := []int{min(40, len(b)/4), len(b) / 2, len(bytes.TrimRight(b, "\x00")) - 1}[place]
	check(t, h.dir.Remove(name))
	switch how {
	case "remove":
		return
	case "truncate":
		b = b[:at]
	case "flip":
		b[at] ^= 0x10
	case "zero":
		at -= at % disk.BlockBytes
		clear(b[at:min(len(b), at+disk.BlockBytes)])
	case "older":
		b = h.older[name]
	}
	file, err := h.dir.Open(name, disk.Create)
	check(t, err)
	_, err = file.WriteAt(b, 0)
	check(t, errors.Join(err, file.Close()))
}

type bufferAt []byte

func (b bufferAt) WriteAt(p []byte, off int64) (int, error) { return copy(b[off:], p), nil }

// extractAll returns the contents of all regular files below a directory. It checks that exactly the
// files of an incomplete salvage are doubtful.
func extractAll(t *testing.T, v *Volume, dir string, into map[string][]byte) map[string][]byte {
	attr, err := v.Lookup(dir)
	check(t, err)
	entries, err := v.ReadDir(attr, dir)
	check(t, err)
	for _, e := range entries {
		name := filepath.Join(dir, e.Name)
		if e.Attr.Type == volume.Directory {
			extractAll(t, v, name, into)
			continue
		}
		into[name] = make([]byte, min(e.Attr.SizeBytes, 1<<20))
		doubts, err := v.Extract(t.Context(), e.Attr, name, bufferAt(into[name]), nil)
		check(t, err)
		if v.Incomplete() && doubts.Unverified.bytes() != e.Attr.SizeBytes || !v.Incomplete() && len(doubts.Lost)+len(doubts.Unverified) > 0 {
			t.Errorf("%s: doubts %+v after the salvage %+v", name, doubts, v.Salvage)
		}
	}
	return into
}

// Goal: whatever happens to the checkpoint or the table file, a salvage either restores exactly the
// volume, or says that it is incomplete and still offers every file's data. It is complete whenever
// the log continues an intact table. Nothing is written to the disk.
func TestSalvage(t *testing.T) {
	for _, target := range []struct {
		title, name string
		large       bool
	}{{"whole checkpoint", volume.CheckpointFile, false}, {"reference", volume.CheckpointFile, true}, {"table file", firstTableFile, true}} {
		for _, compacted := range []bool{false, true} {
			for _, how := range []string{"remove", "older", "truncate", "flip", "zero"} {
				for place := range 3 {
					if place > 0 && (how == "remove" || how == "older") {
						continue
					}
					t.Run(fmt.Sprintf("%s/compacted=%t/%s/%d", target.title, compacted, how, place), func(t *testing.T) {
						h := newHistory(t, target.large, compacted)
						h.damage(t, target.name, how, place)
						h.checkSalvage(t, !compacted || target.title == "reference", how == "flip" || how == "older" || place == 2 && how != "zero")
					})
				}
			}
		}
	}
}

// readOnly fails a test that changes the disk.
type readOnly struct {
	disk.FS
	t *testing.T
}

func (r readOnly) Sub(dir string) disk.FS { return readOnly{r.FS.Sub(dir), r.t} }

func (r readOnly) Open(name string, mode disk.Mode) (disk.File, error) {
	if mode != disk.ReadOnly {
		r.t.Errorf("%s is opened for writing", name)
	}
	return r.FS.Open(name, mode)
}

func (h *history) checkSalvage(t *testing.T, complete, keepsNames bool) {
	s, err := OpenFS(readOnly{h.base, t}, Options{Scratch: t.TempDir(), Log: slog.New(slog.DiscardHandler)})
	check(t, err)
	defer s.Close()
	v, err := s.Volume(fmt.Sprintf("%016x", uint64(testVolume)))
	check(t, err)
	if v.Salvage == nil || v.Salvage.Complete != complete || v.Servable() != complete {
		t.Fatalf("salvage %+v, want complete: %t", v.Salvage, complete)
	}
	got := extractAll(t, v, "", map[string][]byte{})
	if complete && !maps.EqualFunc(got, h.files, bytes.Equal) {
		t.Errorf("the files differ after the salvage %+v", v.Salvage)
	}
	all, named := slices.Collect(maps.Values(got)), 0
	for name, want := range h.files {
		if bytes.Equal(got[name], want) {
			named++
		} else if !slices.ContainsFunc(all, func(b []byte) bool { return bytes.HasPrefix(b, want) }) {
			t.Errorf("the data of %s is nowhere after the salvage %+v", name, v.Salvage)
		}
	}
	if keepsNames && named < len(h.files)-5 {
		t.Errorf("only %d of %d files have their names after the salvage %+v", named, len(h.files), v.Salvage)
	}
}

// Goal: a copy of an incomplete salvage has the data under the object's ID, keeps its holes, and
// leaves the directory as it was. The agent's Open still refuses the volume. Method: a real disk,
// without the checkpoint and without the log.
func TestSalvage_CopyOfObjects(t *testing.T) {
	dir := makeDataDir(t, len(committedOps()))
	volumeDir := disk.OS(dir).Sub(replica.VolumeDir(testVolume))
	check(t, volumeDir.Remove(volume.CheckpointFile))
	before := fingerprint(t, dir)
	v := openStore(t, dir, Options{WithoutLog: true}).Volumes()[0]
	check(t, v.Err)
	c, dest := &Copier{Volume: v}, filepath.Join(t.TempDir(), "out")
	check(t, c.Copy(t.Context(), "", dest))
	got, err := os.ReadFile(filepath.Join(dest, "lost+found", fmt.Sprintf("%016x", diskFile)))
	// The file's size is lost, and the object lacks the zeros at the file's end.
	if err != nil || !bytes.Equal(bytes.TrimRight(got, "\x00"), bytes.TrimRight(content(), "\x00")) || len(c.Doubtful) != 1 || v.UsedBytes >= uint64(len(got)) {
		t.Errorf("copied %d bytes of which %d are used, %v; doubtful: %+v", len(got), v.UsedBytes, err, c.Doubtful)
	}
	if v.Name != v.Dir || v.Salvage.Unnamed != 1 || !strings.Contains(v.Salvage.Damage, "is missing") {
		t.Errorf("volume %q, salvage %+v", v.Name, v.Salvage)
	}
	if _, err := volume.Open(volumeDir, volume.Options{}); !errors.Is(err, fs.ErrNotExist) || fingerprint(t, dir) != before {
		t.Errorf("the data directory has changed: %v", err)
	}
}
