package wal

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"

	"trinas/replica/disk"

	"go.etcd.io/raft/v3/raftpb"
)

// crashedLog is a log of one segment as a crash leaves it. Group 1 has three entries, each in a frame
// of its own. The last frame has four blocks, ends with the group's state, and has an entry whose
// data covers one block with zeros. Group 2 has a vote.
type crashedLog struct {
	img        image
	name       string // of the segment
	before     []byte // the segment before the last frame was written
	middle     int    // offset of the frame with entry 2
	last, end  int    // of the last frame
	index, eof []byte // the files "index" and "end", which img lacks
}

func newCrashedLog(t *testing.T, lastState hardState) (c crashedLog) {
	synctest.Test(t, func(t *testing.T) {
		d := disk.NewMem(1).FS()
		l := open(t, d, Options{SegmentBytes: small})
		c.name = segmentName(1)
		must(t, do(l, Append{Group: l.Group(2), HardState: hardState{7, 3, 0}.proto(), Sync: true}))
		must(t, do(l, Append{Group: l.Group(1), Entries: entries(1, 1, 5, 100), HardState: hardState{5, 2, 0}.proto()}))
		c.middle = int(l.w.tail.end)
		must(t, do(l, Append{Group: l.Group(1), Entries: entries(2, 2, 5, 6000)}))
		c.before, c.last = save(t, d)[c.name], int(l.w.tail.end)
		data := slices.Concat(bytes.Repeat([]byte{1}, 7000), make([]byte, 5500), bytes.Repeat([]byte{1}, 100))
		must(t, do(l, Append{Group: l.Group(1), Entries: []*raftpb.Entry{entry(3, 5, data)}, HardState: lastState.proto()}))
		c.end = int(l.w.tail.end)
		l.RecordEnd()
		synctest.Wait()
		must(t, l.Close())
		c.img = save(t, d)
		c.index, c.eof = c.img[indexName], c.img[endName]
		delete(c.img, indexName)
		delete(c.img, endName)
	})
	return c
}

// block returns a block of the last frame.
func (c crashedLog) block(n int) []byte {
	return c.img[c.name][c.last+n*disk.BlockBytes:][:disk.BlockBytes]
}

// onMem returns a disk with the log, and with unreadable blocks at the given offsets of its segment.
func (c crashedLog) onMem(t *testing.T, unreadable ...int) *disk.Mem {
	m := disk.NewMem(1)
	for name, b := range c.img {
		must(t, disk.ReplaceFile(m.FS(), name, b))
	}
	for _, off := range unreadable {
		must(t, m.MakeUnreadable(c.name, int64(off)))
	}
	return m
}

// openReporting opens a log, and returns the tail that it reports as lost, or nil.
func openReporting(t *testing.T, d disk.FS) (l *Log, lost *LostTail) {
	t.Helper()
	l = open(t, d, Options{SegmentBytes: small, OnLostTail: func(tail LostTail) error { lost = &tail; return nil }})
	return l, lost
}

// Goal: Open reports each discarded frame that may have been acknowledged, with as much as is known
// about it, and no frame that is provably torn.
func TestOpen_LostTail(t *testing.T) {
	type verdict struct{ reported, unknown, durable, vote bool }
	var (
		none    = verdict{}
		exact   = verdict{reported: true}
		unknown = verdict{reported: true, unknown: true}
	)
	garbage := bytes.Repeat([]byte{9}, disk.BlockBytes)
	for _, tt := range []struct {
		name       string
		change     func(c crashedLog)
		unreadable []int // blocks of the last frame
		want       verdict
	}{
		{name: "torn before the first block", change: func(c crashedLog) { clear(c.block(0)) }, want: none},
		{name: "torn in a new segment", change: func(c crashedLog) { clear(c.block(1)) }, want: none},
		{name: "torn over an old header", change: func(c crashedLog) { copy(c.block(3), c.img[c.name][:24]) }, want: none},
		{name: "torn or damaged", change: func(c crashedLog) { copy(c.block(1), garbage) }, want: exact},
		{name: "damaged beside zeros", change: func(c crashedLog) { c.block(1)[5]++ }, want: exact},
		{name: "damaged zeros", change: func(c crashedLog) { c.block(2)[5]++ }, want: exact},
		{name: "damaged state", change: func(c crashedLog) { copy(c.block(3), garbage) }, want: verdict{reported: true, vote: true}},
		{name: "damaged table", change: func(c crashedLog) { c.block(0)[headerBytes]++ }, want: unknown},
		{name: "damaged magic", change: func(c crashedLog) { c.block(0)[0]++ }, want: unknown},
		{name: "damaged segment number", change: func(c crashedLog) { c.block(0)[24]++ }, want: unknown},
		{name: "damaged length", change: func(c crashedLog) { c.block(0)[43]++ }, want: unknown},
		{name: "unreadable data", unreadable: []int{1}, want: exact},
		{name: "unreadable header", unreadable: []int{0}, want: unknown},
		{name: "written by release 0.4.0, and torn", want: exact, change: func(c crashedLog) {
			clear(c.block(0)[zerosOffset:][:2])
			reseal(c.img[c.name][c.last:])
			clear(c.block(1))
		}},
		{name: "zeroed after it was durable", want: verdict{reported: true, durable: true}, change: func(c crashedLog) {
			clear(c.block(1))
			c.img[endName] = c.eof
		}},
		{name: "damaged after a clean shutdown", want: verdict{reported: true, durable: true}, change: func(c crashedLog) {
			c.block(1)[5]++
			c.img[indexName] = c.index
		}},
		{name: "older copy", want: verdict{reported: true, unknown: true, durable: true}, change: func(c crashedLog) {
			c.img[c.name], c.img[endName] = c.before, c.eof
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := newCrashedLog(t, hardState{5, 2, 2})
			if tt.change != nil {
				tt.change(c)
			}
			var offsets []int
			for _, n := range tt.unreadable {
				offsets = append(offsets, c.last+n*disk.BlockBytes)
			}
			m := c.onMem(t, offsets...)
			l, lost := openReporting(t, m.FS())
			var got verdict
			if lost != nil {
				got = verdict{true, lost.Unknown, lost.WasDurable, lost.Groups[1].Vote}
			}
			if got != tt.want || bounds(l.Group(1)) != "1-2" {
				t.Fatalf("got %+v and entries %s, want %+v and 1-2", got, bounds(l.Group(1)), tt.want)
			}
			switch {
			case lost == nil:
			case lost.Unknown:
				if len(lost.Groups) != 2 || lost.Groups[2].SavedVote != 3 {
					t.Errorf("an unknown loss concerns the groups %+v", lost.Groups)
				}
			default:
				if r := lost.Groups[1]; len(lost.Groups) != 1 || r.Term != 5 || r.Index != 3 || len(r.Data) != 1 || r.SavedVote != 2 {
					t.Errorf("%d groups, and entry %d of term %d with %d pieces of data", len(lost.Groups), r.Index, r.Term, len(r.Data))
				}
			}

			// The log continues, and the next start finds nothing.
			must(t, do(l, Append{Group: l.Group(1), Entries: entries(3, 3, 6, 9000)}))
			m.Crash()
			if l, lost = openReporting(t, m.FS()); lost != nil || bounds(l.Group(1)) != "1-3" {
				t.Errorf("the next start has entries %s, and reports %+v", bounds(l.Group(1)), lost)
			}
		})
	}
}

// Goal: a vote in a discarded frame is reported, although its own record is intact.
func TestOpen_LostTailWithVote(t *testing.T) {
	c := newCrashedLog(t, hardState{6, 1, 2})
	c.block(1)[5]++
	if _, lost := openReporting(t, c.onMem(t).FS()); lost == nil || !lost.Groups[1].Vote {
		t.Errorf("reported %+v", lost)
	}
}

// Goal: Open changes no file until the caller has recorded the loss.
func TestOpen_LostTailNotRecorded(t *testing.T) {
	c := newCrashedLog(t, hardState{5, 2, 2})
	c.img[c.name], c.img[endName] = c.before, c.eof
	d := c.onMem(t).FS()
	_, err := Open(d, Options{SegmentBytes: small, OnLostTail: func(LostTail) error { return syscall.ENOSPC }}, nil)
	want(t, err, syscall.ENOSPC)
	if !maps.EqualFunc(save(t, d), c.img, bytes.Equal) {
		t.Error("the files have changed")
	}
}

// Goal: an unreadable block in unused space, or an invalid file "end", loses no data.
func TestOpen_HarmlessDamage(t *testing.T) {
	c := newCrashedLog(t, hardState{5, 2, 2})
	c.img[endName] = c.eof
	c.img[endName][24]++
	m := c.onMem(t, c.end+disk.BlockBytes, small-1)
	must(t, m.MakeUnreadable(segmentName(2), 0))
	l, lost := openReporting(t, m.FS())
	if lost != nil || bounds(l.Group(1)) != "1-3" || !l.MetDamage() {
		t.Errorf("entries %s, and reported %+v", bounds(l.Group(1)), lost)
	}
}

// Goal: a disk on which every read fails is not mistaken for an empty log.
func TestOpen_AllUnreadable(t *testing.T) {
	m := newCrashedLog(t, hardState{5, 2, 2}).onMem(t)
	m.OnOp(func(op, _ string, _, _ int64) error {
		if op == "read" {
			return syscall.EIO
		}
		return nil
	})
	_, err := Open(m.FS(), Options{SegmentBytes: small, OnLostTail: func(LostTail) error { return nil }}, nil)
	want(t, err, syscall.EIO)
}

// Goal: damage to an entry in the middle of the newest segment affects only that entry.
func TestOpen_DamagedEntry(t *testing.T) {
	c := newCrashedLog(t, hardState{5, 2, 2})
	l, lost := openReporting(t, c.onMem(t, c.middle+disk.BlockBytes).FS())
	if lost != nil || bounds(l.Group(1)) != "1-3" || !l.MetDamage() {
		t.Fatalf("entries %s, and reported %+v", bounds(l.Group(1)), lost)
	}
	if _, err := l.Group(1).Entries(3, 4, 0); err != nil || l.MetDamage() {
		t.Error(err)
	}
	if _, err := l.Group(1).Entries(2, 3, 0); !errors.Is(err, syscall.EIO) || !l.MetDamage() {
		t.Errorf("the damaged entry reads with error %v", err)
	}
}
