package volumefs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/volume"
)

// newVolume returns a volume in memory, without a cluster. It has the directories a/b, the file a/file
// and the symbolic link a/link, which points to b.
func newVolume(t *testing.T) Do {
	fsys := disk.NewMem(1).FS()
	if err := volume.Make(fsys, volume.Info{ID: 7, Name: "vms"}, nil); err != nil {
		t.Fatal(err)
	}
	v, err := volume.Open(fsys, volume.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { v.Close() })
	index := uint64(1)
	do := On(func(_ context.Context, vol volume.ID, op *volume.Op, res *volume.Result) error {
		if vol != 7 {
			t.Errorf("an operation on volume %d", vol)
		}
		entry, err := op.Encode(nil) // as for a primary on another node
		switch {
		case err != nil:
		case op.Kind.Mutates():
			index++
			*res, err = v.Apply(index, 1, entry)
		default:
			*res, err = v.Query(op)
		}
		return err
	}, 7)
	a := create(t, do, volume.MkDir, root(), "a")
	create(t, do, volume.MkDir, a, "b")
	create(t, do, volume.Create, a, "file")
	create(t, do, volume.Symlink, a, "link")
	return do
}

func create(t *testing.T, do Do, kind volume.Kind, dir volume.Attr, name string) volume.Attr {
	t.Helper()
	op := volume.Op{Kind: kind, File: dir.File, Gen: dir.Gen, Name: name}
	if kind == volume.Symlink {
		op.Target = "b"
	}
	res, err := do.Run(t.Context(), op)
	if err != nil {
		t.Fatalf("create %s: %v", name, err)
	}
	return res.Obj.After
}

func wantRefusal(t *testing.T, path string, err error, want RefusedError) {
	t.Helper()
	got, ok := errors.AsType[*RefusedError](err)
	if errno := syscall.Errno(want.Errno); !ok || *got != want || !errors.Is(err, errno) || err.Error() != errno.Error() {
		t.Errorf("%.20s: %v, want %v at %.20q", path, err, errno, want.Name)
	}
}

// Goal: a path finds its file whatever its slashes are. A refusal names the component, and is no error
// for Find.
func TestLookup(t *testing.T) {
	do := newVolume(t)
	for path, want := range map[string]volume.FileType{
		"": volume.Directory, "/": volume.Directory, "//a//b/": volume.Directory, "a/file": volume.Regular, "a/link": volume.SymLink,
	} {
		if file, err := do.Lookup(t.Context(), path); err != nil || file.Type != want {
			t.Errorf("%q: type %d, %v; want type %d", path, file.Type, err, want)
		}
	}
	long := strings.Repeat("x", 1<<17)
	for path, want := range map[string]RefusedError{
		"a/none/x": {volume.ENOENT, "none"},
		"a/file/x": {volume.ENOTDIR, "x"},
		"a/link/x": {volume.ENOTDIR, "x"},
		"a/./b":    {volume.EINVAL, "."},
		"a/b/..":   {volume.EINVAL, ".."},
		long:       {volume.ENAMETOOLONG, long},
	} {
		_, err := do.Lookup(t.Context(), path)
		wantRefusal(t, path, err, want)
		if file, err := do.Find(t.Context(), path); err != nil || file != (volume.Attr{}) {
			t.Errorf("Find %.20s: %+v, %v", path, file, err)
		}
	}
}

// Goal: a failure to reach the volume never passes for a missing file, even if it wraps ENOENT.
func TestFailureIsNoRefusal(t *testing.T) {
	failure := fmt.Errorf("open the replica: %w", syscall.ENOENT)
	do := Do(func(_ context.Context, op *volume.Op, _ *volume.Result) error {
		if op.Kind.Mutates() {
			t.Errorf("operation %d after a failed lookup", op.Kind)
		}
		return failure
	})
	_, findErr := do.Find(t.Context(), "a")
	_, mkdirErr := do.MkdirAll(t.Context(), "a", 0o700)
	for i, err := range []error{findErr, mkdirErr, IgnoreRefusal(do.ReadDir(t.Context(), root(), nil))} {
		if err != failure {
			t.Errorf("call %d: %v", i, err)
		}
	}
}

// Goal: only the missing directories are created, with the mode, and other files are not taken for them.
func TestMkdirAll(t *testing.T) {
	do := newVolume(t)
	before, _ := do.Lookup(t.Context(), "a/b")
	created, err := do.MkdirAll(t.Context(), "a/b/c/d", 0o710)
	if err != nil {
		t.Fatal(err)
	}
	for path, mode := range map[string]uint32{"a/b": before.Mode, "a/b/c": 0o710, "a/b/c/d": 0o710} {
		if dir, err := do.Lookup(t.Context(), path); err != nil || dir.Type != volume.Directory || dir.Mode != mode {
			t.Errorf("%s: %+v, %v; want mode %o", path, dir, err, mode)
		}
	}
	if again, err := do.MkdirAll(t.Context(), "a/b/c/d", 0o755); err != nil || again != created {
		t.Errorf("the second call: %+v, %v; want %+v", again, err, created)
	}
	for path, want := range map[string]RefusedError{
		"a/file": {volume.ENOTDIR, "file"}, "a/link/x": {volume.ENOTDIR, "link"}, "a/../x": {volume.EINVAL, ".."},
	} {
		_, err := do.MkdirAll(t.Context(), path, 0o700)
		wantRefusal(t, path, err, want)
	}
}

// Goal: a directory that another client creates between the lookup and the creation is no error.
func TestMkdirAll_Concurrent(t *testing.T) {
	do := newVolume(t)
	var theirs volume.Attr
	overtaken := Do(func(ctx context.Context, op *volume.Op, res *volume.Result) error {
		if op.Kind == volume.MkDir {
			theirs = create(t, do, volume.MkDir, root(), op.Name)
		}
		return do(ctx, op, res)
	})
	if dir, err := overtaken.MkdirAll(t.Context(), "new", 0o700); err != nil || dir != theirs {
		t.Errorf("%+v, %v; want %+v", dir, err, theirs)
	}
}

// Goal: a listing of several pages has each name once, and ends at the first error.
func TestReadDir(t *testing.T) {
	do := newVolume(t)
	dir := create(t, do, volume.MkDir, root(), "many")
	var want, got []string
	for i := range 2*pageEntries + 1 {
		want = append(want, fmt.Sprint(i))
		create(t, do, volume.MkDir, dir, want[i])
	}
	err := do.ReadDir(t.Context(), dir, func(e *volume.DirEntry) error {
		got = append(got, e.Name)
		return nil
	})
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("%d names, %v; want %d", len(got), err, len(want))
	}

	enough, visits := errors.New("enough"), 0
	if err := do.ReadDir(t.Context(), dir, func(*volume.DirEntry) error { visits++; return enough }); err != enough || visits != 1 {
		t.Errorf("%v after %d visits", err, visits)
	}
	dir.Gen++
	wantRefusal(t, "a stale directory", do.ReadDir(t.Context(), dir, nil), RefusedError{Errno: volume.ESTALE})
}

// Goal: no ID is handed out twice, neither by concurrent calls nor by two clients.
func TestIDs(t *testing.T) {
	var clients [2]IDs
	var ids [200]volume.RequestID
	var calls sync.WaitGroup
	for i := range ids {
		calls.Go(func() { ids[i] = clients[i%2].Next() })
	}
	calls.Wait()
	seen := map[volume.RequestID]bool{}
	for i, id := range ids {
		if seen[id] || id.Client == 0 || id.Client != ids[i%2].Client {
			t.Fatalf("call %d: %+v", i, id)
		}
		seen[id] = true
	}
}
