package sim

import (
	"bytes"
	"slices"
	"syscall"
	"testing"
	"time"

	"trinas/replica"
	"trinas/replica/internal/diskerrors"
	"trinas/replica/volume"
)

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
			// A new disk needs a new term, so node 1 hands over to node 3. Either may then be the source.
			b.spoil(badAt, 3)
			b.spoil(badAt+65536, 1)
			b.replaceDisk()
			if time.Sleep(5 * time.Second); len(b.nodes[2].disk.Unreadable()) > 0 {
				return 1
			}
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
