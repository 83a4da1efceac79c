package lab

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"
)

// inventory lists what a stopped node's disk has of volume v, as trinas rescue copies it out. The last entry of a log is not known to be committed.
func inventory(ctx context.Context, t *testing.T, binary string, n *Node) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "copy")
	if out, err := exec.CommandContext(ctx, binary, "rescue", "copy", "--uncommitted", n.DataDir(), "v", dir).CombinedOutput(); err != nil {
		t.Fatalf("rescue from %s: %v: %s", n.Name, err, out)
	}
	var b strings.Builder
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		var st syscall.Stat_t
		if err := syscall.Lstat(path, &st); err != nil {
			return err
		}
		content := ""
		switch st.Mode & syscall.S_IFMT {
		case syscall.S_IFLNK:
			content, err = os.Readlink(path)
		case syscall.S_IFREG:
			content, err = describeFile(path, st.Size)
		}
		fmt.Fprintf(&b, "%q %o %s\n", strings.TrimPrefix(path, dir), st.Mode, content)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// descriptions has the results of describeFile by quickSum. The stores have many copies of the same
// sparse images, and SHA-256 over their holes would take minutes.
var descriptions sync.Map

// describeFile returns a file's size and the start of its SHA-256.
func describeFile(path string, sizeBytes int64) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	key, err := quickSum(f, sizeBytes)
	if err != nil {
		return "", err
	}
	if known, ok := descriptions.Load(key); ok {
		return known.(string), nil
	}
	sum := sha256.New()
	if _, err := io.Copy(sum, io.NewSectionReader(f, 0, sizeBytes)); err != nil {
		return "", err
	}
	text := fmt.Sprintf("%d bytes %x", sizeBytes, sum.Sum(nil)[:8])
	descriptions.Store(key, text)
	return text, nil
}

// quickSum hashes a file's size, and the position and content of each allocated range.
func quickSum(f *os.File, sizeBytes int64) (xxh3.Uint128, error) {
	sum := xxh3.New()
	fmt.Fprintln(sum, sizeBytes)
	for end := int64(0); ; {
		start, err := f.Seek(end, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			return sum.Sum128(), nil
		}
		if err == nil {
			end, err = f.Seek(start, unix.SEEK_HOLE)
		}
		if err == nil {
			fmt.Fprintln(sum, start, end)
			_, err = io.Copy(sum, io.NewSectionReader(f, start, end-start))
		}
		if err != nil {
			return xxh3.Uint128{}, err
		}
	}
}
