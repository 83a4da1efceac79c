package mirror

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/store"
	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/volume"
)

const block = disk.BlockBytes

// corrupt flips a byte of the stored block that begins like content, on every node of the site. undo
// flips it back.
func (s *site) corrupt(content []byte) (undo func()) {
	s.t.Helper()
	time.Sleep(time.Second) // until every replica has applied the block's write
	var flips []func()
	for _, opt := range s.options {
		fsys, objects := opt.Disk, path.Join(replica.VolumeDir(s.vol), "objects")
		dirs, _ := fsys.List(objects)
		for _, dir := range dirs {
			names, _ := fsys.List(path.Join(objects, dir))
			for _, name := range names {
				object := path.Join(objects, dir, name)
				stored, _ := disk.ReadFile(fsys, object)
				if at := bytes.Index(stored, content[:32]); at >= 0 {
					flips = append(flips, func() {
						stored[at] ^= 1
						file, err := fsys.Open(object, disk.ReadWrite)
						s.must(err)
						_, err = file.WriteAt(stored[at:at+1], int64(at))
						s.must(errors.Join(err, file.Close()))
					})
				}
			}
		}
	}
	if len(flips) < len(s.options) {
		s.t.Fatalf("%s: %d objects have the block, on %d nodes", s.name, len(flips), len(s.options))
	}
	flipAll := func() {
		for _, flip := range flips {
			flip()
		}
	}
	flipAll()
	return flipAll
}

// expectBlocks reads a file or a snapshot block by block. Exactly the blocks at the offsets bad must fail.
func (s *site) expectBlocks(op volume.Op, want []byte, bad ...int) {
	s.t.Helper()
	for offset := 0; offset < len(want); offset += block {
		op.Offset, op.Count = uint64(offset), block
		res := s.do(op)
		if isBad := slices.Contains(bad, offset); isBad != (res.Err == volume.EIO) || !isBad && !bytes.Equal(res.Data, want[offset:min(len(want), offset+block)]) {
			s.t.Errorf("%s: the block at %d gives errno %d and %d bytes; the bad ones are %v", s.name, offset, res.Err, len(res.Data), bad)
		}
	}
}

// expectCopyBlocks is expectBlocks for the first disk of guest 100's newest copy.
func (s *site) expectCopyBlocks(want []byte, bad ...int) {
	s.t.Helper()
	d := newest(s.points(volume.CopyPrefix, "100")).disks[0]
	s.expectBlocks(volume.Op{Kind: volume.ReadSnapshot, File: d.File, Gen: d.Gen, Name: d.Name}, want, bad...)
}

func (s *site) expectFileBlocks(file string, want []byte, bad ...int) {
	s.t.Helper()
	f := s.find(file)
	s.expectBlocks(volume.Op{Kind: volume.Read, File: f.File, Gen: f.Gen}, want, bad...)
}

// expectListed compares the bad ranges in the status of guest 100, given as "OFFSET+LENGTH ...".
func (s *site) expectListed(want string) {
	s.t.Helper()
	var got []string
	if bad := s.guest("100").BadBlocks; bad != nil {
		for _, r := range bad.Ranges {
			got = append(got, fmt.Sprintf("%d+%d", r.Offset, r.Length))
		}
	}
	if strings.Join(got, " ") != want {
		s.t.Errorf("%s lists the bad blocks %q, want %q", s.name, got, want)
	}
}

// verifyCopy reports whether a verification finds the copy of guest 100 to differ.
func (s *site) verifyCopy(mirror string) (differs bool) {
	s.t.Helper()
	result := s.job(s.service().VerifyMirror, mirror, "100").Guests[0]
	if result.Error != "" {
		s.t.Fatalf("%s: the verification fails: %s", s.name, result.Error)
	}
	return result.DifferingBytes > 0
}

// Goal: a copy completes despite blocks that are bad at the source. They fail in the copy, and give
// neither zeros nor the previous copy's bytes. Both sites report them until the guest overwrites them.
func TestBadBlocks_AtTheSource(t *testing.T) {
	simulate(t, layout{seed: 70, officeNodes: 1, farNodes: 3, bytesPerSecond: fastLink}, func(w *world) {
		office, far, image := w.office, w.far, rawDisk("100", 0)
		want := noise(1, 2*mib+100)
		write := func(offset int, data []byte) {
			copy(want[offset:], data)
			office.write(image, offset, data)
		}
		write(0, want)
		office.corrupt(want[block:])
		office.corrupt(want[2*mib:])
		far.mirror(office, control.OfferRequest{}, "last=3")
		far.awaitCopies("100")
		far.expectCopyBlocks(want, block, 2*mib)
		far.expectListed("4096+4096 2097152+100")

		w.setCut(true) // so that no copy is made before the damage
		write(mib-2*block, noise(2, 4*block))
		office.corrupt(want[mib-block:])
		office.corrupt(want[mib:])
		w.setCut(false)
		far.awaitCopies("100")
		far.expectCopyBlocks(want, block, mib-block, mib, 2*mib)
		far.crash(func() {}, 1, 2, 3)
		time.Sleep(time.Minute)
		far.expectCopyBlocks(want, block, mib-block, mib, 2*mib)
		far.expectListed("4096+4096 1044480+8192 2097152+100")
		far.expectProblem("guest 100: " + newest(far.points(volume.CopyPrefix, "100")).name + " lacks 12 KiB (" + image + " at offset 4096, ")
		office.expectProblem("copy-bad-blocks")
		if far.verifyCopy("office") {
			w.t.Error("the copy differs from its source")
		}
		if notes := far.mustRestore(control.RestoreRequest{Guest: "100", As: "900"}).Notes; !strings.Contains(strings.Join(notes, " "), "at offset 4096") {
			w.t.Errorf("a restore notes %q", notes)
		}
		far.expectFileBlocks(rawDisk("900", 0), want, block, mib-block, mib, 2*mib)

		write(block, make([]byte, block))
		write(mib, noise(3, block))
		far.awaitCopies("100")
		far.expectCopyBlocks(want, mib-block, 2*mib)
		far.expectListed("1044480+4096 2097152+100")

		write(mib-block, noise(4, block))
		write(2*mib, noise(5, 100))
		far.awaitCopies("100")
		far.expectCopyBlocks(want)
		time.Sleep(time.Minute)
		far.expectProblem("")
		office.expectProblem("")
	})
}

// Goal: a block that the source can read again reaches the mirror, although the guest has not changed.
// Until then an idle guest gets no further copies.
func TestBadBlocks_Recovered(t *testing.T) {
	simulate(t, layout{seed: 71, officeNodes: 1, farNodes: 1, bytesPerSecond: fastLink}, func(w *world) {
		want := noise(1, 2*mib)
		w.office.write(rawDisk("100", 0), 0, want)
		undo := w.office.corrupt(want[mib+block:])
		w.far.mirror(w.office, control.OfferRequest{}, "last=3")
		w.far.awaitCopies("100")
		w.expectTraffic("asking for the block", mib/2, 3*mib, func() { time.Sleep(retryBadEvery + 2*time.Minute) })
		if copies := w.far.guest("100").Copies; copies != 1 {
			w.t.Errorf("the idle guest has %d copies", copies)
		}
		undo()
		w.far.await("complete copy", 2*retryBadEvery, func() bool { return w.far.guest("100").BadBlocks == nil })
		w.far.expectCopyBlocks(want)
	})
}

// Goal: a verification continues past bad blocks at both sites. It has one at the mirror fetched again,
// and keeps the mirror's good version of one at the source.
func TestBadBlocks_Verification(t *testing.T) {
	simulate(t, layout{seed: 72, officeNodes: 1, farNodes: 1, bytesPerSecond: fastLink}, func(w *world) {
		want := noise(1, 3*mib)
		w.office.write(rawDisk("100", 0), 0, want)
		w.far.mirror(w.office, control.OfferRequest{}, "last=3")
		w.far.awaitCopies("100")
		w.office.corrupt(want[block:])
		if w.far.verifyCopy("office") {
			w.t.Error("a bad block at the source counts against the copy")
		}
		w.far.awaitCopies("100")
		w.far.expectCopyBlocks(want)

		for _, offset := range []int{2 * block, 2 * mib} { // beside the source's bad block, and elsewhere
			w.far.corrupt(want[offset:])
			if !w.far.verifyCopy("office") {
				w.t.Errorf("the bad block at %d of the copy is not found", offset)
			}
			w.far.await("correction", 5*time.Minute, func() bool { return !w.far.guest("100").Differs })
			w.far.expectCopyBlocks(want, block)
			w.far.expectListed("4096+4096")
		}
	})
}

// Goal: many bad blocks do not make a window's checksums slow. The copy still lacks only those blocks.
func TestBadBlocks_Many(t *testing.T) {
	simulate(t, layout{seed: 78, officeNodes: 1, farNodes: 1, bytesPerSecond: fastLink}, func(w *world) {
		want, bad := noise(1, mib+3*block), []int{mib + block}
		w.office.write(rawDisk("100", 0), 0, want)
		for offset := 0; offset < maxSearchedBytes; offset += block {
			bad = append(bad, offset)
		}
		for _, offset := range bad {
			w.office.corrupt(want[offset:])
		}
		w.far.mirror(w.office, control.OfferRequest{}, "last=3")
		w.far.awaitCopies("100")
		w.far.expectListed("0+262144 1052672+4096")
		sums, err := contentOf(newest(w.office.points(volume.HoldPrefix, "100")).disks[0]).sums(w.t.Context(), 0)
		if err != nil || !slices.Equal(sums.Bad, badRanges{{0, maxSearchedBytes}, {mib, 3 * block}}) {
			w.t.Errorf("the window has the bad ranges %v: %v", sums.Bad, err)
		}
		if w.far.verifyCopy("office") {
			w.t.Error("the copy differs from its source")
		}
	})
}

// Goal: a guest returns from the other site with a block that has gone bad there.
func TestBadBlocks_WayBack(t *testing.T) {
	simulate(t, layout{seed: 73, officeNodes: 1, farNodes: 1, bytesPerSecond: fastLink}, func(w *world) {
		want, image := noise(1, mib), rawDisk("100", 0)
		w.office.write(image, 0, want)
		w.far.mirror(w.office, control.OfferRequest{}, "last=3")
		w.far.awaitCopies("100")
		w.far.mustRestore(control.RestoreRequest{Guest: "100"})
		copy(want, noise(2, 3*block))
		w.far.write(image, 0, want[:3*block])
		w.far.corrupt(want[block:])
		time.Sleep(time.Minute) // the source hears of the takeover
		w.office.mirror(w.far, control.OfferRequest{Back: "office"}, "last=3")
		w.office.awaitCopies("100")
		w.office.mustRestore(control.RestoreRequest{Guest: "100"})
		w.office.expectFileBlocks(image, want, block)
	})
}

// Goal: a mirror of an older version gets neither a mark nor zeros for a bad block, and is told why.
// Method: requests without the field that asks for bad blocks.
func TestBadBlocks_OlderMirror(t *testing.T) {
	simulate(t, layout{seed: 74, officeNodes: 1, farNodes: 1, bytesPerSecond: fastLink}, func(w *world) {
		want := noise(1, mib)
		w.office.write(rawDisk("100", 0), 0, want)
		w.far.mirror(w.office, control.OfferRequest{}, "last=3")
		w.far.awaitCopies("100")
		w.office.corrupt(want[block:])
		c, ref := w.far.service().currentPullers()[0].client, diskRef{newest(w.far.points(volume.CopyPrefix, "100")).id, rawDisk("100", 0)}
		body, err := c.open(w.t.Context(), routeData, dataRequest{Disk: ref, Seconds: shortSeconds})
		w.far.must(err)
		defer body.Close()
		if sent, _ := io.ReadAll(body); len(sent) > 0 {
			w.t.Errorf("the source has sent %d bytes", len(sent))
		}
		w.far.refused(c.call(w.t.Context(), routeSums, sumsRequest{Disk: ref}, &window{}), "offset 4096 is bad, and the mirror's version")
	})
}

// Goal: no block is marked while a node of the mirror's volume may be unable to apply that. Method: a
// node stays down while the others restart, so that they do not know its version.
func TestBadBlocks_NodeOfUnknownVersion(t *testing.T) {
	simulate(t, layout{seed: 75, officeNodes: 1, farNodes: 3, bytesPerSecond: fastLink}, func(w *world) {
		want := noise(1, mib)
		w.office.write(rawDisk("100", 0), 0, want)
		w.office.corrupt(want[block:])
		w.far.crash(func() {
			w.far.crash(func() {}, 2, 3)
			time.Sleep(10 * time.Second)
			w.far.mirror(w.office, control.OfferRequest{}, "last=3")
			w.far.await("error", time.Minute, func() bool { return strings.Contains(w.far.guest("100").Error, "node node1 does not answer") })
		}, 1)
		w.far.awaitCopies("100")
		w.far.expectCopyBlocks(want, block)
	})
}

// Goal: a bad block behind a qcow2 header does not keep the guest from being restored.
func TestBadBlocks_BehindQcow2Header(t *testing.T) {
	simulate(t, layout{seed: 76, officeNodes: 1, farNodes: 1, bytesPerSecond: fastLink}, func(w *world) {
		want := slices.Concat([]byte("QFI\xfb\x00\x00\x00\x02"), make([]byte, 15), []byte{16}, make([]byte, block-24), noise(1, mib))
		w.office.write("images/100/vm-100-disk-0.qcow2", 0, want)
		w.office.corrupt(want[block:])
		w.far.mirror(w.office, control.OfferRequest{}, "last=3")
		w.far.awaitCopies("100")
		w.far.mustRestore(control.RestoreRequest{Guest: "100"})
		w.far.expectFileBlocks("images/100/vm-100-disk-0.qcow2", want, block)
	})
}

// Goal: a record with a bad block counts as damaged, and can be written again. A bad block in the rest
// of an earlier, longer content does not matter.
func TestBadBlocks_InRecord(t *testing.T) {
	simulate(t, layout{seed: 77, officeNodes: 1, farNodes: 1, bytesPerSecond: fastLink}, func(w *world) {
		v, ctx, long := w.far.service().store.Volumes()[0], w.t.Context(), noise(1, 2*block)
		raw, _ := json.Marshal(long)
		w.far.must(v.Write(ctx, ".trinas-test/record", long))
		w.far.corrupt(raw)
		w.far.corrupt(raw[block:])
		if err := v.Read(ctx, ".trinas-test/record", new([]byte)); !errors.Is(err, store.ErrNoRecord) || !errors.Is(err, store.ErrBadRecord) {
			w.t.Errorf("reading the record gives %v", err)
		}
		var got string
		w.far.must(v.Write(ctx, ".trinas-test/record", "short"))
		if err := v.Read(ctx, ".trinas-test/record", &got); err != nil || got != "short" {
			w.t.Errorf("the new record is %q, %v", got, err)
		}
	})
}
