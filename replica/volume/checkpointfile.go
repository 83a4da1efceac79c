package volume

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/wire"
)

// CheckpointFile is the name of the checkpoint in a volume's directory.
const CheckpointFile = "checkpoint"

// A checkpoint file is a volume's image in chunks, each with a checksum. Little endian:
//
//	 0                       8       12      16                      24      28      32
//	+-----------------------+-------+-------+-----------------------+-------+-------+
//	|   "trinasCP"          |version| chunk |      image length     | 0 0 0 0|  crc |
//	+-----------------------+-------+-------+-----------------------+-------+-------+
//	| chunk bytes of the image, fewer in the last                   |  crc  | ...
//	+---------------------------------------------------------------+-------+
//
// Each crc is the CRC-32C of the previous crc and its own chunk. That chains the chunks to each other and to
// the header.
const (
	checkpointFile    = CheckpointFile
	checkpointNew     = "checkpoint.new"
	checkpointMagic   = "trinasCP"
	checkpointVersion = 1
	checkpointLayers  = 2 // with snapshots or clones
	checkpointDisks   = 3 // with attachments
	// checkpointIncremental has a reference to a table file instead of an image (tablefile.go).
	checkpointIncremental = 4
	// checkpointXXH3 is added to any of those if the replica may have XXH3 checksums (checksumkind.go).
	checkpointXXH3   = 4
	checkpointNewest = checkpointIncremental + checkpointXXH3

	headBytes  = 32
	chunkBytes = 64 << 10
	writeBytes = 16 * chunkBytes // about the size of one write
)

// isIncremental reports whether a checkpoint of that version refers to a table file.
func isIncremental(version uint32) bool {
	return version == checkpointIncremental || version == checkpointIncremental+checkpointXXH3
}

// imageVersion returns the oldest version of checkpoints that holds the table.
func (t *table) imageVersion() uint32 {
	switch {
	case t.attachments > 0:
		return checkpointDisks
	case t.layered():
		return checkpointLayers
	}
	return checkpointVersion
}

// writeCheckpoint replaces the checkpoint; it returns once the new one is durable.
func writeCheckpoint(ctx context.Context, fsys disk.FS, image []byte) error {
	if err := writeImage(ctx, fsys, checkpointNew, checkpointVersion, image); err != nil {
		return err
	}
	if err := fsys.Rename(checkpointNew, checkpointFile); err != nil {
		return err
	}
	return fsys.SyncDir(".")
}

// writeImage durably writes an image to a file. It does not sync the file's name.
func writeImage(ctx context.Context, fsys disk.FS, name string, version uint32, image []byte) error {
	file, err := fsys.Open(name, disk.Create)
	if err != nil {
		return err
	}
	if err := writeChunks(ctx, file, version, image); err != nil {
		return errors.Join(fmt.Errorf("write %s: %w", fsys.Path(name), err), file.Close())
	}
	if err := errors.Join(file.Sync(), file.Close()); err != nil {
		return fmt.Errorf("sync %s: %w", fsys.Path(name), err)
	}
	return nil
}

func writeChunks(ctx context.Context, file disk.File, version uint32, image []byte) error {
	if err := file.Truncate(0); err != nil { // an unfinished file may be left over
		return err
	}
	buf, crc := appendHead(make([]byte, 0, headBytes+min(len(image), writeBytes)+writeBytes/chunkBytes*4), version, len(image))
	for off := int64(0); ; buf = buf[:0] {
		for len(image) > 0 && len(buf) < writeBytes {
			n := min(len(image), chunkBytes)
			crc = wire.CRC(crc, image[:n])
			buf = wire.AppendU32(append(buf, image[:n]...), crc)
			image = image[n:]
		}
		if _, err := file.WriteAt(buf, off); err != nil {
			return err
		}
		off += int64(len(buf))
		if err := ctx.Err(); err != nil || len(image) == 0 {
			return err
		}
	}
}

func appendHead(b []byte, version uint32, imageLen int) ([]byte, uint32) {
	b = append(b, checkpointMagic...)
	b = wire.AppendU32(b, version)
	b = wire.AppendU32(b, chunkBytes)
	b = wire.AppendU64(b, uint64(imageLen))
	b = wire.AppendU32(b, 0)
	crc := wire.CRC(0, b)
	return wire.AppendU32(b, crc), crc
}

// damage says what is wrong with a checkpoint file, and where.
type damage struct {
	file   string // "": the checkpoint file itself
	offset int64
	reason string
}

func (d *damage) Error() string {
	if d.file != "" {
		return fmt.Sprintf("its table file %s, at byte %d: %s", d.file, d.offset, d.reason)
	}
	return fmt.Sprintf("at byte %d: %s", d.offset, d.reason)
}

// readImage returns what writeImage has written to a file.
func readImage(fsys disk.FS, name string) (image []byte, version uint32, err error) {
	file, err := fsys.Open(name, disk.ReadOnly)
	if err != nil {
		return nil, 0, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return nil, 0, err
	}
	b := make([]byte, info.SizeBytes)
	if n, err := file.ReadAt(b, 0); n < len(b) {
		return nil, 0, fmt.Errorf("read %d of %d bytes: %w", n, len(b), err)
	} else if err != nil && !errors.Is(err, io.EOF) {
		return nil, 0, err
	}
	if len(b) >= headBytes {
		version = binary.LittleEndian.Uint32(b[8:])
	}
	image, err = joinChunks(b)
	return image, version, err
}

// joinChunks checks the content of a checkpoint file, and returns the image in it. It uses b's memory.
func joinChunks(b []byte) ([]byte, error) {
	if len(b) < headBytes || string(b[:8]) != checkpointMagic {
		return nil, &damage{offset: 0, reason: "this is not a checkpoint, or it is truncated"}
	}
	if binary.LittleEndian.Uint32(b[headBytes-4:]) != wire.CRC(0, b[:headBytes-4]) {
		return nil, &damage{offset: 0, reason: "the header's checksum is wrong"}
	}
	version := binary.LittleEndian.Uint32(b[8:])
	if version > checkpointNewest {
		return nil, fmt.Errorf("it has format %d and this node knows up to %d: upgrade trinas on this node",
			version, checkpointNewest)
	}
	want, crc := appendHead(nil, max(version, checkpointVersion), int(binary.LittleEndian.Uint64(b[16:])))
	if string(want) != string(b[:headBytes]) {
		return nil, &damage{offset: 0, reason: "the header is not valid for this version"}
	}
	length := binary.LittleEndian.Uint64(b[16:])
	image, rest := b[headBytes:headBytes], b[headBytes:]
	for uint64(len(image)) < length {
		n := int(min(chunkBytes, length-uint64(len(image))))
		off := int64(len(b) - len(rest))
		if len(rest) < n+4 {
			return nil, &damage{offset: off, reason: "it is cut short"}
		}
		if crc = wire.CRC(crc, rest[:n]); crc != binary.LittleEndian.Uint32(rest[n:]) {
			return nil, &damage{offset: off, reason: fmt.Sprintf("the checksum of the next %d bytes is wrong", n)}
		}
		image = append(image, rest[:n]...) // this overwrites checksums that were already checked
		rest = rest[n+4:]
	}
	if len(rest) > 0 {
		return nil, &damage{offset: int64(len(b) - len(rest)), reason: fmt.Sprintf("%d bytes too many", len(rest))}
	}
	return image, nil
}

// fileOffset returns where in a checkpoint file byte at of its image is.
func fileOffset(at int) int64 { return int64(headBytes + at + at/chunkBytes*4) }
