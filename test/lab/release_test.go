package lab

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/willscott/go-nfs"

	"trinas/nfsgw/nfs3"
)

// Stores are the data directories of three nodes, as releases have written them, with a list of what is in their volume: NAME.tar.gz and
// NAME.txt in testdata, where NAME is the commit, with -witness if the third node is one, -incremental for table
// files, -quota, -trash, -merge or -xxh3. The binary of that commit makes them:
//
//	RECORD=NAME BINARY=FILE go test ./test/lab -run TestRelease
//
// There is one for each version of the formats (replica/DESIGN.md), and none is ever made anew.
const (
	stores       = "testdata"
	firstRelease = "3a326a4"
	release020   = "daec1dc"
	release030   = "7c4ed1d"
	release040   = "53e7152a"
	release050   = "61f7647d"
	release060   = "6617545f"
	release070   = "72afb301"
)

// Goal: what a release has stored opens whole: its files read by trinas rescue from each node's disk, and served by a cluster that starts from it, writes
// on, and finds its replicas the same. Method: real agents.
func TestRelease(t *testing.T) {
	t.Parallel()
	if name := os.Getenv("RECORD"); name != "" {
		record(t, name, os.Getenv("BINARY"))
		return
	}
	found, err := filepath.Glob(stores + "/*.tar.gz")
	if err != nil || len(found) == 0 {
		t.Fatalf("no stores in %s: %v", stores, err)
	}
	binary := currentProgram(t)
	for _, archive := range found {
		t.Run(filepath.Base(archive), func(t *testing.T) {
			t.Parallel()
			want, err := os.ReadFile(strings.TrimSuffix(archive, ".tar.gz") + ".txt")
			if err != nil {
				t.Fatal(err)
			}
			u := openStores(t, binary, archive)
			l, ctx := u.lab, u.ctx
			if out, err := exec.Command("tar", "-xzf", archive, "-C", l.Dir).CombinedOutput(); err != nil {
				t.Fatalf("unpack: %v: %s", err, out)
			}
			same := func(when string) {
				t.Helper()
				for _, n := range l.Servers() {
					if got := inventory(ctx, t, binary, n); got != string(want) {
						t.Errorf("%s the disk of %s has\n%swant\n%s", when, n.Name, got, want)
					}
				}
			}
			same("before the start")
			for _, n := range l.Nodes {
				u.must(n.Launch(ctx))
			}
			u.must(l.Nodes[0].AwaitStart(ctx))
			u.allUpToDate()
			u.writeThroughAll()
			if strings.Contains(string(want), heldClone) {
				u.checkHeld()
			}
			if strings.Contains(archive, "-quota") {
				u.comesToSay(l.Nodes[0], "(quota 1.0 GiB)")
			}
			if strings.Contains(archive, "-trash") { // it may have expired, so only the settings are certain
				u.says(l.Nodes[0], 0, "keep daily=7  delete     3d", "protect", "v")
			}
			out, err := l.Nodes[0].CLI(ctx, "verify", "v")
			if err != nil || !strings.Contains(string(out), "All replicas are the same") {
				t.Errorf("verify: %v: %s", err, out)
			}
			for i := range u.files {
				f := l.Nodes[0].File("v", fmt.Sprintf("file%d", i), false)
				u.must(f.Remove(ctx))
				f.Close()
			}
			u.allCaughtUp()
			stopAll(ctx, l, syscall.SIGTERM)
			same("after")
		})
	}
}

func openStores(t *testing.T, binary, name string) *play {
	t.Helper()
	// The stores are old: a verification by schedule would be due at once, and in the way of the test's own.
	config := "[verify]\ninterval = \"0s\"\n[log]\nlimit = \"256MiB\"\nsegment = \"16MiB\"\n[checkpoint]\ninterval = \"10s\"\n"
	if strings.Contains(name, "-merge") { // the merges must stay in the log
		config = strings.Replace(config, `"10s"`, `"1h"`, 1)
	}
	if strings.Contains(name, "-incremental") {
		config += "incremental_above = \"1\"\n"
	}
	return newPlay(t, 3*time.Minute, Options{Binary: binary, Witness: strings.Contains(name, "-witness"), Config: config})
}

func stopAll(ctx context.Context, l *Lab, sig syscall.Signal) {
	for _, n := range l.Nodes {
		n.Kill(sig)
	}
	for _, n := range l.Nodes {
		_ = n.Wait(ctx) // killed: an error
	}
}

// What stores with snapshots have besides: an image that was changed after its snapshot "one", and a clone of it as it was then.
const (
	heldImage = "held.raw"
	heldClone = "held as at one.raw"
)

// trashedDisk is what stores with a trash have in it.
const trashedDisk = "trashed.raw"

// guestDisk is what stores with disks over NBD have besides. A guest is connected to it, so to speak.
const guestDisk = "guest.raw"

// checkHeld rolls the image back, compares it with the clone where anything was ever written, and has it be again what it was.
func (u *play) checkHeld() {
	u.t.Helper()
	n := u.lab.Nodes[1]
	image := func(args ...string) {
		_, err := n.CLI(u.ctx, append([]string{"image"}, args...)...)
		u.must(err)
	}
	image("snapshot", "v", "now", heldImage)
	image("rollback", "v", "one", heldImage, "--yes")
	rolled, clone := n.File("v", heldImage, false), n.File("v", heldClone, false)
	defer rolled.Close()
	defer clone.Close()
	for _, off := range []int64{0, 5 << 20, 6 << 20, 64 << 20} {
		a, err := rolled.Read(u.ctx, 32<<10, off)
		u.must(err)
		b, err := clone.Read(u.ctx, 32<<10, off)
		u.must(err)
		if !bytes.Equal(a, b) {
			u.t.Errorf("at byte %d the image is not what it was at its snapshot", off)
		}
	}
	image("rollback", "v", "now", heldImage, "--yes")
	image("delete-snapshot", "v", "now", heldImage)
}

// record makes a store: with files of all kinds, some of them in the last checkpoint and some in the log alone, of agents that were killed.
func record(t *testing.T, name, binary string) {
	u := openStores(t, binary, name)
	l, ctx := u.lab, u.ctx
	u.must(l.Form(ctx))
	u.must(l.CreateVolume(ctx, "v"))
	_, err := l.Nodes[0].CLI(ctx, "volume", "allow", "v", "198.51.100.0/24", "--read-only")
	u.must(err)
	if strings.Contains(name, "-quota") {
		u.says(l.Nodes[0], 0, "", "volume", "set", "v", "--quota", "1G")
	}
	c, err := l.Nodes[1].DialNFS(ctx)
	u.must(err)
	defer c.Close()
	root, err := c.Mnt(ctx, "/v")
	u.must(err)
	rng := rand.New(rand.NewPCG(1, 2))
	file := func(dir []byte, name string, offsets ...uint64) []byte {
		fh, err := c.Create(ctx, dir, name, 0o640)
		u.must(err)
		for _, off := range offsets {
			data := make([]byte, 1+rng.IntN(20000))
			for i := range data {
				data[i] = "what the first release has stored\n"[(i+int(off))%34]
			}
			_, _, err := c.Write(ctx, fh, off, data, nfs3.FileSync)
			u.must(err)
		}
		return fh
	}
	images, err := c.MkDir(ctx, root, "images", 0o755)
	u.must(err)
	disk := file(images, "disk with holes.raw", 0, 64<<20, 5<<20)
	file(images, "umläut \xff\x01", 3)
	file(images, "empty")
	var res nfs3.LinkRes
	u.must(c.Call(ctx, nfs.NFSProcedureLink, &nfs3.LinkArgs{FH: disk, To: nfs3.NameArgs{FH: root, Name: "second name"}}, &res))
	var made nfs3.CreateRes
	u.must(c.Call(ctx, nfs.NFSProcedureSymlink, &nfs3.SymlinkArgs{FH: root, Name: "link", Target: "images/none"}, &made))
	for i := range 40 {
		file(root, fmt.Sprintf("small%02d", i), uint64(i))
	}
	snapshots := name != firstRelease
	image := func(args ...string) {
		_, err := l.Nodes[0].CLI(ctx, append([]string{"image"}, args...)...)
		u.must(err)
	}
	if snapshots {
		file(root, heldImage, 0, 5<<20, 64<<20)
		image("snapshot", "v", "one", heldImage)
		image("clone", "v", heldImage, heldClone)
		file(root, heldImage, 777, 6<<20)
	}
	disks := snapshots && name != "70aa917"
	guest := func(commands ...string) {
		at, err := l.Nodes[0].control.Disk(ctx, "v", guestDisk)
		u.must(err)
		args := []string{"-f", "raw"}
		for _, c := range commands {
			args = append(args, "-c", c)
		}
		out, err := exec.CommandContext(ctx, "qemu-io", append(args, diskURI(at))...).CombinedOutput()
		if err != nil {
			t.Fatalf("qemu-io: %v: %s", err, out)
		}
	}
	if disks {
		file(root, guestDisk, 1<<20)
		u.must(l.Nodes[0].Activate(ctx, "v", guestDisk))
		guest("write -P 7 0 1M", "discard 64k 128k")
	}
	if strings.Contains(name, "-incremental") { // a block map that is created in one record, and changed in the next
		file(root, "extents", 0, 1<<20, 1<<20+64<<10, 2<<20, 3<<20, 4<<20, 300<<20)
		time.Sleep(12 * time.Second)
		file(root, "extents", 2<<20+64<<10, 5<<20)
	}
	time.Sleep(20 * time.Second) // a checkpoint has all that
	u.must(c.Remove(ctx, root, "small07"))
	file(images, "disk with holes.raw", 4096, 10<<20)
	if snapshots {
		image("snapshot", "v", "two", heldImage)
		file(root, heldImage, 99, 64<<20+7)
	}
	if disks {
		guest("write -P 8 512k 64k", "discard 0 64k")
	}
	if strings.Contains(name, "-trash") { // the removal is in the log alone
		u.says(l.Nodes[0], 0, "", "protect", "v", "--keep", "daily=7")
		file(images, trashedDisk, 0, 1<<20)
		u.must(c.Remove(ctx, images, trashedDisk))
	}
	if strings.Contains(name, "-merge") { // a frozen top and its local merges are in the log alone
		var offsets []uint64
		for i := range uint64(600) {
			offsets = append(offsets, i%8<<20+i/8*13000)
		}
		file(root, "merged.raw", 0, 3<<20)
		image("snapshot", "v", "gone", "merged.raw")
		file(root, "merged.raw", offsets...)
		image("delete-snapshot", "v", "gone", "merged.raw")
		time.Sleep(7 * time.Second)
	}
	u.restore(l.Nodes[0], "restored.raw")
	file(root, "late", 0)
	u.allUpToDate()
	time.Sleep(2 * time.Second) // all know what is committed
	stopAll(ctx, l, syscall.SIGKILL)
	all := []string{}
	for _, n := range l.Servers() {
		all = append(all, inventory(ctx, t, binary, n))
	}
	if slices.ContainsFunc(all, func(s string) bool { return s != all[0] || !strings.Contains(s, "late") }) {
		t.Fatalf("the nodes' disks differ: %q", all)
	}
	u.pack(filepath.Join(stores, name+".tar.gz"))
	u.must(os.WriteFile(filepath.Join(stores, name+".txt"), []byte(all[0]), 0o644))
}

// pack stores the data directories of the stopped nodes in an archive.
func (u *play) pack(archive string) {
	args := []string{"--sparse", "--exclude=ballast", "--owner=0", "--group=0", "-czf", archive, "-C", u.lab.Dir}
	for _, n := range u.lab.Nodes {
		args = append(args, n.Name+"/data")
	}
	if out, err := exec.CommandContext(u.ctx, "tar", args...).CombinedOutput(); err != nil {
		u.t.Fatalf("pack: %v: %s", err, out)
	}
}
