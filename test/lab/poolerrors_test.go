package lab

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"trinas/test/lab/powerdisk"
	"trinas/test/need"
)

// Goal: health blames a bad sector in a pool on that pool, and the commands in its advice end the problem.
// Method: real agents, with one pool on a file system whose reads fail.
func TestBadSectors_InPool(t *testing.T) {
	t.Parallel()
	spare := memoryDir(t)
	u := newPlay(t, 3*time.Minute, Options{Config: SmallLogConfig + quickCheckpoints})
	ctx, l, n1 := u.ctx, u.lab, u.lab.Nodes[0]
	failing := filepath.Join(l.Dir, "hdd")
	u.must(os.Mkdir(failing, 0o700))
	disk, err := powerdisk.Mount(failing, 1, 2<<30)
	if err != nil {
		need.Unavailable(t, "this machine cannot mount a FUSE file system: %v", err)
	}
	t.Cleanup(func() { u.must(disk.Close()) })
	u.must(l.Form(ctx))
	for i, dir := range []string{failing, spare + "/n2", spare + "/n3"} {
		u.says(l.Nodes[i], 0, "", "pool", "add", "hdd", dir)
	}
	u.says(n1, 0, "", "volume", "create", "v", "--pool", "hdd")
	content, local := bytes.Repeat(u.content(7), 32), filepath.Join(t.TempDir(), "disk.raw")
	u.must(os.WriteFile(local, content, 0o600))
	u.says(n1, 0, "", "image", "import", "v", "disk.raw", local)
	u.says(n1, 0, "All replicas are the same", "verify", "v") // so all have applied the writes
	objects, _ := filepath.Glob(failing + "/*/volumes/*/objects/*/*")
	if len(objects) != 1 {
		t.Fatalf("the image is in %v", objects)
	}
	object := strings.TrimPrefix(objects[0], failing+"/")
	u.must(disk.MakeUnreadable(object, 4096))
	u.says(n1, 0, "", "verify", "v", "--repair")
	if disk.Unreadable() > 0 {
		t.Error("the sector was not written again")
	}
	u.says(n1, 1, "the disk of pool hdd on n1 has read errors: 1 unreadable sector", "health")
	u.says(n1, 1, "run trinas pool rebuild hdd on n1", "health")

	subdir, _, _ := strings.Cut(object, "/")
	u.must(os.Rename(filepath.Join(failing, subdir), filepath.Join(failing, "unmounted")))
	u.comesToSay(n1, "pool hdd on n1 is unavailable")
	u.says(n1, 0, "rebuilt and UpToDate", "pool", "rebuild", "hdd", spare+"/n1")
	u.must(n1.Await(ctx, "the end of the read errors", func(ctx context.Context) (bool, error) {
		out, err := n1.CLI(ctx, "health")
		return len(out) > 0 && !bytes.Contains(out, []byte("pool hdd")), err
	}))
	u.says(n1, 0, "All replicas are the same", "verify", "v")
}
