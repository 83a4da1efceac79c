package volume

import (
	"bytes"
	"encoding/binary"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/object"
)

// fixture is the directory of a volume as release 3a326a4 left it, after a checkpoint: images/vm-100-disk-0.raw, 1 MiB with "boot" at its
// start and "data" around 100 KiB, cut at 120 KiB and grown again, active on node 1; "small" with a second name; a
// symbolic link; replies. Its log is in the file log, each entry behind its length.
const fixture = "testdata/3a326a4"

func fixtureLog(t *testing.T) (log [][]byte) {
	b, err := os.ReadFile(filepath.Join(fixture, "log"))
	must(t, err)
	for len(b) > 0 {
		n := 4 + binary.LittleEndian.Uint32(b)
		log, b = append(log, b[4:n]), b[n:]
	}
	return log
}

func (r *rig) lookup(dir Attr, name string) Attr {
	r.t.Helper()
	res := r.ask(in(dir, Lookup, name))
	if res.Err != OK {
		r.t.Fatalf("%s: errno %d", name, res.Err)
	}
	return res.Obj.After
}

// TestUpgrade_Writes: without snapshots, and again when the last one is gone, this release writes the very bytes that 3a326a4 did.
// Only the files with checksums have more behind them, which that release ignores.
func TestUpgrade_Writes(t *testing.T) {
	dir := t.TempDir()
	r := newRig(t, disk.OS(dir))
	r.v.MarkConsistent(0)
	for _, entry := range fixtureLog(t) {
		r.index++
		if _, err := r.v.Apply(r.index, 1, entry); err != nil {
			t.Fatal(err)
		}
	}
	r.checkpoint()
	files := 0
	must(t, filepath.WalkDir(fixture, func(path string, d fs.DirEntry, err error) error {
		name, _ := filepath.Rel(fixture, path)
		if err != nil || d.IsDir() || name == "log" {
			return err
		}
		files++
		want, err := os.ReadFile(path)
		must(t, err)
		got, err := os.ReadFile(filepath.Join(dir, name))
		switch {
		case strings.HasPrefix(name, object.SumsDir+"/small-"):
			got, _, err = readImage(disk.OS(dir), name)
			want, _, _ = readImage(disk.OS(fixture), name)
			got = got[:min(len(got), len(want))]
		case strings.HasPrefix(name, object.SumsDir+"/0"):
			got, want = bytes.TrimRight(got, "\x00"), bytes.TrimRight(want, "\x00")
		}
		if err != nil || len(want) == 0 || !bytes.Equal(got, want) {
			t.Errorf("%s is another one: %v", name, err)
		}
		return nil
	}))
	if files != 6 {
		t.Errorf("%d files", files)
	}
	image := r.lookup(r.lookup(rootDir, "images"), "vm-100-disk-0.raw")
	version := func() byte {
		r.checkpoint()
		b, err := os.ReadFile(filepath.Join(dir, checkpointFile))
		must(t, err)
		return b[8]
	}
	r.must(snap(Snapshot, "s", image))
	if v := version(); v != checkpointLayers {
		t.Errorf("with a snapshot the checkpoint is of version %d", v)
	}
	r.prepared(on(image, Write).data(1, []byte("x")))
	r.must(snap(DeleteSnapshot, "s", image))
	r.tidy()
	if v := version(); v != checkpointVersion {
		t.Errorf("after the last snapshot the checkpoint is of version %d", v)
	}
}

// TestUpgrade_Opens: what 3a326a4 has left opens as it is, and its files can have snapshots and clones.
func TestUpgrade_Opens(t *testing.T) {
	dir := t.TempDir()
	must(t, os.CopyFS(dir, os.DirFS(fixture)))
	r := &rig{t: t, term: 1}
	r.open(disk.OS(dir), Options{})
	r.v.MarkConsistent(0)
	image := r.lookup(r.lookup(rootDir, "images"), "vm-100-disk-0.raw")
	want := make([]byte, 1<<20)
	copy(want, bytes.Repeat([]byte("boot"), 1024))
	copy(want[100<<10-2048:], bytes.Repeat([]byte("data"), 1024))
	copy(want[120<<10:], bytes.Repeat([]byte("cut!"), 25))
	same := func(f Attr, want []byte) {
		t.Helper()
		if got := r.text(f, 0, 1<<20); got != string(want) {
			t.Fatalf("another content from byte %d on", differs([]byte(got), want))
		}
	}
	same(image, want)
	r.must(snap(Snapshot, "s", image))
	write := on(image, Write).data(100<<10, []byte("later"))
	write.Node = 1
	r.prepared(write)
	clone := r.must(Op{Kind: Clone, File: image.File, Gen: image.Gen, Name: "s"}.to(rootDir, "clone"))
	r.checkpoint()
	r.log = nil
	r.open(disk.OS(dir), Options{})
	r.v.MarkConsistent(0)
	same(clone, want)
	copy(want[100<<10:], "later")
	same(image, want)
}
