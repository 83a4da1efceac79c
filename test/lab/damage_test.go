package lab

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"trinas/replica"
)

const (
	damagedImageMiB  = 3
	quickCheckpoints = "[checkpoint]\ninterval = \"2s\"\n"
)

// writeImage writes the first MiB of a file in volume v, each with the same content.
func (u *play) writeImage(n *Node, name string, mebibytes int) {
	u.t.Helper()
	f := n.File("v", name, true)
	defer f.Close()
	for at := range int64(mebibytes) {
		u.must(f.Write(u.ctx, bytes.Repeat(u.content(7), 16), at<<20))
	}
}

// imageOn reads the start of the file "image" with a node as the primary.
func (u *play) imageOn(n *Node) []byte {
	u.t.Helper()
	u.must(u.lab.SetPrimary(u.ctx, "v", n))
	f := n.File("v", "image", false)
	defer f.Close()
	got, err := f.Read(u.ctx, len(u.content(7)), 0)
	u.must(err)
	return got
}

// volumeFiles returns the paths below a node's only volume that match a pattern.
func (u *play) volumeFiles(n *Node, pattern string) []string {
	paths, err := filepath.Glob(filepath.Join(n.DataDir(), "volumes", "*", pattern))
	u.must(err)
	return paths
}

// awaitCheckpoint waits until a node's checkpoint covers all that it has applied so far.
func (u *play) awaitCheckpoint(n *Node) {
	u.t.Helper()
	written := time.Now()
	u.must(n.Await(u.ctx, "a checkpoint", func(context.Context) (bool, error) {
		u.writeImage(n, "other", 1) // an idle volume takes none
		info, err := os.Stat(u.volumeFiles(n, "checkpoint")[0])
		return err == nil && info.ModTime().Sub(written) > 2*time.Second, err
	}))
}

// loseImage removes the object of the file "image" and its checksums, while the node is stopped. It first waits for a
// checkpoint, so that no replay writes them again.
func (u *play) loseImage(n *Node) {
	u.t.Helper()
	u.awaitCheckpoint(n)
	u.must(n.Shutdown(u.ctx))
	objects := slices.DeleteFunc(u.volumeFiles(n, "objects/*/*"), func(path string) bool {
		info, err := os.Stat(path)
		return err != nil || info.Size() != damagedImageMiB<<20
	})
	if len(objects) != 1 {
		u.t.Fatalf("the image is in %v", objects)
	}
	for _, path := range append(objects, u.volumeFiles(n, "sums/*/"+filepath.Base(objects[0]))...) {
		u.must(os.Remove(path))
	}
	u.must(n.Start(u.ctx))
}

// Goal: zeros that release 0.3.0 has spread from a lost object are repaired by the first verification of an upgraded primary,
// although only one copy is left and the other nodes are not upgraded yet. Resyncs and verifications work between the versions.
// Method: real agents.
func TestDamage_UnderOlderRelease(t *testing.T) {
	t.Parallel()
	old, now := programAt(t, release030), currentProgram(t)
	u := newPlay(t, 6*time.Minute, Options{Binary: old, Config: SmallLogConfig + quickCheckpoints})
	ctx, l := u.ctx, u.lab
	u.must(l.Form(ctx))
	u.must(l.CreateVolume(ctx, "v"))
	n1, n2, n3 := l.Nodes[0], l.Nodes[1], l.Nodes[2]
	u.must(n3.Shutdown(ctx))
	u.writeImage(n1, "image", damagedImageMiB)
	for range SmallLogOverflowBytes >> 20 / 8 {
		u.writeImage(n1, "other", 8)
	}
	u.loseImage(n1)
	u.must(n2.AwaitUpToDate(ctx, "v", n1.Name))
	u.must(n1.Await(ctx, "its turn as the primary", func(ctx context.Context) (bool, error) { // SetPrimary would ask n3
		_, err := n1.CLI(ctx, "volume", "primary", "v", n1.Name)
		return err == nil, err
	}))
	u.must(n3.Start(ctx))
	u.allUpToDate()
	if got := u.imageOn(n3); len(bytes.Trim(got, "\x00")) > 0 {
		t.Fatal("the older release has not copied zeros")
	}

	u.must(n3.Shutdown(ctx))
	n3.binary = now
	u.must(n3.Start(ctx))
	u.allUpToDate()
	u.must(l.SetPrimary(ctx, "v", n3))
	u.says(n3, 0, "on n1, n3, repaired", "verify", "v", "--repair")

	u.must(l.SetPrimary(ctx, "v", n1))
	u.must(n3.Shutdown(ctx))
	u.must(os.Truncate(u.volumeFiles(n3, "checkpoint")[0], 10))
	u.must(n3.Start(ctx))
	u.must(n3.Await(ctx, "its replica to fail", func(ctx context.Context) (bool, error) {
		state, err := n3.ReplicaState(ctx, "v", n3.Name)
		return state == replica.Failed, err
	}))
	u.must(n3.AwaitUpToDate(ctx, "v", n1.Name))
	u.says(n3, 0, "", "volume", "rebuild", "v")
	u.allUpToDate()
	u.says(n1, 0, "All replicas are the same", "verify", "v")
	for _, n := range l.Nodes {
		if !bytes.Equal(u.imageOn(n), u.content(7)) {
			t.Errorf("%s has other bytes", n.Name)
		}
	}
}

// Goal: a guest reads its data from a primary that has lost the image's files, also after a write has created them again. A
// damaged identity keeps its node from stopping until trinas verify has rewritten it. Method: real agents.
func TestDamage_FoundAndRepaired(t *testing.T) {
	t.Parallel()
	u := newPlay(t, 4*time.Minute, Options{Config: quickCheckpoints})
	ctx, l := u.ctx, u.lab
	u.must(l.Form(ctx))
	u.must(l.CreateVolume(ctx, "v"))
	n1, n2 := l.Nodes[0], l.Nodes[1]
	u.writeImage(n1, "image", damagedImageMiB)
	u.loseImage(n1)
	f := n1.File("v", "image", false)
	defer f.Close()
	u.must(f.Write(ctx, u.content(7), damagedImageMiB<<20-65536))
	u.allUpToDate()
	if !bytes.Equal(u.imageOn(n1), u.content(7)) {
		t.Error("n1 serves other bytes")
	}
	u.says(n2, 0, "can stop", "node", "ok-to-stop", "--wait")
	u.says(n1, 0, "All replicas are the same", "verify", "v")

	u.must(os.Truncate(filepath.Join(n2.DataDir(), "node.json"), 10))
	u.says(n1, 2, "node.json: damaged file on n2, not repaired", "verify", "v")
	u.says(n2, 2, "n2 may not start again", "node", "ok-to-stop")
	u.says(n1, 0, "node.json: damaged file on n2, repaired", "verify", "v", "--repair")
	u.must(n2.Crash(ctx))
	u.must(n2.Start(ctx))
	u.allUpToDate()
}
