package lab

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/willscott/go-nfs"

	"trinas/agent/drill"
	"trinas/nfsgw/nfs3"
	"trinas/replica"
	"trinas/replica/volume"
	"trinas/test/need"
)

// Goal: nothing that waited on a frozen agent lands on newer data: not the write of a guest that was restarted elsewhere, and not that of another
// host which has moved to another node, under another port. Method: real agents and SIGSTOP, which leaves their connections open.
func TestFrozenAgent(t *testing.T) {
	t.Parallel()
	u := newPlay(t, 3*time.Minute, Options{OpenNFS: true})
	ctx, l := u.ctx, u.lab
	n1, n2, n3 := l.Nodes[0], l.Nodes[1], l.Nodes[2]
	u.must(l.Form(ctx))
	u.must(l.CreateVolume(ctx, "v"))
	u.must(l.SetPrimary(ctx, "v", n1))
	host, address, err := l.AddHost(ctx, "client")
	u.must(err)
	u.says(n1, 0, "", "volume", "allow", "v", address, "--squash", "none")
	guest := n3.File("v", u.nextFile(), true)
	defer guest.Close()
	u.must(guest.Write(ctx, u.content(7), 0))
	u.must(n3.Activate(ctx, "v", "file0"))

	dial := func(n *Node) (c *nfs3.Client, root []byte) {
		c, err := host.Dial(ctx, n.Addr+":2049")
		u.must(err)
		t.Cleanup(func() { c.Close() })
		root, err = c.Mnt(ctx, "/v")
		u.must(err)
		return c, root
	}
	left, root := dial(n3)
	shared, err := left.Create(ctx, root, u.nextFile(), 0o644)
	u.must(err)

	n3.Kill(syscall.SIGSTOP)
	defer n3.Kill(syscall.SIGCONT)
	u.must(n1.Await(ctx, "n3 to be silent", func(ctx context.Context) (bool, error) { // the signal takes a moment
		brief, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		return left.Null(brief) != nil, nil
	}))
	oldGuest, oldHost := make(chan error, 1), make(chan error, 1)
	go func() { oldGuest <- guest.Write(ctx, u.content(7), 0) }()
	go func() {
		_, _, err := left.Write(ctx, shared, 0, u.content(7), nfs3.FileSync)
		oldHost <- err
	}()
	time.Sleep(10 * time.Second) // for so long the source of a live migration may be silent

	u.must(n2.control.Activate(ctx, "v", "file0", time.Minute))
	restarted := n2.File("v", "file0", false)
	defer restarted.Close()
	u.must(restarted.Write(ctx, u.content(0), 0))
	moved, _ := dial(n2)
	_, _, err = moved.Write(ctx, shared, 0, u.content(1), nfs3.FileSync)
	u.must(err)

	n3.Kill(syscall.SIGCONT)
	if a, b := <-oldGuest, <-oldHost; !drill.IsStatus(a, nfs.NFSStatusIO) || b == nil {
		t.Errorf("the old guest's write: %v; the other host's: %v", a, b)
	}
	u.readThroughAll()
}

// Goal: after a crash of all nodes during a merge, a rescue gives every byte. Without the log it names the bytes that it lacks, and fails.
// Method: real agents, killed as soon as the merge has reclaimed some space.
func TestRescue_DuringMerge(t *testing.T) {
	t.Parallel()
	u := newPlay(t, 3*time.Minute, Options{Config: "[checkpoint]\ninterval = \"3s\"\n"})
	ctx, l := u.ctx, u.lab
	n1 := l.Nodes[0]
	u.must(l.Form(ctx))
	u.must(l.CreateVolume(ctx, "v"))
	u.must(l.SetPrimary(ctx, "v", n1))
	const size = 32 << 20
	var want []byte
	fill := func(number int) {
		f := n1.File("v", "disk", true)
		defer f.Close()
		want = bytes.Repeat(u.content(number), size>>16)
		for off := 0; off < size; off += 1 << 18 {
			u.must(f.Write(ctx, want[off:][:1<<18], int64(off)))
		}
	}
	fill(1)
	u.says(n1, 0, "", "image", "snapshot", "v", "s", "disk")
	fill(2)
	v, err := n1.Volume(ctx, "v")
	u.must(err)
	written := time.Now()
	u.must(n1.Await(ctx, "a checkpoint", func(context.Context) (bool, error) {
		info, err := os.Stat(filepath.Join(n1.DataDir(), replica.VolumeDir(v.ID), volume.CheckpointFile))
		return err == nil && info.ModTime().After(written), err
	}))
	u.says(n1, 0, "", "image", "delete-snapshot", "v", "s", "disk")
	u.must(n1.Await(ctx, "the merge", func(ctx context.Context) (bool, error) {
		v, err := n1.Volume(ctx, "v")
		return err == nil && v.UsedBytes < 2*size-2<<20, err
	}))
	for _, n := range l.Nodes {
		n.Kill(syscall.SIGKILL)
	}
	for _, n := range l.Nodes {
		_ = n.Wait(ctx) // killed: an error
		dest := filepath.Join(t.TempDir(), "disk")
		u.says(n, 0, "Copied 1 files", "rescue", "copy", n.DataDir(), "v/disk", dest)
		if got, err := os.ReadFile(dest); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s: the copy is not what was written: %v", n.Name, err)
		}
	}
	dest := filepath.Join(t.TempDir(), "disk")
	_, err = n1.CLI(ctx, "rescue", "copy", "--without-log", n1.DataDir(), "v/disk", dest)
	got, _ := os.ReadFile(dest) // all of it, if a checkpoint came just before the crash
	if named := err != nil && strings.Contains(err.Error(), "cannot be read (bytes "); !named && (err != nil || !bytes.Equal(got, want)) {
		t.Errorf("without the log: neither the right bytes nor the ranges that are lost: %v", err)
	}
	t.Log("without the log:", err)
}

// Goal: with only the link between the data nodes cut, status says so and a forced recovery is refused. Once the other node is really lost it is
// accepted, names the image of a running guest, and that guest gets an error. Method: real agents, a witness and qemu-io.
func TestSurvive_UnderGuest(t *testing.T) {
	t.Parallel()
	if err := Need("qemu-io"); err != nil {
		need.Missing(t, err)
	}
	u := newPlay(t, 3*time.Minute, Options{Witness: true})
	ctx, l := u.ctx, u.lab
	n1, n2 := l.Nodes[0], l.Nodes[1]
	u.must(l.Form(ctx))
	u.must(l.CreateVolume(ctx, "v"))
	u.must(l.SetPrimary(ctx, "v", n1))
	f := n1.File("v", "disk", true)
	defer f.Close()
	u.must(f.Write(ctx, []byte{1}, diskBytes-1))
	u.must(n2.Activate(ctx, "v", "disk"))
	disk, err := n2.control.Disk(ctx, "v", "disk")
	u.must(err)
	guest := openDisk(ctx, t, disk)
	defer func() { _ = guest.in.Close(); _ = guest.cmd.Wait() }() // it fails, as it should
	guest.say("write 0 4k")
	guest.await("wrote")

	u.must(l.Lose(ctx, n1, n2))
	u.must(l.Lose(ctx, n2, n1))
	other := n1.File("v", "other", true)
	defer other.Close()
	u.must(other.Write(ctx, u.content(0), 0)) // on n1 alone
	u.must(n2.Await(ctx, "the cut to show", func(ctx context.Context) (bool, error) {
		st, err := n2.Status(ctx)
		return err == nil && len(st.Nodes[0].ReachedByList()) > 0 && st.Volumes[0].Primary == "", err
	}))
	u.says(n2, 2, "The link between n2 and n1 is cut", "status")
	u.says(n2, 1, `"n1" is not lost: n3 can reach it`, "node", "survive", "--without", "n1", "--yes")

	guest.say("write 4k 4k")
	n1.Kill(syscall.SIGKILL)
	_ = n1.Wait(ctx) // killed: an error
	u.must(n2.Await(ctx, "the loss to show", func(ctx context.Context) (bool, error) {
		st, err := n2.Status(ctx)
		return err == nil && len(st.Nodes[0].ReachedByList()) == 0, err
	}))
	u.says(n2, 0, "again:\n  v: disk, active on n2\n", "node", "survive", "--without", "n1", "--yes")
	guest.await("write failed: Input/output error")
}
