package sim

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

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
