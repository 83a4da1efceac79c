package localfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"trinas/test/need"

	"golang.org/x/sys/unix"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func refused(t *testing.T, err error, words string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), words) {
		t.Errorf("%v, want %q", err, words)
	}
}

func holds(t *testing.T, path string, want []byte) {
	t.Helper()
	if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%s has %d bytes that differ from the expected %d: %v", path, len(got), len(want), err)
	}
}

// sample is what begin writes: data between two holes, with a size that is no multiple of a sector.
var sample = slices.Concat(make([]byte, 8192), []byte("data"), make([]byte, 20001))

func begin(t *testing.T, name string, stdout io.Writer, replace bool) *Target {
	t.Helper()
	target, err := Create(t.Context(), name, "base", stdout, replace)
	must(t, err)
	t.Cleanup(target.Close)
	must(t, target.Begin(uint64(len(sample))))
	must(t, target.Put(8192, []byte("data")))
	return target
}

// Goal: a file appears only when it is complete, and replaces another only on request. Method: with
// O_TMPFILE, and with the hidden name that other file systems get.
func TestTarget_File(t *testing.T) {
	for _, hidden := range []bool{false, true} {
		dir := t.TempDir()
		path := filepath.Join(dir, "out")
		start := func(replace bool) *Target {
			target := begin(t, path, nil, replace)
			if p := target.pending; hidden && p.hidden == "" {
				p.hidden = p.hiddenName()
				must(t, unix.Linkat(unix.AT_FDCWD, fmt.Sprintf("/proc/self/fd/%d", p.Fd()), unix.AT_FDCWD, p.hidden, unix.AT_SYMLINK_FOLLOW))
			}
			return target
		}
		start(false).Close()
		if left, _ := os.ReadDir(dir); len(left) > 0 {
			t.Errorf("a discarded target has left %v", left)
		}
		slow := start(false)
		must(t, os.WriteFile(path, []byte("other"), 0o600))
		refused(t, slow.Commit(), "--replace")
		slow.Close()
		_, err := Create(t.Context(), path, "base", nil, false)
		refused(t, err, "--replace")
		replacing := start(true)
		holds(t, path, []byte("other"))
		must(t, replacing.Commit())
		holds(t, path, sample)
		must(t, os.Remove(path))
		must(t, start(false).Commit())
		holds(t, path, sample)
		if all, _ := os.ReadDir(dir); len(all) != 1 {
			t.Errorf("the directory has %v", all)
		}
	}
}

// Goal: redirected output is right whether the shell has truncated the file or appends to it.
func TestTarget_Stdout(t *testing.T) {
	path := filepath.Join(t.TempDir(), "out")
	for i, flag := range []int{os.O_CREATE, os.O_APPEND} {
		f, err := os.OpenFile(path, os.O_WRONLY|flag, 0o600)
		must(t, err)
		defer f.Close()
		must(t, begin(t, "-", f, false).Commit())
		holds(t, path, bytes.Repeat(sample, i+1))
	}
}

// Goal: binary data is neither written to a terminal nor read from one.
func TestTerminal(t *testing.T) {
	terminal, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		need.Unavailable(t, "no pseudo-terminal: %v", err)
	}
	defer terminal.Close()
	for _, name := range []string{"-", "/dev/ptmx"} {
		_, err = Create(t.Context(), name, "base", terminal, true)
		refused(t, err, "terminal")
		_, err = Open(t.Context(), name, terminal)
		refused(t, err, "terminal")
	}
}

func readAll(s *Source) (content []byte, err error) {
	for buf := make([]byte, 4096); err == nil; {
		offset, data, failure := s.Next(buf)
		if err = failure; err == nil || err == io.EOF {
			content = append(append(content, make([]byte, int(offset)-len(content))...), data...)
		}
	}
	if err == io.EOF {
		return content, nil
	}
	return nil, err
}

// Goal: a device is overwritten only on request, its old data never shows through holes, and one
// that is too small or in use is refused. Method: a loop device over a file of ones.
func TestBlockDevice(t *testing.T) {
	backing, old := filepath.Join(t.TempDir(), "backing"), bytes.Repeat([]byte{0xff}, 64<<10)
	must(t, os.WriteFile(backing, old, 0o600))
	out, err := exec.Command("losetup", "--find", "--show", backing).Output()
	if err != nil {
		need.Unavailable(t, "no loop device: %v", err)
	}
	device := strings.TrimSpace(string(out))
	t.Cleanup(func() { must(t, exec.Command("losetup", "--detach", device).Run()) })

	_, err = Create(t.Context(), device, "base", nil, false)
	refused(t, err, "--replace")
	target := begin(t, device, nil, true)
	_, err = Create(t.Context(), device, "base", nil, true)
	refused(t, err, "in use")
	_, err = Open(t.Context(), device, nil)
	refused(t, err, "in use")
	must(t, target.Commit())
	refused(t, target.Begin(64<<10+1), "larger one")
	target.Close()

	want := slices.Concat(sample, old[len(sample):])
	holds(t, backing, want)
	source, err := Open(t.Context(), device, nil)
	must(t, err)
	defer source.Close()
	if got, err := readAll(source); err != nil || !bytes.Equal(got, want) {
		t.Errorf("read %d other bytes: %v", len(got), err)
	}
}

// Goal: a file that grows or shrinks while it is read is not taken for complete.
func TestSource_Changed(t *testing.T) {
	for _, size := range []int64{100, 1 << 20} {
		path := filepath.Join(t.TempDir(), "in")
		must(t, os.WriteFile(path, sample, 0o600))
		source, err := Open(t.Context(), path, nil)
		must(t, err)
		defer source.Close()
		must(t, os.Truncate(path, size))
		if _, err := readAll(source); !errors.Is(err, errSourceChanged) {
			t.Errorf("truncated to %d: %v", size, err)
		}
	}
}
