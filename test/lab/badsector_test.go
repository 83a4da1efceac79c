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

// Goal: what an admin sees of bad sectors. One is repaired and counted. A block that is bad on all nodes is
// listed by health and verify, also after a merge has moved it, and an export skips it on request. Method:
// real agents, on file systems whose reads fail.
func TestBadSectors_AsAnAdminSeesThem(t *testing.T) {
	t.Parallel()
	const image, repairable, lost = "images/100/vm-100-disk-0.raw", 4096, 1 << 20
	u := newPlay(t, 4*time.Minute, Options{Config: SmallLogConfig + quickCheckpoints})
	ctx, l, n1 := u.ctx, u.lab, u.lab.Nodes[0]
	disks := map[*Node]*powerdisk.Disk{}
	for i, n := range l.Nodes {
		d, err := powerdisk.Mount(n.DataDir(), uint64(i), 2<<30)
		if err != nil {
			need.Unavailable(t, "this machine cannot mount a FUSE file system: %v", err)
		}
		t.Cleanup(func() { u.must(d.Close()) })
		disks[n] = d
	}
	u.must(l.Form(ctx))
	u.must(l.CreateVolume(ctx, "vms"))
	u.must(l.SetPrimary(ctx, "vms", n1))
	content, local := bytes.Repeat(u.content(7), 16*damagedImageMiB), filepath.Join(t.TempDir(), "disk.raw")
	u.must(os.WriteFile(local, content, 0o600))
	u.says(n1, 0, "", "image", "import", "vms", image, local)
	u.says(n1, 0, "", "image", "snapshot", "vms", "monday", image)
	u.says(n1, 0, "All replicas are the same", "verify", "vms") // so all have applied the writes
	spoil := func(n *Node, offset int64) {
		objects := u.volumeFiles(n, "objects/*/*")
		if len(objects) != 1 {
			t.Fatalf("the image is in %v", objects)
		}
		u.must(disks[n].MakeUnreadable(strings.TrimPrefix(objects[0], n.DataDir()+"/"), offset))
	}
	exports := func(status int, words string, flags ...string) []byte {
		file := filepath.Join(t.TempDir(), "export.raw")
		u.says(n1, status, words, append([]string{"image", "export", "vms", image, file}, flags...)...)
		got, _ := os.ReadFile(file) // a failed export leaves none
		return got
	}

	spoil(n1, repairable)
	if !bytes.Equal(exports(0, ""), content) || disks[n1].Unreadable() > 0 {
		t.Error("the export is wrong, or the sector was not written again")
	}
	u.says(n1, 1, "the data disk of n1 has read errors: 1 unreadable sector", "health")

	for _, n := range l.Nodes {
		spoil(n, lost)
	}
	listed := image + " of guest 100 in volume vms has bad blocks that no replica can supply: 4.0 KiB at byte 1048576 in the file"
	u.says(n1, 2, listed+" and snapshot monday", "verify", "vms", "--repair")
	u.says(n1, 2, listed+" and snapshot monday", "health")
	u.says(n1, 2, `"bad_blocks"`, "verify", "vms", "--status", "--json")
	u.says(n1, 0, "", "image", "delete-snapshot", "vms", "monday", image)
	u.must(n1.Await(ctx, "the merge", func(ctx context.Context) (bool, error) {
		v, err := n1.Volume(ctx, "vms")
		return mergesAreDone(v), err
	}))
	u.says(n1, 2, listed+"\n", "health")
	exports(1, "--skip-bad-blocks")
	clear(content[lost:][:4096])
	if !bytes.Equal(exports(2, "1048576", "--skip-bad-blocks"), content) {
		t.Error("the export differs in more than the bad block")
	}
}
