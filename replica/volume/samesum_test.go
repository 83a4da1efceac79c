package volume

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/object"
	"trinas/replica/volume/internal/wire"
)

// controlFile returns a version of a block like PostgreSQL's pg_control: some bytes, their CRC-32C, and
// zeros. All versions have the same checksum.
func controlFile(t *testing.T, version int) []byte {
	t.Helper()
	build := func(version int) []byte {
		text := fmt.Appendf(nil, "checkpoint %08d", version)
		block := binary.LittleEndian.AppendUint32(text, crc32.Checksum(text, crc32.MakeTable(crc32.Castagnoli)))
		return append(block, make([]byte, disk.BlockBytes-len(block))...)
	}
	if object.SumOf(build(version)) != object.SumOf(build(version+1)) {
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

// Goal: a merge whose source is damaged does not take the lower layer's older version for the block.
// Only the replay of a volume's only replica keeps what it has copied before.
func TestSameChecksum_LocalMerge(t *testing.T) {
	for _, c := range []struct {
		name                         string
		hasPeers, replay, wantServed bool
	}{
		{name: "with peers", hasPeers: true},
		{name: "with peers, in a replay", hasPeers: true, replay: true},
		{name: "alone"},
		{name: "alone, in a replay", replay: true, wantServed: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			opt := Options{HasPeers: func() bool { return c.hasPeers }}
			m := &merging{mem: disk.NewMem(1)}
			m.rig = newRig(t, m.mem.FS())
			m.open(m.mem.FS(), opt)
			m.v.MarkConsistent(0)
			m.image = m.must(in(rootDir, Create, "image"))
			m.must(on(m.image, Write).data(0, controlFile(t, 1)))
			m.must(snap(Snapshot, "s", m.image))
			m.must(on(m.image, Write).data(0, controlFile(t, 2)))
			m.must(snap(DeleteSnapshot, "s", m.image))
			m.source = m.v.GCTasks()[0].Layer
			m.must(Op{Kind: FreezeTop, File: m.source})
			m.checkpoint()
			step := m.nextStep()
			if c.replay {
				m.must(step)
				m.mem.Kill()
				overwriteObject(t, m.mem, m.source, "rot")
				m.open(m.mem.FS(), opt)
				m.v.MarkConsistent(0)
			} else {
				overwriteObject(t, m.mem, m.source, "rot")
				m.must(step)
			}
			res, err := m.v.Query(new(on(m.image, Read).read(0, disk.BlockBytes)))
			if c.wantServed && (err != nil || !bytes.Equal(res.Data, controlFile(t, 2))) || !c.wantServed && !isBad(err) {
				t.Errorf("the read returns %.19q, %v", res.Data, err)
			}
		})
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

// Goal: when a resync's source has a bad block, the replica keeps its own matching one, unless that could
// be an older version.
func TestSameChecksum_Resync(t *testing.T) {
	ordinary := bytes.Repeat([]byte{7}, disk.BlockBytes)
	for _, c := range []struct {
		own, current []byte
		wantFailing  bool
	}{{ordinary, ordinary, false}, {controlFile(t, 1), controlFile(t, 2), true}} {
		var p requestPart
		p.extent.Blocks = 1
		p.extent.Bits.Add(0)
		p.offered.Add(0)
		sentAndFailing := p.offered.Append(p.offered.Append(nil))
		answer := append(wire.AppendU32(sentAndFailing, object.SumOf(c.current)), object.Filler...)
		_, _, err := p.receive(&wire.Decoder{Data: answer}, bytes.Clone(c.own), true)
		if err != nil || p.failing.Has(0) != c.wantFailing {
			t.Errorf("the block %.19q fails: %t, want %t: %v", c.own, p.failing.Has(0), c.wantFailing, err)
		}
	}
}
