package mirror

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"path"
	"slices"

	"trinas/agent/internal/protect"
)

// A qcow2 image can make QEMU, which is root, open any file of the host: as its backing file, or as
// its external data file. Its header, big endian (QEMU, docs/interop/qcow2.rst):
//
//	 0       4         8                16             20             72              100
//	+-------+---------+----------------+--------------+--------------+---------------+---------------+
//	| magic | version | backing offset | backing size | cluster bits | incompatible* | header length*|
//	+-------+---------+----------------+--------------+--------------+---------------+---------------+
//
// * from version 3 on. Extensions follow, each with a type and a length of 4 bytes, padded to 8. They
// end at type 0, at the backing file's name, or with the first cluster.
const (
	qcow2Magic       = 0x514649fb
	qcow2HeadBytes   = 64 << 10 // as much as is examined
	backingSizeAt    = 16
	externalDataBit  = 1 << 2
	backingFormatExt = 0xe2792aca
	dataFileExt      = 0x44415441
)

// backingFile is what a header says about it. The name is "" if there is none.
type backingFile struct {
	name, format string
	offset       uint64
}

var errBadHeader = errors.New("its qcow2 header is invalid")

// parseQcow2 reads the start of an image. It refuses what it cannot examine completely.
func parseQcow2(head []byte) (b backingFile, err error) {
	be := binary.BigEndian
	if len(head) < 104 || be.Uint32(head) != qcow2Magic {
		return b, errBadHeader
	}
	version, clusterBits, at := be.Uint32(head[4:]), be.Uint32(head[20:]), uint64(72)
	if version == 3 {
		if at = uint64(be.Uint32(head[100:])); be.Uint64(head[72:])&externalDataBit != 0 {
			return b, errors.New("it has an external data file")
		}
	}
	if version != 2 && (version != 3 || at < 104) || clusterBits < 9 || clusterBits > 21 {
		return b, errBadHeader
	}
	end := uint64(1) << clusterBits
	if b.offset = be.Uint64(head[8:]); b.offset != 0 {
		size := uint64(be.Uint32(head[backingSizeAt:]))
		if end = b.offset; b.offset < at || b.offset > uint64(len(head)) || size > uint64(len(head))-b.offset {
			return b, errBadHeader
		}
		b.name = string(head[b.offset:][:size])
	}
	for limit := min(end, uint64(len(head))); at < end; {
		if at+8 > limit {
			return b, errBadHeader
		}
		kind, size := be.Uint32(head[at:]), uint64(be.Uint32(head[at+4:]))
		switch at += 8; {
		case kind == 0:
			return b, nil
		case size > limit-at:
			return b, errBadHeader
		case kind == dataFileExt:
			return b, errors.New("it has an external data file")
		case kind == backingFormatExt:
			b.format = string(head[at:][:size])
		}
		at += (size + 7) &^ 7
	}
	return b, nil
}

// imageLinks says how a disk relates to the guest's other disks.
type imageLinks struct {
	backedBy  int // an index, or -1
	isBacking bool
	patches   []protect.Patch // make it name its backing file without a directory
}

// checkImages refuses a copy unless each of its qcow2 images refers only to its other disks.
func checkImages(ctx context.Context, c point, disks []manifestDisk) ([]imageLinks, error) {
	links := make([]imageLinks, len(disks))
	for i, d := range disks {
		snapshot := c.disk(d.Path)
		if snapshot == nil {
			return nil, cmp.Or(c.unknown, fmt.Errorf("%s lacks the disk %s, whose snapshot was deleted: choose another copy", c.name, d.Path))
		}
		if links[i].backedBy = -1; path.Ext(d.Path) != ".qcow2" {
			continue
		}
		head := make([]byte, min(qcow2HeadBytes, snapshot.SizeBytes))
		bad, err := contentOf(*snapshot).readAround(ctx, head, 0)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", d.Path, err)
		}
		if len(bad) > 0 { // the header may well end before it
			head = head[:bad[0].Offset]
		}
		b, err := parseQcow2(head)
		if errors.Is(err, errBadHeader) && len(bad) > 0 {
			err = fmt.Errorf("its qcow2 header has a bad block at offset %d", bad[0].Offset)
		}
		if err == nil && b.name != "" {
			links[i].backedBy, links[i].patches, err = confine(b, d.Path, disks)
		}
		if err != nil {
			return nil, fmt.Errorf("%s is refused, because %w: choose another copy, or examine it with trinas image clone --snapshot", d.Path, err)
		}
	}
	for i := range links {
		for steps, at := 0, links[i].backedBy; at >= 0; steps, at = steps+1, links[at].backedBy {
			if links[at].isBacking = true; steps == len(links) {
				return nil, fmt.Errorf("%s is refused, because its backing files form a loop: choose another copy", disks[i].Path)
			}
		}
	}
	return links, nil
}

// confine finds an image's backing file among the disks. All of them are restored into one directory.
// The format must be stated, because QEMU would otherwise guess it from the content.
func confine(b backingFile, file string, disks []manifestDisk) (index int, patches []protect.Patch, err error) {
	backing := path.Join(path.Dir(file), b.name)
	index, name := slices.IndexFunc(disks, func(d manifestDisk) bool { return d.Path == backing }), path.Base(backing)
	switch {
	case index < 0 || len(name) > len(b.name):
		return -1, nil, fmt.Errorf("its backing file %.100q is not one of the guest's disks", b.name)
	case b.format != "raw" && b.format != "qcow2" || path.Ext(name) != "."+b.format:
		return -1, nil, fmt.Errorf("it gives the format of its backing file %s as %.20q", name, b.format)
	case name != b.name:
		patches = []protect.Patch{{Offset: b.offset, Data: []byte(name)}, {Offset: backingSizeAt, Data: binary.BigEndian.AppendUint32(nil, uint32(len(name)))}}
	}
	return index, patches, nil
}
