package volume

import (
	"bytes"
	"testing"

	"trinas/replica/disk"
)

func hole(a Attr, off, count uint64) Op {
	op := on(a, Deallocate)
	op.Offset, op.Count = off, uint32(count)
	return op
}

// TestDeallocate: a range reads as zeros and takes no space, nothing else changes, and only whole blocks of the file go.
func TestDeallocate(t *testing.T) {
	r := newRig(t, disk.NewMem(1).FS())
	f := r.must(in(rootDir, Create, "f"))
	const size = 3*ExtentBytes + 1000
	want := bytes.Repeat([]byte("trinas"), size/6+1)[:size]
	for off := 0; off < size; off += ExtentBytes {
		r.must(on(f, Write).data(uint64(off), want[off:min(size, off+ExtentBytes)]))
	}
	full := r.attr(f)
	for _, c := range []struct {
		off, count, freed uint64
		err               Errno
	}{
		{8192, 4096, 1, OK},
		{8192, 4096, 0, OK}, // it is one already
		{ExtentBytes - 4096, ExtentBytes + 8192, 258, OK},
		{3 * ExtentBytes, 1000, 1, OK}, // to the end of the file
		{0, 0, 0, OK},
		{512, 4096, 0, EINVAL},
		{0, 512, 0, EINVAL},
		{3 * ExtentBytes, 8192, 0, EINVAL},
		{1 << 40, 4096, 0, EINVAL},
		{0, MaxHoleBytes + 4096, 0, EINVAL},
	} {
		before := r.attr(f)
		if res := r.do(hole(f, c.off, c.count)); res.Err != c.err {
			t.Errorf("%d bytes at %d: errno %d, want %d", c.count, c.off, res.Err, c.err)
		}
		if c.err == OK {
			clear(want[c.off:min(size, c.off+c.count)])
		}
		after := r.attr(f)
		if freed := (before.UsedBytes - after.UsedBytes) / disk.BlockBytes; freed != c.freed || after.SizeBytes != size || (after.Mtime != before.Mtime) != (freed > 0) {
			t.Errorf("%d bytes at %d: %d blocks freed, want %d; size %d", c.count, c.off, freed, c.freed, after.SizeBytes)
		}
		for off := uint64(0); off < size; off += ExtentBytes {
			if got := r.ask(on(f, Read).read(off, ExtentBytes)); !bytes.Equal(got.Data, want[off:min(size, off+ExtentBytes)]) {
				t.Fatalf("%d bytes at %d: other bytes in the extent at %d", c.count, c.off, off)
			}
		}
	}
	if full.UsedBytes == r.attr(f).UsedBytes {
		t.Error("no room was given back")
	}
}

// TestReadMap: the map is the file's runs of data, however many there are, and continues where it broke off.
func TestReadMap(t *testing.T) {
	r := newRig(t, disk.NewMem(1).FS())
	f := r.must(in(rootDir, Create, "f"))
	const runs = maxMapRuns + 10
	for i := range uint64(runs) {
		r.must(on(f, Write).data(i*3*disk.BlockBytes+100, bytes.Repeat([]byte{1}, disk.BlockBytes)))
	}
	r.must(on(f, SetAttr).set(SetAttrs{Size: new(uint64(1 << 40))}))
	var got []Run
	asked := 0
	for at, all := uint64(0), false; !all; asked++ {
		op := on(f, ReadMap)
		op.Offset = at
		res := r.ask(op)
		part, err := DecodeMap(res.Data)
		if err != nil || res.Err != OK || len(part) == 0 {
			t.Fatalf("from %d on: %d runs, errno %d, %v", at, len(part), res.Err, err)
		}
		got = append(got, part...)
		at, all = part[len(part)-1].End, res.EOF
	}
	if len(got) != runs || asked != 2 {
		t.Fatalf("%d runs in %d answers", len(got), asked)
	}
	for i, run := range got {
		if from := uint64(i) * 3 * disk.BlockBytes; run != (Run{Offset: from, End: from + 2*disk.BlockBytes}) {
			t.Fatalf("run %d: %+v", i, run)
		}
	}
	if _, err := DecodeMap(make([]byte, 17)); err == nil {
		t.Error("a map that is cut short is taken")
	}
}
