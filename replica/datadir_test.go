package replica

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"strings"
	"syscall"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/internal/datadir"
)

const movedObject = datadir.VolumesDir + "/7/objects/0/1"

func noProgress(int64, int64) {}

// nodeToMove creates a node with one more file, which has content at off.
func nodeToMove(t *testing.T, fsys disk.FS, content []byte, off int64) {
	t.Helper()
	if _, err := Init(Options{Disk: fsys, Advertise: "127.0.0.1:1", SegmentBytes: 1 << 20}, "office", "a"); err != nil {
		t.Fatal(err)
	}
	if err := disk.ReplaceFile(fsys, movedObject, nil); err != nil {
		t.Fatal(err)
	}
	f, err := fsys.Open(movedObject, disk.ReadWrite)
	if err != nil {
		t.Fatal(err)
	}
	_, err = f.WriteAt(content, off)
	for _, dir := range []string{datadir.VolumesDir + "/7", datadir.VolumesDir, "."} {
		err = errors.Join(err, fsys.SyncDir(dir))
	}
	if err := errors.Join(err, f.Truncate(2*off+int64(len(content))), f.Sync(), f.Close()); err != nil {
		t.Fatal(err)
	}
}

func moveNode(from, to disk.FS) error {
	if !Retired(from) {
		if err := CopyNode(context.Background(), from, to, nil, noProgress); err != nil {
			return err
		}
	}
	return SwitchNode(from, to)
}

// Goal: a power failure at any point of a move leaves at most one usable directory, which has the
// data, and repeating the move completes it. Method: two disks that lose what was not synced.
func TestMove_CutShort(t *testing.T) {
	content := bytes.Repeat([]byte("guest"), 2000)
	usable := func(fsys disk.FS) bool {
		t.Helper()
		if _, err := datadir.ReadIdentity(fsys); errors.Is(err, ErrNoIdentity) {
			return false
		}
		got, err := disk.ReadFile(fsys, movedObject)
		if _, inspectErr := Inspect(fsys); err != nil || inspectErr != nil || !bytes.Equal(got, content) {
			t.Fatalf("a directory has an identity, and not the data: %v, %v", err, inspectErr)
		}
		return true
	}
	for k, done := 1, false; !done; k++ {
		for seed := range uint64(3) {
			from, to := disk.NewMem(uint64(k)<<8+seed), disk.NewMem(uint64(k)<<8+seed+128)
			to.SetZFSReplay(seed == 0)
			nodeToMove(t, from.FS(), content, 0)
			ops := 0
			cut := func(string, string, int64, int64) error {
				if ops++; ops != k {
					return nil
				}
				from.Crash()
				to.Crash()
				return syscall.EIO
			}
			from.OnOp(cut)
			to.OnOp(cut)
			done = moveNode(from.FS(), to.FS()) == nil && ops < k
			from.OnOp(nil)
			to.OnOp(nil)
			if old, copied := usable(from.FS()), usable(to.FS()); old && copied || !old && !Retired(from.FS()) {
				t.Fatalf("cut at operation %d: the old directory is usable: %v, the new one: %v", k, old, copied)
			}
			if err := moveNode(from.FS(), to.FS()); err != nil {
				t.Fatalf("again after a cut at operation %d: %v", k, err)
			}
			from.Crash()
			to.Crash()
			if left, _ := Leftovers(to.FS()); usable(from.FS()) || !usable(to.FS()) || left {
				t.Fatalf("cut at operation %d: the repeated move is not durable", k)
			}
		}
	}
}

// Goal: holes stay holes, and the copy opens as the same node. Method: the real disk.
func TestMove_Sparse(t *testing.T) {
	from, to := disk.OS(t.TempDir()), disk.OS(t.TempDir())
	const off = 64 << 20
	content := bytes.Repeat([]byte{7}, 1<<20+5)
	nodeToMove(t, from, content, off)
	if err := moveNode(from, to); err != nil {
		t.Fatal(err)
	}
	f, err := to.Open(movedObject, disk.ReadOnly)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	got := make([]byte, len(content))
	_, readErr := f.ReadAt(got, off)
	info, err := f.Stat()
	if err != nil || readErr != nil || !bytes.Equal(got, content) || info.SizeBytes != 2*off+int64(len(content)) || info.AllocatedBytes > 4<<20 {
		t.Errorf("the copy: %+v, %v, %v", info, err, readErr)
	}
	n, err := Open(Options{Disk: to, Name: "a", Listen: "127.0.0.1:0", SegmentBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	n.Close()
}

// Goal: a failed copy leaves nothing, and a retired node is never switched to a directory that
// lacks its copy, as when the new disk is not mounted.
func TestMove_Refused(t *testing.T) {
	from, to := disk.NewMem(1).FS(), disk.NewMem(2)
	nodeToMove(t, from, []byte("guest"), 0)
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	failed := func(ctx context.Context, want string) {
		t.Helper()
		err := CopyNode(ctx, from, to.FS(), nil, noProgress)
		if left, _ := to.FS().List("."); err == nil || !strings.Contains(err.Error(), want) || len(left) > 0 {
			t.Errorf("%v, want %q; left: %v", err, want, left)
		}
	}
	failed(canceled, "canceled")
	to.SetSpace(64 << 10)
	failed(t.Context(), "are free there")
	to.SetSpace(0)
	if err := moveNode(from, to.FS()); err != nil {
		t.Fatal(err)
	}
	if err := SwitchNode(from, disk.NewMem(3).FS()); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("an empty directory: %v", err)
	}
	other := disk.NewMem(4).FS()
	nodeToMove(t, other, nil, 0)
	if err := SwitchNode(from, other); err == nil || !strings.Contains(err.Error(), "it holds node a") {
		t.Errorf("a node of another cluster: %v", err)
	}
}
