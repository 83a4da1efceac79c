package wal

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"syscall"
	"testing"
	"testing/synctest"

	"trinas/replica/disk"
	"trinas/replica/internal/damagetest"
	"trinas/replica/internal/readback"
)

// readBackRig is a log with freed segments, segments in use and a spare. It runs in a synctest bubble.
type readBackRig struct {
	t      *testing.T
	mem    *disk.Mem
	l      *Log
	last   uint64
	copies map[uint32][]byte // the oldest copy of each segment that has frames
}

func newReadBackRig(t *testing.T) *readBackRig {
	r := &readBackRig{t: t, mem: disk.NewMem(1), copies: map[uint32][]byte{}}
	r.reopen()
	r.append(90)
	r.l.Group(1).Compact(50)
	r.append(3)
	return r
}

func (r *readBackRig) reopen() { r.l = open(r.t, r.mem.FS(), Options{SegmentBytes: small}) }

func (r *readBackRig) append(count int) {
	for range count {
		r.last++
		must(r.t, do(r.l, Append{Group: r.l.Group(1), Entries: entries(r.last, r.last, 1, 100)}))
		synctest.Wait()
		if tail := r.l.tail; r.copies[tail] == nil {
			r.copies[tail] = damagetest.Read(r.t, r.mem.FS(), segmentName(tail))
		}
	}
}

func (r *readBackRig) readBack() []DamagedSegment {
	found, err := r.l.ReadBack(r.t.Context(), readback.Unpaced)
	must(r.t, err)
	return found
}

// repair expects that exactly one segment is damaged, retires it, and proves the result by a crash.
func (r *readBackRig) repair(num uint32) {
	r.t.Helper()
	found := r.readBack()
	if len(found) != 1 || found[0].Path != r.mem.FS().Path(segmentName(num)) {
		r.t.Fatalf("found %+v, want segment %d", found, num)
	}
	for try, gone := 0, false; !gone; try++ {
		var compactTo map[uint64]uint64
		var err error
		if gone, compactTo, err = r.l.Retire(found[0]); err != nil || try == 5 {
			r.t.Fatalf("not retired after %d tries: %v", try, err)
		}
		for id, index := range compactTo {
			r.l.Group(id).Compact(index)
		}
		synctest.Wait()
	}
	if found := r.readBack(); len(found) != 0 {
		r.t.Fatalf("after the repair: %+v", found)
	}
	r.crashAndCompare()
	r.append(20)
	r.crashAndCompare()
}

func (r *readBackRig) crashAndCompare() {
	r.t.Helper()
	r.mem.Crash()
	_ = r.l.Close()
	r.reopen()
	g := r.l.Group(1)
	first, _ := g.FirstIndex()
	if got, err := g.Entries(first, r.last+1, math.MaxUint64); err != nil || first+uint64(len(got)) != r.last+1 {
		r.t.Fatalf("after a crash the log has %s, want up to %d: %v", bounds(g), r.last, err)
	}
}

// Goal: every kind of damage to a segment in any role is found, also after a clean restart, which
// does not read the frames. After its retirement the log survives a crash with all its entries.
func TestReadBack_Damage(t *testing.T) {
	for role, pick := range map[string]func(*Log) uint32{
		"freed":  func(l *Log) uint32 { return l.oldest - 1 },
		"sealed": func(l *Log) uint32 { return l.tail - 1 },
		"tail":   func(l *Log) uint32 { return l.tail },
		"spare":  func(l *Log) uint32 { return l.tail + 1 },
	} {
		for _, kind := range damagetest.Kinds() {
			if role == "spare" && (kind == damagetest.Flip || kind == damagetest.Zero || kind == damagetest.OlderInside) {
				continue // a spare's content does not matter
			}
			for _, restart := range []bool{false, true} {
				t.Run(fmt.Sprint(role, "/", kind, "/", restart), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						r := newReadBackRig(t)
						if restart {
							must(t, r.l.Close())
							r.reopen()
							synctest.Wait()
						}
						if found := r.readBack(); len(found) != 0 {
							t.Fatalf("without damage: %+v", found)
						}
						num := pick(r.l)
						if role == "spare" {
							r.copies[num] = bytes.Repeat([]byte{0}, small)
						}
						kind.Apply(t, r.mem.FS(), segmentName(num), r.copies[num])
						r.repair(num)
					})
				})
			}
		}
	}
}

// Goal: Open reads the unused space of the tail and the spares, so it must be readable.
func TestReadBack_UnreadableUnusedSpace(t *testing.T) {
	for ahead := range uint32(2) {
		synctest.Test(t, func(t *testing.T) {
			r := newReadBackRig(t)
			bad := r.l.segment(r.l.tail + ahead)
			r.mem.OnOp(func(op, name string, off, n int64) error {
				if op == "read" && off+n >= small && name == segmentName(bad.num) && !bad.leaving {
					return syscall.EIO
				}
				return nil
			})
			r.repair(bad.num)
		})
	}
}

// Goal: a segment that was removed long ago and is put back leaves a gap, and is removed again.
func TestReadBack_Stray(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newReadBackRig(t)
		r.append(40)
		must(t, disk.ReplaceFile(r.mem.FS(), segmentName(1), r.copies[1]))
		r.repair(1)
	})
}

// Goal: a freed segment that is lost is not recycled, even if nobody has read it back.
func TestLog_FreedSegmentLost(t *testing.T) {
	for _, kind := range []damagetest.Kind{damagetest.Remove, damagetest.Truncate, damagetest.OlderRename} {
		synctest.Test(t, func(t *testing.T) {
			r := newReadBackRig(t)
			num := r.l.segments[0].num
			kind.Apply(t, r.mem.FS(), segmentName(num), r.copies[num])
			r.append(60)
			r.crashAndCompare()
		})
	}
}

// Goal: appends, new segments and recycling during a read-back are not taken for damage.
func TestReadBack_BesideAppends(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newReadBackRig(t)
		for count := range 20 {
			found, err := r.l.ReadBack(t.Context(), func(context.Context, int) error {
				r.append(count)
				r.l.Group(1).Compact(r.last - 20)
				return nil
			})
			if err != nil || len(found) != 0 {
				t.Fatal(found, err)
			}
		}
	})
}
