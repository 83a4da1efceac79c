package volume

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
	"trinas/replica/volume/internal/wire"
)

// controlFile returns a version of a block like PostgreSQL's pg_control: some bytes, their CRC-32C, and
// zeros. All versions have the same CRC.
func controlFile(t *testing.T, version int) []byte {
	t.Helper()
	build := func(version int) []byte {
		text := fmt.Appendf(nil, "checkpoint %08d", version)
		block := binary.LittleEndian.AppendUint32(text, crc32.Checksum(text, crc32.MakeTable(crc32.Castagnoli)))
		return append(block, make([]byte, disk.BlockBytes-len(block))...)
	}
	if object.CRCOf(build(version)) != object.CRCOf(build(version+1)) {
		t.Fatal("the versions have different checksums, so this test shows nothing")
	}
	return build(version)
}

func overwriteObject(t *testing.T, mem *disk.Mem, id ObjectID, text string) {
	t.Helper()
	file, err := mem.FS().Open(object.Path(id), disk.ReadWrite)
	if err == nil {
		_, err = file.WriteAt([]byte(text), 0)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// sameCRCMerge is a merging whose lower layer has version 1 of a control file, and whose source has version 2.
func sameCRCMerge(t *testing.T, useXXH3 bool) *merging {
	m := &merging{mem: disk.NewMem(1)}
	m.rig = newRig(t, m.mem.FS())
	if m.v.MarkConsistent(0); useXXH3 {
		must(t, m.v.EnableXXH3(t.Context()))
	}
	m.image = m.must(in(rootDir, Create, "image"))
	m.must(on(m.image, Write).data(0, controlFile(t, 1)))
	m.must(snap(Snapshot, "s", m.image))
	m.must(on(m.image, Write).data(0, controlFile(t, 2)))
	m.must(snap(DeleteSnapshot, "s", m.image))
	m.source = m.v.GCTasks()[0].Layer
	m.must(Op{Kind: FreezeTop, File: m.source})
	m.checkpoint()
	return m
}

// Goal: a merge whose source is damaged or older never serves an older version of the block. A replay keeps
// what it has copied before, if an XXH3 proves that.
func TestSameChecksum_LocalMerge(t *testing.T) {
	for _, c := range []struct {
		name, damage                string
		useXXH3, replay, wantServed bool
	}{
		{name: "CRC", damage: "rot"},
		{name: "CRC, in a replay", damage: "rot", replay: true},
		{name: "XXH3", damage: "rot", useXXH3: true},
		{name: "XXH3, after a lost write", damage: string(controlFile(t, 1)), useXXH3: true},
		{name: "XXH3, in a replay", damage: "rot", useXXH3: true, replay: true, wantServed: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := sameCRCMerge(t, c.useXXH3)
			step := m.nextStep()
			if c.replay {
				m.must(step)
				m.mem.Kill()
				overwriteObject(t, m.mem, m.source, c.damage)
				m.open(m.mem.FS(), Options{})
				m.v.MarkConsistent(0)
			} else {
				overwriteObject(t, m.mem, m.source, c.damage)
				m.must(step)
			}
			res, err := m.v.Query(new(on(m.image, Read).read(0, disk.BlockBytes)))
			if c.wantServed && (err != nil || !bytes.Equal(res.Data, controlFile(t, 2))) || !c.wantServed && !isBad(err) {
				t.Errorf("the read returns %.19q, %v", res.Data, err)
			}
		})
	}
}

// Goal: a resync does not copy from a source that it has yet to fetch, although that passes every checksum.
func TestSameChecksum_MissingSource(t *testing.T) {
	m := sameCRCMerge(t, true)
	step := m.nextStep()
	must(t, m.v.objects.Change(m.source, 0, disk.BlockBytes, false, func(f *object.File) error {
		_, err := f.WriteAt(controlFile(t, 0), 0)
		return err
	}))
	m.v.noteMissing(m.source, []piece{{end: disk.BlockBytes}})
	if m.must(step); !m.v.missing.has(m.image.File, 0) {
		t.Error("the lower layer's extent counts as current")
	}
}

// Goal: the zeros that a resync has got for a merged source do not pass for a block with their CRC.
func TestSameChecksum_FreedSource(t *testing.T) {
	m := sameCRCMerge(t, true)
	step := m.nextStep()
	binary.LittleEndian.PutUint32(step.Data[extent.BitmapBytes:], object.CRCOf(nil))
	end, err := m.v.BeginResync(t.Context())
	must(t, errors.Join(err, m.v.objects.Change(m.source, 0, disk.BlockBytes, false, func(f *object.File) error {
		_, err := f.WriteAt(object.ZeroBlock[:], 0)
		return err
	})))
	end()
	m.must(step)
	m.v.MarkConsistent(0)
	if res, err := m.v.Query(new(on(m.image, Read).read(0, disk.BlockBytes))); !isBad(err) {
		t.Errorf("the read returns %.19q, %v", res.Data, err)
	}
}

// Goal: a block whose write the disk has lost fails its checksum.
func TestSameChecksum_LostWrite(t *testing.T) {
	m := sameCRCMerge(t, true)
	overwriteObject(t, m.mem, m.source, string(controlFile(t, 1)))
	if res, err := m.v.Query(new(on(m.image, Read).read(0, disk.BlockBytes))); !isBad(err) {
		t.Errorf("the read returns %.19q, %v", res.Data, err)
	}
}

// Goal: a repair takes nothing from a replica that lacks the extent's last change.
func TestSameChecksum_Repair(t *testing.T) {
	mem := disk.NewMem(1)
	r := newRig(t, mem.FS())
	r.v.MarkConsistent(0)
	image := r.must(in(rootDir, Create, "image"))
	at := ExtentAt{ID: image.File}
	var copies [2][]byte
	var indexes [2]uint64
	for version := range copies {
		r.must(on(image, Write).data(0, controlFile(t, version)))
		var err error
		if copies[version], indexes[version], err = r.v.ReadExtentAsOf(at); err != nil {
			t.Fatal(err)
		}
	}
	overwriteObject(t, mem, image.File, "rot")
	for version, wantLeft := range []int{1, 0} {
		if left, err := r.v.RepairFrom(at, copies[version], indexes[version]); left != wantLeft || err != nil {
			t.Errorf("version %d leaves %d blocks damaged, want %d: %v", version, left, wantLeft, err)
		}
	}
	if got := r.ask(on(image, Read).read(0, disk.BlockBytes)); !bytes.Equal(got.Data, controlFile(t, 1)) {
		t.Errorf("the block is %.19q", got.Data)
	}

	r.v.noteMissing(image.File, []piece{{end: disk.BlockBytes}})
	if _, index, err := r.v.ReadExtentAsOf(at); index != 0 || err != nil {
		t.Errorf("an extent that a resync has yet to fetch is offered as of index %d: %v", index, err)
	}
}

// Goal: when a resync's source has a bad block, the replica keeps its own one only if an XXH3 proves that
// to be the same version.
func TestSameChecksum_Resync(t *testing.T) {
	older, newer := controlFile(t, 1), controlFile(t, 2)
	for _, c := range []struct {
		own         []byte
		sum         uint32
		wantFailing bool
	}{{newer, object.XXH3Of(newer), false}, {older, object.XXH3Of(newer), true}, {older, object.CRCOf(newer), true}} {
		var p requestPart
		p.extent.Blocks = 1
		p.extent.Bits.Add(0)
		p.offered.Add(0)
		sentAndFailing := p.offered.Append(p.offered.Append(nil))
		answer := append(wire.AppendU32(sentAndFailing, c.sum), object.Filler...)
		_, _, err := p.receive(&wire.Decoder{Data: answer}, bytes.Clone(c.own), true)
		if err != nil || p.failing.Has(0) != c.wantFailing {
			t.Errorf("the block %.19q fails: %t, want %t: %v", c.own, p.failing.Has(0), c.wantFailing, err)
		}
	}
}
