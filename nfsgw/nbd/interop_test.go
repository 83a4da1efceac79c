package nbd

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"trinas/test/need"
)

// run runs a program of a Debian package, and skips the test where that is missing.
func run(t *testing.T, pkg, program string, args ...string) string {
	t.Helper()
	if _, err := exec.LookPath(program); err != nil {
		need.Missing(t, fmt.Sprintf("%s, of %s, is not installed", program, pkg))
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	out, err := exec.CommandContext(ctx, program, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", program, strings.Join(args, " "), err, out)
	}
	return string(out)
}

func contains(t *testing.T, out string, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if !strings.Contains(out, want) {
			t.Errorf("%q is missing in:\n%s", want, out)
		}
	}
}

// patchy writes an image file of random bytes with a hole in its middle, and returns its content.
func patchy(t *testing.T, path string, size int) []byte {
	t.Helper()
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{1}).Read(data[:size/4])
	_, _ = rand.NewChaCha8([32]byte{2}).Read(data[size/2:])
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
	return data
}

// Goal: QEMU reads, writes, flushes, discards, writes zeros, and sees holes.
func TestInterop_QEMU(t *testing.T) {
	d := newDisk("vm-100-disk-0", 64<<20)
	s := serve(t, d, Options{})
	uri := "nbd+unix:///vm-100-disk-0?socket=" + s.path
	contains(t, run(t, "qemu-utils", "qemu-img", "info", uri), "64 MiB")

	image := filepath.Join(t.TempDir(), "image")
	data := patchy(t, image, 64<<20)
	run(t, "qemu-utils", "qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", image, uri)
	if !d.holds(data) {
		t.Fatal("qemu-img convert has written other bytes")
	}
	contains(t, run(t, "qemu-utils", "qemu-img", "compare", "-f", "raw", "-F", "raw", image, uri), "identical")
	contains(t, run(t, "qemu-utils", "qemu-img", "map", "--output=json", "-f", "raw", uri),
		`"start": 16777216, "length": 16777216, "depth": 0, "present": true, "zero": true, "data": false`)

	out := run(t, "qemu-utils", "qemu-io", "-f", "raw",
		"-c", "write -P 0x5a 1M 64k", "-c", "read -P 0x5a 1M 64k",
		"-c", "write -f -P 0x5b 3M 4k", "-c", "read -P 0x5b 3M 4k",
		"-c", "write -z -u 1M 32k", "-c", "read -P 0 1M 32k", "-c", "read -P 0x5a 1081344 32k",
		"-c", "write -z 5M 1M", "-c", "read -P 0 5M 1M",
		"-c", "discard 8M 2M", "-c", "read -P 0 8M 2M", "-c", "flush",
		"-c", "aio_write -P 7 40M 1M", "-c", "aio_write -P 8 41M 1M", "-c", "aio_flush", "-c", "read -P 7 40M 1M", "-c", "read -P 8 41M 1M",
		uri)
	for _, bad := range []string{"failed", "error"} {
		if strings.Contains(out, bad) {
			t.Errorf("qemu-io: %s\n%s", bad, out)
		}
	}
	if d.flushes.Load() == 0 {
		t.Error("nothing was flushed")
	}
	if !d.holeAt(1<<20) || d.holeAt(5<<20) || !d.holeAt(8<<20) {
		t.Error("holes are not where they were asked for")
	}
	for len(s.last) > 0 {
		<-s.last
		if err := s.end(t); err != nil {
			t.Error("a connection ended badly:", err)
		}
	}
	if d.opened.Load() != d.closed.Load() {
		t.Errorf("opened %d times, closed %d times", d.opened.Load(), d.closed.Load())
	}
}

// Goal: libnbd, which checks a server's replies strictly, accepts ours, and copies an image in both
// directions over several connections.
func TestInterop_Libnbd(t *testing.T) {
	d := newDisk("disk", 32<<20)
	d.info.MultiConn = true
	s := serve(t, d, Options{})
	uri := "nbd+unix:///disk?socket=" + s.path
	contains(t, run(t, "libnbd-bin", "nbdinfo", uri), "newstyle-fixed", "structured packets", "export-size: 33554432",
		"base:allocation", "is_read_only: false", "can_df: true", "can_fast_zero: true", "can_fua: true", "can_multi_conn: true",
		"can_trim: true", "can_zero: true", "block_size_minimum: 1", "block_size_preferred: 4096", "block_size_maximum: 33554432")
	contains(t, run(t, "libnbd-bin", "nbdinfo", "--list", "nbd+unix:///?socket="+s.path), `export="disk"`)

	dir := t.TempDir()
	data := patchy(t, filepath.Join(dir, "in"), 32<<20)
	run(t, "libnbd-bin", "nbdcopy", "--flush", filepath.Join(dir, "in"), uri)
	if !d.holds(data) {
		t.Fatal("nbdcopy has written other bytes")
	}
	run(t, "libnbd-bin", "nbdcopy", uri, filepath.Join(dir, "out"))
	if out, err := os.ReadFile(filepath.Join(dir, "out")); err != nil || !bytes.Equal(out, data) {
		t.Fatal("nbdcopy has read other bytes:", err)
	}
	contains(t, run(t, "libnbd-bin", "nbdinfo", "--map", uri), "8388608     8388608    3  hole,zero")
}

// Goal: a client learns that an export is read-only, or not there.
func TestInterop_Refused(t *testing.T) {
	d := newDisk("snapshot", 1<<20)
	d.info.ReadOnly = true
	s := serve(t, d, Options{})
	uri := "nbd+unix:///snapshot?socket=" + s.path
	contains(t, run(t, "qemu-utils", "qemu-io", "-r", "-f", "raw", "-c", "read -P 0 0 1M", uri), "1048576/1048576")
	for uri, want := range map[string]string{
		uri: "Permission denied", "nbd+unix:///other?socket=" + s.path: "export",
	} {
		out, _ := exec.Command("qemu-io", "-f", "raw", "-c", "write 0 4k", uri).CombinedOutput()
		contains(t, string(out), want)
	}
}

// Goal: a request without an outcome, as when the agent stops, causes no I/O error in the guest,
// because QEMU resends it.
func TestInterop_QEMUAsksAgain(t *testing.T) {
	d := newDisk("disk", 1<<20)
	var writes atomic.Int32
	d.before = func(_ context.Context, what string) error {
		if what == "write" && writes.Add(1)%2 == 1 {
			return ErrNoReply
		}
		return nil
	}
	s := serve(t, d, Options{})
	disk := "driver=raw,file.driver=nbd,file.server.type=unix,file.server.path=" + s.path + ",file.export=disk,file.reconnect-delay=30"
	out := run(t, "qemu-utils", "qemu-io", "-c", "write -P 1 0 64k", "-c", "write -P 2 64k 64k", "-c", "read -P 1 0 64k",
		"-c", "read -P 2 64k 64k", "--image-opts", disk)
	contains(t, out, "wrote 65536/65536 bytes at offset 65536", "read 65536/65536 bytes at offset 65536")
	if n := writes.Load(); n != 4 {
		t.Errorf("%d writes came, not each twice", n)
	}
	if strings.Contains(out, "failed") {
		t.Error(out)
	}
}

// Goal: libnbd gets the expected replies, also to invalid requests that it would not normally send.
// The connection survives all errors.
func TestInterop_Nbdsh(t *testing.T) {
	d := newDisk("disk", 8<<20)
	d.info.MinBlock, d.info.MaxPayload = 512, 1<<20
	s := serve(t, d, Options{})
	script, err := os.ReadFile("testdata/nbdsh.py")
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", "/usr/bin") // nbdsh runs the first python3 in PATH, and needs Debian's
	contains(t, run(t, "python3-libnbd", "nbdsh", "--base-allocation", "-u", "nbd+unix:///disk?socket="+s.path, "-c", string(script)), "all is right")
}
