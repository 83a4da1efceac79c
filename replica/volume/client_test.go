package volume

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
)

// newClient returns a volume in memory, without a cluster. It has the directories a/b, the file a/file
// and the symbolic link a/link, which points to b.
func newClient(t *testing.T) Client {
	fsys := disk.NewMem(1).FS()
	if err := Make(fsys, Info{ID: 7, Name: "vms"}, nil); err != nil {
		t.Fatal(err)
	}
	v, err := Open(fsys, Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { v.Close() })
	index := uint64(1)
	do := ClientOf(func(_ context.Context, vol ID, op *Op, res *Result) error {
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
	a := create(t, do, MkDir, rootAttr(), "a")
	create(t, do, MkDir, a, "b")
	create(t, do, Create, a, "file")
	create(t, do, Symlink, a, "link")
	return do
}

func create(t *testing.T, do Client, kind Kind, dir Attr, name string) Attr {
	t.Helper()
	op := Op{Kind: kind, File: dir.File, Gen: dir.Gen, Name: name}
	if kind == Symlink {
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
func TestClient_Lookup(t *testing.T) {
	do := newClient(t)
	for path, want := range map[string]FileType{
		"": Directory, "/": Directory, "//a//b/": Directory, "a/file": Regular, "a/link": SymLink,
	} {
		if file, err := do.Lookup(t.Context(), path); err != nil || file.Type != want {
			t.Errorf("%q: type %d, %v; want type %d", path, file.Type, err, want)
		}
	}
	long := strings.Repeat("x", 1<<17)
	for path, want := range map[string]RefusedError{
		"a/none/x": {ENOENT, "none"},
		"a/file/x": {ENOTDIR, "x"},
		"a/link/x": {ENOTDIR, "x"},
		"a/./b":    {EINVAL, "."},
		"a/b/..":   {EINVAL, ".."},
		long:       {ENAMETOOLONG, long},
	} {
		_, err := do.Lookup(t.Context(), path)
		wantRefusal(t, path, err, want)
		if file, err := do.Find(t.Context(), path); err != nil || file != (Attr{}) {
			t.Errorf("Find %.20s: %+v, %v", path, file, err)
		}
	}
}

// Goal: a failure to reach the volume never passes for a missing file, even if it wraps ENOENT.
func TestClient_FailureIsNoRefusal(t *testing.T) {
	failure := fmt.Errorf("open the replica: %w", syscall.ENOENT)
	do := Client(func(_ context.Context, op *Op, _ *Result) error {
		if op.Kind.Mutates() {
			t.Errorf("operation %d after a failed lookup", op.Kind)
		}
		return failure
	})
	_, findErr := do.Find(t.Context(), "a")
	_, mkdirErr := do.MkdirAll(t.Context(), "a", 0o700)
	for i, err := range []error{findErr, mkdirErr, IgnoreRefusal(do.ReadDir(t.Context(), rootAttr(), nil))} {
		if err != failure {
			t.Errorf("call %d: %v", i, err)
		}
	}
}

// Goal: only the missing directories are created, with the mode, and other files are not taken for them.
func TestClient_MkdirAll(t *testing.T) {
	do := newClient(t)
	before, _ := do.Lookup(t.Context(), "a/b")
	created, err := do.MkdirAll(t.Context(), "a/b/c/d", 0o710)
	if err != nil {
		t.Fatal(err)
	}
	for path, mode := range map[string]uint32{"a/b": before.Mode, "a/b/c": 0o710, "a/b/c/d": 0o710} {
		if dir, err := do.Lookup(t.Context(), path); err != nil || dir.Type != Directory || dir.Mode != mode {
			t.Errorf("%s: %+v, %v; want mode %o", path, dir, err, mode)
		}
	}
	if again, err := do.MkdirAll(t.Context(), "a/b/c/d", 0o755); err != nil || again != created {
		t.Errorf("the second call: %+v, %v; want %+v", again, err, created)
	}
	for path, want := range map[string]RefusedError{
		"a/file": {ENOTDIR, "file"}, "a/link/x": {ENOTDIR, "link"}, "a/../x": {EINVAL, ".."},
	} {
		_, err := do.MkdirAll(t.Context(), path, 0o700)
		wantRefusal(t, path, err, want)
	}
}

// Goal: a directory that another client creates between the lookup and the creation is no error.
func TestClient_MkdirAll_Concurrent(t *testing.T) {
	do := newClient(t)
	var theirs Attr
	overtaken := Client(func(ctx context.Context, op *Op, res *Result) error {
		if op.Kind == MkDir {
			theirs = create(t, do, MkDir, rootAttr(), op.Name)
		}
		return do(ctx, op, res)
	})
	if dir, err := overtaken.MkdirAll(t.Context(), "new", 0o700); err != nil || dir != theirs {
		t.Errorf("%+v, %v; want %+v", dir, err, theirs)
	}
}

// Goal: a listing of several pages has each name once, and ends at the first error.
func TestClient_ReadDir(t *testing.T) {
	do := newClient(t)
	dir := create(t, do, MkDir, rootAttr(), "many")
	var want, got []string
	for i := range 2*pageEntries + 1 {
		want = append(want, fmt.Sprint(i))
		create(t, do, MkDir, dir, want[i])
	}
	err := do.ReadDir(t.Context(), dir, func(e *DirEntry) error {
		got = append(got, e.Name)
		return nil
	})
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("%d names, %v; want %d", len(got), err, len(want))
	}

	enough, visits := errors.New("enough"), 0
	if err := do.ReadDir(t.Context(), dir, func(*DirEntry) error { visits++; return enough }); err != enough || visits != 1 {
		t.Errorf("%v after %d visits", err, visits)
	}
	dir.Gen++
	wantRefusal(t, "a stale directory", do.ReadDir(t.Context(), dir, nil), RefusedError{Errno: ESTALE})
}

// Goal: no ID is handed out twice, neither by concurrent calls, nor by two clients, nor after a restart.
// A restart adds no client to the reply cache.
func TestClient_IDs(t *testing.T) {
	clients := []*RequestIDs{NewRequestIDs(1, "a"), NewRequestIDs(1, "b"), NewRequestIDs(2, "a"), NewRequestIDs(1, "a")}
	var ids [200]RequestID
	var calls sync.WaitGroup
	for i := range ids {
		calls.Go(func() { ids[i] = clients[i%4].Next() })
	}
	calls.Wait()
	seen := map[RequestID]bool{}
	for i, id := range ids {
		if seen[id] || id.Client == 0 || id.Client != ids[i%4].Client {
			t.Fatalf("call %d: %+v", i, id)
		}
		seen[id] = true
	}
	if first := ids[0].Client; ids[1].Client == first || ids[2].Client == first || ids[3].Client != first {
		t.Errorf("want the first client again only after the restart: %+v", ids[:4])
	}
}
