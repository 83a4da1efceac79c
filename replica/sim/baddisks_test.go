package sim

import (
	"bytes"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

// badDisks is a cluster with a guest's image of three extents, which is older than the checkpoints.
// Node 1 is the primary.
type badDisks struct {
	*Cluster
	vol     volume.ID
	f       volume.Attr
	content []byte // what the image must hold
}

const (
	badImage = "images/100/vm-100-disk-0.raw"
	badSlots = 48
	badAt    = mib + 5*blockBytes
)

// withBadDisks runs play on so many data nodes. Two get a witness.
func withBadDisks(t *testing.T, dataNodes int, play func(t *testing.T, b *badDisks), adjust ...func(*replica.Options)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		b := &badDisks{Cluster: New(t, 98, dataNodes, append(adjust, summed)...)}
		if dataNodes == 2 {
			b.addWitness(time.Millisecond)
		}
		b.vol, b.f = b.Volume("v"), volume.Attr{File: volume.RootID, Gen: 1}
		names := strings.Split(badImage, "/")
		for i, kind := range []volume.Kind{volume.MkDir, volume.MkDir, volume.Create} {
			b.f = b.succeed(volume.Op{Kind: kind, File: b.f.File, Gen: b.f.Gen, Name: names[i]}).Obj.After
		}
		b.content = make([]byte, badSlots*65536)
		b.overwrite(0)
		b.Transfer(b.vol, 1)
		play(t, b)
	})
}

func (b *badDisks) succeed(op volume.Op) volume.Result {
	b.t.Helper()
	res, err := b.Do(1, b.vol, op, 20*time.Second)
	if err != nil || res.Err != volume.OK {
		b.t.Fatalf("operation %d at byte %d: %v, errno %d", op.Kind, op.Offset, err, res.Err)
	}
	return res
}

func (b *badDisks) write(off int, data []byte) {
	b.t.Helper()
	b.succeed(writeOp(b.f, uint64(off), data))
	copy(b.content[off:], data)
}

// overwrite writes the whole image, and waits for the checkpoints.
func (b *badDisks) overwrite(seed int) {
	b.t.Helper()
	for slot := range badSlots {
		b.write(slot*65536, pattern(seed+slot))
	}
	time.Sleep(3 * time.Second)
}

// files returns the newest object on a node, and its checksum file.
func (b *badDisks) files(node uint64) (object, sums string) {
	dir := replica.VolumeDir(b.vol) + "/"
	fsys, _, sums := b.objectPaths(node, b.vol, b.f)
	subdirs, err := fsys.List("objects")
	b.must(err)
	newest := ""
	for _, sub := range subdirs {
		names, err := fsys.List("objects/" + sub)
		b.must(err)
		for _, name := range names {
			if name > newest {
				newest, object = name, "objects/"+sub+"/"+name
			}
		}
	}
	return dir + object, dir + sums[:len(sums)-len(newest)] + newest
}

// spoil makes a sector of the newest object unreadable on some nodes.
func (b *badDisks) spoil(off int64, nodes ...uint64) {
	b.t.Helper()
	for _, node := range nodes {
		object, _ := b.files(node)
		b.must(b.nodes[node-1].disk.MakeUnreadable(object, off))
	}
}

// loseRecord makes 128 KiB unreadable. As in ZFS, a write of only a part of them fails.
func (b *badDisks) loseRecord(node uint64, start int64) {
	const recordBytes = 128 << 10
	for off := start; off < start+recordBytes; off += blockBytes {
		b.spoil(off, node)
	}
	object, _ := b.files(node)
	m, lost := b.nodes[node-1], true
	m.disk.OnOp(func(op, name string, off, n int64) error {
		if lost && op == "write" && name == object && off < start+recordBytes && start < off+n {
			if lost = off > start || off+n < start+recordBytes; lost {
				return syscall.EIO
			}
		}
		return m.trouble.hook(op, name, off, n)
	})
}

// expect reads the image through a node. Exactly the blocks at the given offsets must fail.
func (b *badDisks) expect(node uint64, bad ...int) {
	b.t.Helper()
	for off := 0; off < len(b.content); {
		n, want := 65536-off%65536, volume.OK
		if slices.ContainsFunc(bad, func(at int) bool { return at/65536 == off/65536 }) {
			n = blockBytes
		}
		if slices.Contains(bad, off) {
			want = volume.EIO
		}
		res, err := b.Do(node, b.vol, readOp(b.f, uint64(off), uint32(n)), 10*time.Second)
		if err != nil || res.Err != want || want == volume.OK && !bytes.Equal(res.Data, b.content[off:][:n]) {
			b.t.Fatalf("byte %d through node %d: %v, errno %d, want errno %d or else the written bytes", off, node, err, res.Err, want)
		}
		off += n
	}
}

// expectEverywhere has each data node serve the image as its primary.
func (b *badDisks) expectEverywhere(bad ...int) {
	b.t.Helper()
	for i := range b.nodes {
		if node := uint64(i + 1); !b.Node(node).IsWitness() {
			b.Transfer(b.vol, node)
			b.expect(node, bad...)
		}
	}
	b.Transfer(b.vol, 1)
}

func (b *badDisks) mustBeCured(node uint64) {
	b.t.Helper()
	if left := b.nodes[node-1].disk.Unreadable(); len(left) > 0 {
		b.t.Errorf("node %d still has unreadable sectors: %v", node, left)
	}
	if replicas := b.replicas(b.vol); strings.Count(replicas, "UpToDate") != len(b.nodes) {
		b.t.Errorf("the replicas are %s", replicas)
	}
}

func (b *badDisks) badRanges() []replica.BadRange {
	if bad := b.status(1).Volumes[0].BadBlocks; bad != nil {
		return bad.Ranges
	}
	return nil
}

func (b *badDisks) snapshot(name string) {
	b.must(b.Node(1).TakeSnapshot(b.t.Context(), "v", name, []string{badImage}))
}

func (b *badDisks) deleteSnapshot(name string) {
	b.must(b.Node(1).DeleteSnapshot(b.t.Context(), "v", name, []string{badImage}))
}

func (b *badDisks) awaitMerge() {
	b.t.Helper()
	b.wait("the merge", func() bool { return mergesAreDone(b.status(1).Volumes[0]) })
}

// replaceDisk gives node 2 an empty disk, and waits for its resync.
func (b *badDisks) replaceDisk() {
	b.t.Helper()
	b.FailDisk(2, false)
	time.Sleep(5 * time.Second)
	_, err := b.ReplaceDisk(2)
	b.must(err)
	b.awaitUpToDate(b.vol)
}
