package lab

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"trinas/agent/control"
	"trinas/test/need"
)

const usedImage = "images/100/vm-100-disk-0.raw"

// usePlay has a volume with an image of that size, which is active on the first node.
func usePlay(t *testing.T, size int64) (*play, control.Disk) {
	t.Helper()
	if err := Need("qemu-io"); err != nil {
		need.Missing(t, err)
	}
	u := newPlay(t, 5*time.Minute, Options{})
	n := u.lab.Nodes[0]
	u.must(u.lab.Form(u.ctx))
	u.must(u.lab.CreateVolume(u.ctx, "v"))
	u.must(n.MakeDirs(u.ctx, "/v", "images", "100"))
	f := n.File("v", "seed", true)
	defer f.Close()
	u.must(f.Write(u.ctx, []byte{0}, size-1))
	u.must(n.control.CloneImage(u.ctx, "v", "seed", "", usedImage))
	u.must(n.Activate(u.ctx, "v", usedImage))
	disk, err := n.control.Disk(u.ctx, "v", usedImage)
	u.must(err)
	return u, disk
}

// entries is how long the volume's log is, by its primary.
func (u *play) entries() (applied uint64) {
	for _, n := range u.lab.Nodes {
		v, err := n.Volume(u.ctx, "v")
		u.must(err)
		for _, r := range v.Replicas {
			applied = max(applied, r.Applied)
		}
	}
	return applied
}

func (u *play) qemuIO(at control.Disk, flags string, commands ...string) {
	u.t.Helper()
	args := []string{flags, "raw", diskURI(at)}
	for _, c := range commands {
		args = append(args, "-c", c)
	}
	if out, err := exec.CommandContext(u.ctx, "qemu-io", args...).CombinedOutput(); err != nil || bytes.Contains(out, []byte("failed")) {
		u.t.Errorf("qemu-io %.200s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

// Goal: an image that QEMU has open is not deactivated, rolled back or deleted under it, from any node, also after a restart of
// the agent that QEMU has not noticed yet. A deactivation happens when QEMU has closed it.
func TestImageInUse(t *testing.T) {
	t.Parallel()
	u, disk := usePlay(t, diskBytes)
	n1, n2 := u.lab.Nodes[0], u.lab.Nodes[1]
	u.says(n2, 0, "Snapshot s is created", "image", "snapshot", "v", "s", usedImage)
	q := openDisk(u.ctx, t, disk)
	const user = "(qemu-io) on node n1"
	for _, signal := range []syscall.Signal{0, syscall.SIGTERM, syscall.SIGKILL} {
		if signal != 0 {
			n1.Kill(signal)
			_ = n1.Wait(u.ctx) // killed: an error
			u.must(n1.Start(u.ctx))
			u.allUpToDate()
		}
		u.says(n1, 0, user, "image", "deactivate", "v", usedImage)
		for _, n := range []*Node{n1, n2} {
			u.says(n, 1, user, "image", "rollback", "v", "s", usedImage, "--yes")
			u.says(n, 1, usedImage+" on n1", "volume", "delete", "v", "--yes")
		}
		q.say("write -q -P 7 0 4k")
		q.sync()
	}
	q.end()
	u.must(n1.Await(u.ctx, "the deferred deactivation", func(ctx context.Context) (bool, error) {
		images, err := n1.control.Images(ctx, "v", "")
		return err == nil && !slices.Contains(images[0].Writers, n1.Name), err
	}))

	// Readers of an inactive image leave no trace, nor does a rollback that is refused.
	before := u.entries()
	for range 10 {
		u.qemuIO(disk, "-rf", "read -q -P 7 0 4k")
	}
	if grown := u.entries() - before; grown >= 10 {
		t.Errorf("10 connections have added %d entries to the log", grown)
	}
	u.must(n1.Activate(u.ctx, "v", usedImage))
	u.says(n2, 1, "trinas image deactivate", "image", "rollback", "v", "s", usedImage, "--yes")
	for _, n := range u.lab.Nodes {
		if log, err := os.ReadFile(n.LogFile()); err != nil || bytes.Contains(log, []byte("image-fenced")) {
			t.Errorf("%s has logged image-fenced, %v", n.Name, err)
		}
	}
	u.says(n2, 0, "is deleted", "volume", "delete", "v", "--yes", "--force")
}

// Goal: QEMU can write the last sector of an image that ends within it, gets no fast zeros where they are written, and discards
// an empty disk of 8 TiB without log entries. The time is only logged.
func TestDisk_Edges(t *testing.T) {
	t.Parallel()
	const tib = 1 << 40
	u, disk := usePlay(t, 8*tib-100)
	u.qemuIO(disk, "-f", fmt.Sprintf("write -q -P 9 %d 512", 8*tib-512), fmt.Sprintf("read -q -P 9 %d 512", 8*tib-512))
	if out, _ := exec.CommandContext(u.ctx, "qemu-io", "-f", "raw", "-c", "write -z -n 0 512", diskURI(disk)).CombinedOutput(); !bytes.Contains(out, []byte("not supported")) {
		t.Errorf("fast zeros in a part of a block: %s", out)
	}
	const step = 1<<31 - 1<<20 // QEMU sends less than 2 GiB at once
	var discards []string
	for at := 0; at < 8*tib; at += step {
		discards = append(discards, fmt.Sprintf("discard -q %d %d", at, min(step, 8*tib-at)))
	}
	for _, primary := range u.lab.Nodes[:2] {
		u.must(u.lab.SetPrimary(u.ctx, "v", primary))
		before, began := u.entries(), time.Now()
		u.qemuIO(disk, "-f", append(discards, fmt.Sprintf("read -q -P 0 %d 512", 8*tib-512))...)
		took, grown := time.Since(began), u.entries()-before
		t.Logf("primary %s: 8 TiB are discarded in %v, with %d entries", primary.Name, took, grown)
		if grown > 100 {
			t.Errorf("the discard of an empty disk has added %d entries to the log", grown)
		}
	}
}
