package volume

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"testing"
	"time"

	"trinas/replica/disk"
	"trinas/replica/internal/readback"
	"trinas/replica/volume/internal/object"
)

// scanning is a volume with an image of three extents, the last one sparse, and a small file.
type scanning struct {
	*rig
	mem   *disk.Mem
	image Attr
}

func startScanning(t *testing.T) *scanning {
	s := &scanning{mem: disk.NewMem(1)}
	s.rig = newRig(t, s.mem.FS())
	s.v.MarkConsistent(0)
	s.image = s.must(in(rootDir, Create, "image"))
	s.must(on(s.image, Write).data(0, newData(0)))
	s.must(on(s.image, Write).data(ExtentBytes, newData(1)))
	s.must(on(s.image, Write).data(500*ExtentBytes+3*disk.BlockBytes, []byte("a part of a block")))
	s.must(on(s.must(in(rootDir, Create, "small")), Write).data(0, controlFile(t, 1)))
	s.checkpoint()
	return s
}

func (s *scanning) scanAll(pace readback.Pace) []ScanResult {
	s.t.Helper()
	var extents []ExtentAt
	for _, e := range s.v.PlanScan(ExtentAt{}, 100) {
		extents = append(extents, e.ExtentAt)
	}
	results, err := s.v.Scan(context.Background(), extents, time.Hour, pace)
	if err != nil || len(results) != 4 {
		s.t.Fatalf("%d results: %v", len(results), err)
	}
	return results
}

// expectKind scans all extents, and expects that they pass by the given kind of checksum.
func (s *scanning) expectKind(wantCRC bool) {
	s.t.Helper()
	for i, r := range s.scanAll(readback.Unpaced) {
		if r.Doubtful || r.Version == 0 || r.HasCRC != wantCRC {
			s.t.Errorf("extent %d: %+v, want HasCRC %t", i, r, wantCRC)
		}
	}
}

func (s *scanning) crash() {
	s.mem.Crash()
	s.mem.OnOp(nil)
	s.open(s.mem.FS(), Options{})
	s.v.MarkConsistent(0)
}

// Goal: a scan reads only allocated blocks, and doubts exactly the damaged extent.
func TestScan_Damage(t *testing.T) {
	for name, damage := range map[string]func(*testing.T, *scanning){
		"changed bytes": func(t *testing.T, s *scanning) { overwriteObject(t, s.mem, s.image.File, "rot") },
		"a bad sector":  func(t *testing.T, s *scanning) { must(t, s.mem.MakeUnreadable(object.Path(s.image.File), 0)) },
		"checksums that only memory has": func(t *testing.T, s *scanning) {
			file, err := s.mem.FS().Open(s.v.objects.SumsPath(s.image.File), disk.ReadWrite)
			must(t, err)
			_, err = file.WriteAt([]byte("rot"), 0)
			must(t, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, read := startScanning(t), 0
			s.scanAll(func(_ context.Context, n int) error { read += n; return nil })
			if read != 2*ExtentBytes+2*disk.BlockBytes {
				t.Errorf("it has read %d bytes", read)
			}
			damage(t, s)
			for i, r := range s.scanAll(readback.Unpaced) {
				if r.Doubtful != (i == 0) {
					t.Errorf("extent %d: %+v", i, r)
				}
			}
		})
	}
}

// Goal: a write during a scan neither waits for it, nor is taken for damage.
func TestScan_BesideWrites(t *testing.T) {
	s, reads := startScanning(t), 0
	results := s.scanAll(func(context.Context, int) error {
		if reads++; reads == 2 { // the first block has been read
			s.must(on(s.image, Write).data(0, bytes.Repeat([]byte{99}, disk.BlockBytes)))
		}
		return nil
	})
	if results[0].Doubtful || results[0].Version != 0 {
		t.Errorf("the extent that was written to: %+v", results[0])
	}
}

// Goal: checksums that are not in memory give no digest, and are loaded while writes continue.
func TestVerifySums_NotInMemory(t *testing.T) {
	s := startScanning(t)
	op := Op{Kind: VerifyRange, File: s.image.File}
	before := s.compared(op).Parts[0].Sum
	s.checkpoint()
	s.crash()
	write := func(block []byte) { s.must(on(s.image, Write).data(0, block[:disk.BlockBytes])) }
	write(newData(1))
	written := make(chan struct{})
	s.mem.OnOp(func(op, _ string, _, _ int64) error {
		if op == "read" || op == "readstored" {
			<-written
		}
		return nil
	})
	s.must(op)
	index := s.index
	write(newData(0))
	close(written)
	if d, err := s.v.Compared(t.Context(), index); err != nil || d.Parts[0].Sum != nil {
		t.Errorf("the first attempt: %+v, %v", d, err)
	}
	if after := s.compared(op).Parts[0].Sum; after == nil || !bytes.Equal(after, before) {
		t.Errorf("the second attempt: %x, want %x", after, before)
	}
}

// Goal: the checksums are converted in both directions, without a write of data. The checkpoint's format
// keeps older releases out for as long as any XXH3 may be stored. Method: a crash before each disk operation.
func TestChecksumKind_Crash(t *testing.T) {
	for crashAt, crashed := 1, true; crashed; crashAt++ {
		s, operations := startScanning(t), 0
		s.mem.OnOp(func(op, name string, _, _ int64) error {
			if op == "write" && name == object.Path(s.image.File) {
				t.Error("the data is written")
			}
			if op != "read" && op != "readstored" && op != "open" && op != "stat" {
				if operations++; operations == crashAt {
					s.mem.Crash()
				}
			}
			return nil
		})
		ctx := t.Context()
		err := errors.Join(s.v.EnableXXH3(ctx), s.v.convertAll(ctx, readback.Unpaced), s.v.checkpointSoon(ctx))
		if err == nil && operations < crashAt {
			s.expectKind(false)
		}
		err = errors.Join(err, s.v.DisableXXH3(ctx, readback.Unpaced))
		if crashed = operations >= crashAt; !crashed && (err != nil || s.v.ChecksumKind() != OnlyCRC) {
			t.Fatalf("without a crash, the kind is %d: %v", s.v.ChecksumKind(), err)
		}
		s.crash()
		if format, err := s.v.CheckpointFormat(); err != nil || (format > checkpointXXH3) != (s.v.ChecksumKind() == XXH3) {
			t.Fatalf("crash %d: format %d with kind %d: %v", crashAt, format, s.v.ChecksumKind(), err)
		}
		if s.v.ChecksumKind() == OnlyCRC {
			s.expectOnlyCRCs()
		}
		checkSums(t, s.v)
		s.scanAll(readback.Unpaced)
		s.expectKind(s.v.ChecksumKind() == OnlyCRC)
	}
}

// Goal: the conversion for a downgrade ends although new objects get data as fast as it reads, and it leaves no
// XXH3 in any of them. Method: each read is followed by a new file.
func TestChecksumKind_EndsBesideNewObjects(t *testing.T) {
	const files = 300 // more than one batch
	s, created := startScanning(t), 0
	create := func() {
		created++
		s.must(on(s.must(in(rootDir, Create, fmt.Sprint("f", created))), Write).data(0, controlFile(t, 1)))
	}
	must(t, s.v.EnableXXH3(t.Context()))
	for range files {
		create()
	}
	must(t, s.v.DisableXXH3(t.Context(), func(context.Context, int) error {
		if created > 5*files {
			return errors.New("the conversion keeps reading new files")
		}
		create()
		return nil
	}))
	if kind := s.v.ChecksumKind(); kind != OnlyCRC || created < 2*files {
		t.Errorf("the kind is %d, after %d files", kind, created)
	}
	s.expectOnlyCRCs()
}

// expectOnlyCRCs checks each block as release 0.5.0 does.
func (s *scanning) expectOnlyCRCs() {
	s.t.Helper()
	for _, at := range s.v.PlanScan(ExtentAt{}, math.MaxInt) {
		must(s.t, s.v.withExtent(at.ExtentAt, func(e *checkedExtent) error {
			for n := e.Bits.Seek(0, true); n < uint(len(e.Sums)); n = e.Bits.Seek(n+1, true) {
				if e.Sums[n] != object.CRCOf(object.BlockOf(e.data, n)) {
					s.t.Fatalf("block %d of %+v has no CRC", n, at)
				}
			}
			return nil
		}))
	}
}
