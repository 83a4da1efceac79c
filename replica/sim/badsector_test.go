package sim

import (
	"bytes"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/internal/diskerrors"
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
	b.wait("the merge", func() bool { return b.status(1).Volumes[0].Merges == nil })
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

// Goal: whatever meets an unreadable sector, the block comes from another replica and is written again.
// The replica stays in service, and health counts the error.
func TestBadSector_Repaired(t *testing.T) {
	t.Parallel()
	for name, meet := range map[string]func(*badDisks) (node uint64){
		"a read": func(b *badDisks) uint64 {
			b.spoil(badAt, 1)
			b.expect(3)
			return 1
		},
		"a write of a part of the block": func(b *badDisks) uint64 {
			b.spoil(badAt, 2)
			b.write(badAt+512, []byte("part"))
			return 2
		},
		"a truncation within the block": func(b *badDisks) uint64 {
			b.spoil(badAt, 2)
			for _, size := range []uint64{badAt + 100, uint64(len(b.content))} {
				b.succeed(volume.Op{Kind: volume.SetAttr, File: b.f.File, Gen: b.f.Gen, Set: volume.SetAttrs{Size: &size}})
			}
			clear(b.content[badAt+100:])
			return 2
		},
		"a write into a lost record of ZFS": func(b *badDisks) uint64 {
			b.loseRecord(2, mib)
			b.write(badAt, pattern(9)[:blockBytes])
			return 2
		},
		"a read of a lost record of ZFS": func(b *badDisks) uint64 {
			b.loseRecord(1, mib)
			b.expect(1)
			return 1
		},
		"a verification": func(b *badDisks) uint64 {
			b.spoil(badAt, 3)
			if st := b.verify(1, b.vol, true); len(st.Findings) != 1 || st.Damaged() > 0 || st.Findings[0].What != string(volume.PartUnreadable) {
				b.t.Errorf("a verification finds %+v", st.Findings)
			}
			return 3
		},
		"a merge": func(b *badDisks) uint64 {
			b.snapshot("old")
			b.overwrite(1)
			b.snapshot("new")
			b.spoil(badAt, 2)
			b.deleteSnapshot("old")
			b.awaitMerge()
			return 2
		},
		"the source of a resync": func(b *badDisks) uint64 {
			for range 8 {
				b.overwrite(1)
			}
			b.spoil(badAt, 3) // node 1 hands over to it, because a new disk needs a new term
			b.replaceDisk()
			return 3
		},
		"a read of its checksum": func(b *badDisks) uint64 {
			b.Crash(1)
			_, sums := b.files(1)
			b.must(b.nodes[0].disk.MakeUnreadable(sums, 0))
			b.Start(1)
			b.awaitUpToDate(b.vol)
			b.Transfer(b.vol, 1)
			b.expect(1)
			return 1
		},
		"a write of its checksum": func(b *badDisks) uint64 {
			_, sums := b.files(2)
			b.must(b.nodes[1].disk.MakeUnreadable(sums, 0))
			b.write(badAt, pattern(9))
			return 2
		},
	} {
		t.Run(name, func(t *testing.T) {
			withBadDisks(t, 3, func(t *testing.T, b *badDisks) {
				node := meet(b)
				time.Sleep(5 * time.Second)
				b.mustBeCured(node)
				b.mustReport(1, replica.Warning, "disk-errors", b.Node(node).Name()+" has read errors: 1 unreadable sector")
				b.expectEverywhere()
			}, shortLog)
		})
	}
}

// Goal: a block that is bad on every replica fails alone. Its neighbours are read and repaired, health
// names it also after a power failure, a write of a part of it does not hide it, and a write of all of
// it cures it.
func TestBadBlock_CostsOneBlock(t *testing.T) {
	t.Parallel()
	for name, spoil := range map[string]func(b *badDisks, off int64, node uint64){
		"unreadable": func(b *badDisks, off int64, node uint64) { b.spoil(off, node) },
		"changed":    func(b *badDisks, off int64, node uint64) { b.damage(node, b.vol, b.f, off+9, "!") },
	} {
		t.Run(name, func(t *testing.T) {
			withBadDisks(t, 3, func(t *testing.T, b *badDisks) {
				for node := uint64(1); node <= 3; node++ {
					spoil(b, badAt, node)
				}
				spoil(b, badAt+blockBytes, 1)
				spoil(b, badAt+2*blockBytes, 1)
				b.write(badAt+2*blockBytes, []byte("only a vote repairs this block"))
				began := time.Now()
				if b.expect(2, badAt); time.Since(began) > time.Second {
					t.Errorf("the reads took %s", time.Since(began))
				}
				b.write(badAt+512, []byte("part"))
				for node := uint64(1); node <= 3; node++ {
					b.Crash(node)
				}
				for node := uint64(1); node <= 3; node++ {
					b.Start(node)
				}
				b.awaitUpToDate(b.vol)
				time.Sleep(5 * time.Second)
				b.mustReport(3, replica.Critical, "bad-blocks", badImage+" of guest 100 in volume v has bad blocks that no replica can supply: 4.0 KiB at byte 1069056 in the file")
				b.expectEverywhere(badAt)
				if st := b.verify(1, b.vol, true); len(st.Findings) != 1 || !st.Findings[0].BadBlocks {
					t.Errorf("a verification finds %+v", st.Findings)
				}
				b.awaitMargin(1)
				b.write(badAt, pattern(7)[:blockBytes])
				if h := b.status(1).Health; slices.ContainsFunc(h.Problems, func(p replica.Problem) bool { return p.Check != "disk-errors" }) {
					t.Errorf("after the overwrite, health is %+v", h)
				}
				b.expectEverywhere()
			})
		})
	}
}

// Goal: a bad block that two clones share is listed for both. Once both have overwritten it, nothing
// reports it, although their common layer still has it.
func TestBadBlock_SharedByClones(t *testing.T) {
	t.Parallel()
	withBadDisks(t, 3, func(t *testing.T, b *badDisks) {
		b.spoil(badAt, 1, 2, 3)
		b.must(b.Node(1).CloneImage(t.Context(), "v", badImage, "", "clone"))
		b.expect(1, badAt)
		if got := b.badRanges(); len(got) != 2 || got[0].Path != "clone" || got[1].Path != badImage {
			t.Errorf("the bad blocks are %+v", got)
		}
		time.Sleep(10 * time.Second) // garbage collection finds nothing to free yet
		clone := b.succeed(volume.Op{Kind: volume.Lookup, File: volume.RootID, Gen: 1, Name: "clone"}).Obj.After
		b.succeed(writeOp(clone, badAt, pattern(7)))
		b.write(badAt, pattern(7))
		if st := b.verify(1, b.vol, true); len(st.Findings) > 0 || b.badRanges() != nil {
			t.Errorf("a verification finds %+v, and the bad blocks are %+v", st.Findings, b.badRanges())
		}
	})
}

// Goal: a resync from the only copy goes past its bad blocks, which then fail on both replicas.
func TestBadBlock_Resync(t *testing.T) {
	t.Parallel()
	withBadDisks(t, 2, func(t *testing.T, b *badDisks) {
		for range 8 {
			b.overwrite(1)
		}
		b.spoil(badAt, 1)
		b.damage(1, b.vol, b.f, 2*mib+9, "!")
		b.replaceDisk()
		b.Transfer(b.vol, 2)
		time.Sleep(3 * time.Second)
		if got := b.badRanges(); len(got) != 2 || got[0].Offset != badAt || got[1].Offset != 2*mib {
			t.Errorf("before any read, the new replica lists %+v", got)
		}
		b.expectEverywhere(badAt, 2*mib)
	}, shortLog)
}

// Goal: a merge takes a bad block along, whatever its layer and the settings. The list names the
// snapshots that have the block, and one that has an earlier version.
func TestBadBlock_Merge(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		dataNodes   int
		top, logAll bool
	}{
		"between snapshots": {dataNodes: 3}, "in the top layer": {dataNodes: 2, top: true},
		"without local merges": {dataNodes: 3, top: true, logAll: true}, "on the only replica": {dataNodes: 1},
	} {
		t.Run(name, func(t *testing.T) {
			withBadDisks(t, tt.dataNodes, func(t *testing.T, b *badDisks) {
				b.snapshot("first")
				b.write(0, pattern(5))
				b.snapshot("deleted")
				b.overwrite(1)
				b.spoil(badAt, []uint64{1, 2, 3}[:tt.dataNodes]...)
				want := replica.BadRange{Guest: "100", Path: badImage, Offset: badAt, Bytes: blockBytes, Live: true, IntactIn: "first"}
				if !tt.top {
					b.snapshot("kept")
					want.Snapshots = []string{"kept"}
				}
				b.deleteSnapshot("deleted")
				b.awaitMerge()
				time.Sleep(3 * time.Second)
				if got := b.badRanges(); !reflect.DeepEqual(got, []replica.BadRange{want}) {
					t.Errorf("the bad blocks are %+v, want %+v", got, want)
				}
				b.expectEverywhere(badAt)
				b.write(badAt, pattern(7)[:blockBytes])
				if b.expectEverywhere(); !tt.top {
					b.mustReport(1, replica.Warning, "bad-blocks", "at byte 1069056 in snapshot kept")
				} else if got := b.badRanges(); got != nil {
					t.Errorf("after the overwrite, the bad blocks are %+v", got)
				}
			}, func(o *replica.Options) { o.LogAll = tt.logAll })
		})
	}
}

// Goal: a block whose only good copy is on a node that is down is not given up. A merge moves everything
// else, and the block is repaired when the node returns, although nobody reads it.
func TestBadBlock_GoodCopyReturns(t *testing.T) {
	t.Parallel()
	withBadDisks(t, 3, func(t *testing.T, b *badDisks) {
		b.snapshot("deleted")
		b.overwrite(1)
		b.Crash(3)
		b.spoil(badAt, 1, 2)
		b.deleteSnapshot("deleted")
		time.Sleep(10 * time.Minute)
		st := b.status(1)
		if m := st.Volumes[0].Merges; m == nil || m.Bytes != mib || !strings.Contains(m.Waiting, "another one may have it") {
			t.Errorf("the merge is %+v", m)
		}
		if p := st.Health.Problems[0]; p.Check != "bad-blocks" || !strings.Contains(p.Next, "bring back the replica on node3") {
			t.Errorf("the first problem is %+v", p)
		}
		b.Start(3)
		time.Sleep(15 * time.Second)
		b.awaitMerge()
		b.mustBeCured(1)
		b.mustBeCured(2)
		b.expectEverywhere()
	})
}

// Goal: a disk with many errors is given up, unless the volume needs it. It is taken back as soon as the
// volume does.
func TestBadSector_ManyErrors(t *testing.T) {
	t.Parallel()
	for name, dataNodes := range map[string]int{"beside other copies": 3, "the last current copy": 2} {
		t.Run(name, func(t *testing.T) {
			withBadDisks(t, dataNodes, func(t *testing.T, b *badDisks) {
				var bad []int
				for i := range diskerrors.Many {
					b.spoil(int64(2*i*blockBytes), 1)
					bad = append(bad, 2*i*blockBytes)
				}
				if dataNodes == 2 {
					b.Crash(2)
					b.write(2*mib, pattern(3))
					b.expect(1, bad...)
					time.Sleep(2 * time.Second)
					if slices.ContainsFunc(b.status(1).Health.Problems, func(p replica.Problem) bool { return p.Check == "replica-failed" }) {
						t.Error("the last current copy was given up")
					}
					return
				}
				b.expect(1)
				time.Sleep(5 * time.Second)
				b.mustReport(2, replica.Warning, "replica-failed", "many unreadable sectors")
				b.expect(1)
				b.Crash(2)
				b.expect(1) // within 10 s, and not after the usual minute
			})
		})
	}
}

// Goal: a disk that reads nothing at all for a moment has no bad blocks. Its guests wait, and get no error.
func TestBadSector_WholeDiskFails(t *testing.T) {
	t.Parallel()
	withBadDisks(t, 1, func(t *testing.T, b *badDisks) {
		m := b.nodes[0]
		m.disk.OnOp(func(op, _ string, _, _ int64) error {
			if op == "read" {
				return syscall.EIO
			}
			return nil
		})
		time.AfterFunc(2*time.Second, func() { m.disk.OnOp(m.trouble.hook) })
		b.expect(1)
		if st := b.status(1); st.Node.ReadErrors > 0 {
			t.Errorf("%d sectors count as unreadable", st.Node.ReadErrors)
		}
	})
}

// Goal: blocks that were served without a checksum and without a comparison are compared as soon as
// another replica is back, in an idle volume.
func TestUnverified_ComparedOnReturn(t *testing.T) {
	t.Parallel()
	withBadDisks(t, 2, func(t *testing.T, b *badDisks) {
		b.Crash(2)
		b.write(0, pattern(3))
		time.Sleep(3 * time.Second)
		b.Crash(1)
		b.damage(1, b.vol, b.f, badAt, "!")
		b.must(b.nodes[0].disk.FS().Sub(replica.VolumeDir(b.vol)).RemoveAll("sums"))
		b.Start(1)
		time.Sleep(10 * time.Second)
		if res := b.succeed(readOp(b.f, badAt, 1)); string(res.Data) != "!" {
			t.Fatal("the block was not served unchecked")
		}
		b.Start(2)
		b.awaitUpToDate(b.vol)
		if !bytes.Equal(b.stored(1, b.vol, b.f, badAt, blockBytes), b.content[badAt:][:blockBytes]) {
			t.Error("the block was not repaired without a read")
		}
		b.expect(1)
	})
}
