package lab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// storedMarks holds the clusters office and far, as the first commit with operations of format 7 has
// written them. The far copy of guest 100 has a marked block, and the mark is after the last checkpoint.
// It is never recorded again. It was made by:
//
//	RECORD=marks BINARY=FILE go test ./test/lab -run TestStoredMarks
const storedMarks = stores + "/sites/7a1668e2-marks.tar.gz"

// The disk with the bad block has this content (see play.content), and the block lies at this offset.
const (
	withBadBlock   = 7
	badBlockOffset = 8192
)

// Goal: a stored mark still makes its block fail, and only that one. An overwrite at the source cures it.
func TestStoredMarks(t *testing.T) {
	t.Parallel()
	if os.Getenv("RECORD") == "marks" {
		recordMarks(t, os.Getenv("BINARY"))
		return
	}
	u := newSites(t, "")
	office, far := u.lab.Nodes[0], u.lab.Nodes[3]
	if out, err := exec.Command("tar", "-xzf", storedMarks, "-C", u.lab.Dir).CombinedOutput(); err != nil {
		t.Fatalf("unpack: %v: %s", err, out)
	}
	u.startSites()
	u.copyLacksBlock(far)

	u.writeDisk(office, "100", afterUpgrade)
	u.must(far.AwaitCopies(u.ctx, 1, time.Now()))
	u.says(far, 0, "", "restore", "office/100", "--as", "9100", "--yes")
	u.diskHas(far, "9100", afterUpgrade)
}

func recordMarks(t *testing.T, binary string) {
	u := newSites(t, binary)
	far := u.lab.Nodes[3]
	far.config = strings.Replace(far.config, `"10s"`, `"1h"`, 1)
	u.must(far.configure())
	u.mirrorBadBlock()
	u.must(far.AwaitCopies(u.ctx, 1, time.Time{}))
	time.Sleep(2 * time.Second) // all nodes learn what is committed
	stopAll(u.ctx, u.lab, syscall.SIGKILL)
	u.pack(storedMarks)
}

// Goal: while either site runs release 0.4.0, a bad block makes the copy fail with the remedy. After the
// upgrade the copy completes.
func TestBadBlocks_OlderSite(t *testing.T) {
	t.Parallel()
	old := programAt(t, release040)
	for name, tc := range map[string]struct {
		older []int
		words string
	}{
		"source": {[]int{0, 1, 2}, "upgrade trinas at the source"},
		"mirror": {[]int{3}, "upgrade trinas at the mirror's site"},
	} {
		t.Run(name, func(t *testing.T) {
			u := newSites(t, "")
			far, current := u.lab.Nodes[3], u.lab.Nodes[3].binary
			for _, i := range tc.older {
				u.lab.Nodes[i].binary = old
			}
			u.mirrorBadBlock()
			u.must(far.Await(u.ctx, tc.words, func(ctx context.Context) (bool, error) {
				m, err := far.MirrorStatus(ctx)
				return len(m.Guests) == 1 && m.Guests[0].Copies == 0 && strings.Contains(m.Guests[0].Error, tc.words), errors.Join(err, fmt.Errorf("the status is %+v", m))
			}))
			stopAll(u.ctx, u.lab, syscall.SIGTERM)
			for _, n := range u.lab.Nodes {
				n.binary = current
			}
			u.startSites()
			u.must(far.AwaitCopies(u.ctx, 1, time.Time{}))
			u.copyLacksBlock(far)
		})
	}
}

// mirrorBadBlock forms the sites, gives guest 100 a block that is bad on all replicas, and adds the mirror.
func (u *play) mirrorBadBlock() {
	u.t.Helper()
	nodes, far, err := u.lab.FormSites(u.ctx, "v")
	u.must(err)
	u.says(nodes[0], 0, "", "volume", "set", "v", "--trash", "366d")
	u.writeDisk(nodes[0], "100", withBadBlock)
	for _, n := range nodes {
		u.awaitCheckpoint(n) // otherwise a restart replays the write, and so repairs the block
		u.must(n.Await(u.ctx, "the disk's object", func(context.Context) (bool, error) {
			objects, _ := filepath.Glob(filepath.Join(n.DataDir(), "volumes/*/objects/*/*"))
			for _, object := range objects {
				if stored, _ := os.ReadFile(object); bytes.Equal(stored, u.content(withBadBlock)) {
					file, err := os.OpenFile(object, os.O_WRONLY, 0)
					u.must(err)
					_, err = file.WriteAt([]byte{'!'}, badBlockOffset)
					u.must(errors.Join(err, file.Close()))
					return true, nil
				}
			}
			return false, nil
		}))
	}
	u.must(far.Mirror(u.ctx, nodes[0], []string{"v", "--guest", "100"}, "--every", "10s"))
}

// copyLacksBlock checks the status and the content of guest 100's newest copy.
func (u *play) copyLacksBlock(far *Node) {
	u.t.Helper()
	u.must(far.Await(u.ctx, "the bad block in the status", func(ctx context.Context) (bool, error) {
		out, err := far.CLI(ctx, "mirror", "status")
		return strings.Contains(string(out), fmt.Sprintf("lacks 4.0 KiB (%s at offset %d)", diskOfGuest("100"), badBlockOffset)), err
	}))
	file := filepath.Join(u.t.TempDir(), "disk.raw")
	export := []string{"image", "export", "v", diskOfGuest("100"), file, "--mirror", "office"}
	u.says(far, 1, fmt.Sprintf("offset %d ", badBlockOffset), export...)
	u.says(far, 2, "incomplete", append(export, "--skip-bad-blocks")...)
	want := u.content(withBadBlock)
	clear(want[badBlockOffset:][:4096])
	if got, err := os.ReadFile(file); err != nil || !bytes.Equal(got, want) {
		u.t.Errorf("the export has %d bytes, and differs from the disk outside its bad block (%v)", len(got), err)
	}
}
