package imagecmd

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing/iotest"

	"golang.org/x/sys/unix"

	"trinas/agent/control"
	"trinas/agent/internal/cli/clitest"
	"trinas/agent/internal/localfile"
	"trinas/nfsgw/nfs3"
)

// The tests in this file are parts of TestFiles.

func testRoundTrip(f fileCluster) {
	mixed := slices.Concat(make([]byte, 5000), randomBytes(11<<20+3), make([]byte, 3<<20), randomBytes(7), make([]byte, 1<<20+1))
	striped := randomBytes(10 << 20) // more runs than one map has
	for at := 0; at < len(striped); at += 8192 {
		clear(striped[at : at+4096])
	}
	for name, content := range map[string][]byte{"empty": {}, "byte": {1}, "zeros": make([]byte, 9000), "mixed": mixed, "striped": striped} {
		f.put("round/trip/"+name, content)
		f.holds(content, "vm", "round/trip/"+name)
		dir := f.TempDir()
		f.ok("image", "export", "vm", "round/trip/"+name, dir)
		if got, err := os.ReadFile(filepath.Join(dir, name)); err != nil || !bytes.Equal(got, content) {
			f.Errorf("%s: the exported file differs: %v", name, err)
		}
	}
	f.must(f.execute(f.Context(), iotest.HalfReader(bytes.NewReader(mixed)), io.Discard, "image", "import", "vm", "round/piped", "-"))
	f.holds(mixed, "vm", "round/piped")
	if e := f.list("vm", "round/piped")[0]; e.UsedBytes > 11<<20+16<<10 {
		f.Errorf("zeros use space: %+v", e)
	}
	if flat, deep := f.list("vm", "round"), f.list("vm", "round", "-R"); len(flat) != 2 || len(deep) != 7 {
		f.Errorf("listed %v, and recursively %v", flat, deep)
	}
	if plain, all := f.ok("ls", "vm"), f.ok("ls", "vm", "-a"); strings.Contains(plain, ".trinas-tmp") || !strings.Contains(all, ".trinas-tmp/") {
		f.Errorf("listed %s, and with -a %s", plain, all)
	}

	f.refused("--replace", "image", "import", "vm", "round/piped", f.local([]byte("new")))
	f.ok("image", "import", "vm", "round/piped", f.local([]byte("new")), "--replace")
	f.holds([]byte("new"), "vm", "round/piped")
}

func testHugeSparseImage(f fileCluster) {
	const size = 1 << 40
	pieces := map[int64][]byte{0: randomBytes(4096), 5<<32 - 100: randomBytes(200), size - 9000: randomBytes(10)}
	source, err := os.Create(filepath.Join(f.TempDir(), "huge"))
	f.must(err)
	defer source.Close()
	f.must(source.Truncate(size))
	for at, data := range pieces {
		_, err := source.WriteAt(data, at)
		f.must(err)
	}
	f.ok("image", "import", "vm", "huge.raw", source.Name())
	f.ok("image", "export", "vm", "huge.raw", source.Name()+".out")
	out, err := os.Open(source.Name() + ".out")
	f.must(err)
	defer out.Close()
	info, err := out.Stat()
	f.must(err)
	if used := info.Sys().(*syscall.Stat_t).Blocks * 512; info.Size() != size || used > 1<<20 {
		f.Errorf("the copy has %d bytes, and uses %d", info.Size(), used)
	}
	for at, want := range pieces {
		got := make([]byte, len(want))
		if _, err := out.ReadAt(got, at); err != nil || !bytes.Equal(got, want) {
			f.Errorf("the data at %d differs: %v", at, err)
		}
	}
}

func testOddNames(f fileCluster) {
	for _, name := range []string{"a b", "line\nbreak", "caf\xe9", "-dash", "100%FF?#&+", "a:b", "\x1b[2J", "...", strings.Repeat("n", 255)} {
		path := name + "/" + name
		f.put(path, []byte(name))
		f.holds([]byte(name), "--", "vm", path)
		if got := f.list("-a", "--", "vm", name); len(got) != 1 || string(got[0].Path) != path {
			f.Errorf("%q is listed as %+v", path, got)
		}
		if table := f.ok("ls", "-a", "--", "vm", name); strings.Count(table, "\n") != 2 || strings.Contains(table, "\x1b") {
			f.Errorf("%q is printed as %q", path, table)
		}
		f.ok("image", "rm", "--", "vm", path)
	}
	f.put("caf\xe9.raw", []byte("exact"))
	f.holds([]byte("exact"), "vm", "/caf%E9.raw")
}

func testBadImports(f fileCluster) {
	f.put("bad/file", []byte("old"))
	before := f.ok("ls", "vm", "-R")
	good := f.local([]byte("data"))
	for _, tt := range []struct{ words, path, file string }{
		{"no such file", "new/a", good + ".missing"},
		{"is a directory", "new/a", f.TempDir()},
		{"character device", "new/a", "/dev/zero"},
		{"is empty", "new/a", "-"},
		{`".."`, "new/../a", good},
		{"names a directory", "new/", good},
		{"is empty", "", good},
		{"names a directory", "/", good},
		{"not a regular file", "bad", good},
		{"bad/file is not a directory", "bad/file/a/b", good},
		{"255 bytes", "new/" + strings.Repeat("n", 256), good},
		{"components", strings.Repeat("d/", 17) + "a", good},
		{"reserved", ".trinas-snapshots/a", good},
		{"qemu-img convert -O raw", "new/a.raw", f.local(qcow2Head(""))},
		{"vmdk format", "new/a.qcow2", f.local([]byte("KDMV"))},
		{"no qcow2 header", "new/a.qcow2", f.local(make([]byte, 4096))},
		{"zstdcat", "new/a.raw", f.local([]byte("\x28\xb5\x2f\xfd"))},
	} {
		f.refused(tt.words, "image", "import", "vm", tt.path, tt.file)
	}
	for words, in := range map[string]io.Reader{
		"ended after 3": strings.NewReader("abc"),
		"more than":     strings.NewReader("abcde"),
		"cable":         iotest.ErrReader(errors.New("cable")),
	} {
		if err := f.execute(f.Context(), in, io.Discard, "image", "import", "vm", "new/a", "-", "--size", "4"); err == nil || !strings.Contains(err.Error(), words) {
			f.Errorf("%v, want %q", err, words)
		}
	}
	f.await("cleanup", func() bool { return len(f.tempFiles()) == 0 })
	if after := f.ok("ls", "vm", "-R"); after != before {
		f.Errorf("failed imports have changed\n%s\nto\n%s", before, after)
	}
	f.ok("image", "import", "vm", "nested.raw", f.local(qcow2Head("")), "--raw")
	f.refused("not converted", "image", "export", "vm", "nested.raw", filepath.Join(f.TempDir(), "a.qcow2"))

	dir := f.TempDir()
	f.refused("no such file", "image", "export", "vm", "none", dir)
	f.refused("no such file", "image", "export", "vm", "none", dir, "--snapshot", "none")
	f.refused("no such snapshot", "image", "export", "vm", "bad/file", dir, "--snapshot", "none")
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		f.Errorf("failed exports have left %v", left)
	}
}

// startImport begins an import from a pipe, and returns when its first MiB is in the volume.
func (f fileCluster) startImport(ctx context.Context, path string) (pipe io.Closer, ended <-chan error) {
	r, w := io.Pipe()
	result := make(chan error, 1)
	go func() { result <- f.execute(ctx, r, io.Discard, "image", "import", "vm", path, "-") }()
	go w.Write(randomBytes(1 << 20))
	f.await("data", func() bool { temp := f.tempFiles(); return len(temp) == 1 && temp[0].UsedBytes == 1<<20 })
	f.refused("no such file", "ls", "vm", path)
	return w, result
}

// failingSource ends with an error at an offset.
type failingSource struct {
	control.Source
	at uint64
}

func (s failingSource) Next(buf []byte) (uint64, []byte, error) {
	offset, data, err := s.Source.Next(buf)
	if offset >= s.at {
		return 0, nil, errors.New("interrupted")
	}
	return offset, data, err
}

func testContinuedImport(f fileCluster) {
	const path, recorded = "continued.raw", 64 << 20
	content := randomBytes(recorded + 6<<20)
	// The file has a hole, and its copies have none. So the record ends inside one of their pieces.
	const hole, holeBytes = 1<<20 + 8192, 128 << 10
	clear(content[hole : hole+holeBytes])
	clear(content[recorded+holeBytes : recorded+2*holeBytes])
	file := f.local(content)
	sparse, err := os.OpenFile(file, os.O_WRONLY, 0)
	f.must(err)
	for _, at := range []int64{hole, recorded + holeBytes} {
		f.must(unix.Fallocate(int(sparse.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, at, holeBytes))
	}
	f.must(sparse.Close())
	interrupt := func() {
		source, err := localfile.Open(f.Context(), file, nil)
		f.must(err)
		defer source.Close()
		if _, err := f.dataNode.Import(f.Context(), "vm", control.ImportRequest{Path: path, Resumable: true}, failingSource{source, recorded + 4<<20}); err == nil {
			f.Fatal("the import is not interrupted")
		}
		f.await("the record", func() bool { p, _ := f.here.Partial(f.Context(), "vm", path); return p.End == recorded+holeBytes })
	}
	interrupt()
	content[recorded-1]++
	f.refused("the source differs", "image", "import", "vm", path, f.local(content))
	if err := f.execute(f.Context(), bytes.NewReader(content), io.Discard, "image", "import", "vm", path, "-"); err == nil || !strings.Contains(err.Error(), "the source differs") {
		f.Errorf("a pipe with other bytes: %v", err)
	}
	f.ok("image", "import", "vm", path, file, "--discard")
	f.await("cleanup", func() bool { return len(f.tempFiles()) == 0 })

	// What had arrived after the record is a hole now, and must not stay. Another node continues.
	interrupt()
	content[recorded-1]--
	clear(content[recorded+3*holeBytes : recorded+3<<20])
	var said strings.Builder
	cmd := clitest.NewTree(io.Discard, &said)
	cmd.SetArgs([]string{"--socket", f.here.Config.Control.Socket, "image", "import", "vm", path, f.local(content)})
	if err := cmd.ExecuteContext(f.Context()); err != nil || !strings.Contains(said.String(), "has stopped at 64 MiB") {
		f.Errorf("the import says %q: %v", &said, err)
	}
	f.holds(content, "vm", path)
	f.await("cleanup", func() bool { return len(f.tempFiles()) == 0 })
	f.ok("image", "rm", "vm", path, "--yes")
}

// Ctrl-C also ends the program that writes the pipe, which must not look like the end of the file.
func testInterruptedImport(f fileCluster) {
	ctx, interrupt := context.WithCancel(f.Context())
	pipe, ended := f.startImport(ctx, "interrupted/a")
	interrupt()
	pipe.Close()
	if err := <-ended; err == nil || !strings.Contains(err.Error(), "nothing was imported") {
		f.Errorf("after Ctrl-C: %v", err)
	}
	f.await("cleanup", func() bool { return len(f.tempFiles()) == 0 })
	f.refused("no such file", "ls", "vm", "interrupted")
}

func testNameTakenMeanwhile(f fileCluster) {
	pipe, ended := f.startImport(f.Context(), "contested")
	f.put("contested", []byte("first"))
	pipe.Close()
	if err := <-ended; err == nil || !strings.Contains(err.Error(), "--replace") {
		f.Errorf("the slower import: %v", err)
	}
	f.holds([]byte("first"), "vm", "contested")
}

// hookedSink collects an export, and calls begun before it accepts any data.
type hookedSink struct {
	begun   func()
	content []byte
}

func (s *hookedSink) Begin(file control.Exported) error {
	s.content = make([]byte, file.SizeBytes)
	s.begun()
	return nil
}

func (s *hookedSink) Put(offset uint64, data []byte) error {
	copy(s.content[offset:], data)
	return nil
}

// The image is larger than all buffers, so its end is read after the guest's write.
func testExportIsConsistent(f fileCluster) {
	content := randomBytes(16 << 20)
	f.put("busy.raw", content)
	guest, err := nfs3.Dial(f.Context(), f.dataNode.Config.NFS.Listen[0], "guest", false)
	f.must(err)
	defer guest.Close()
	root, err := guest.Mnt(f.Context(), "/vm")
	f.must(err)
	file, _, err := guest.Lookup(f.Context(), root, "busy.raw")
	f.must(err)
	sink := &hookedSink{begun: func() {
		_, _, err := guest.Write(f.Context(), file, uint64(len(content)-5), []byte("later"), nfs3.FileSync)
		f.must(err)
	}}
	_, err = f.here.Export(f.Context(), "vm", control.ExportRequest{Path: "busy.raw"}, sink)
	if err != nil || !bytes.Equal(sink.content, content) {
		f.Errorf("the export is not as of its start: %v", err)
	}
	f.holds(append(content[:len(content)-5], "later"...), "vm", "busy.raw")

	ctx, interrupt := context.WithCancel(f.Context())
	defer interrupt()
	if _, err = f.here.Export(ctx, "vm", control.ExportRequest{Path: "busy.raw"}, &hookedSink{begun: interrupt}); err != nil {
		f.await("cleanup after Ctrl-C", func() bool { return len(f.tempFiles()) == 0 })
	}
}
