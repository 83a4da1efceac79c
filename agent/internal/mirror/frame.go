package mirror

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/klauspost/compress/zstd"

	"trinas/replica/disk"
	"trinas/replica/volume"
)

// frame is a part of a disk's changes. Its ranges ascend and consist of whole blocks, except at the
// end of the disk. Little endian:
//
//	 0          8         10         14
//	+----------+---------+----------+--------------------------------+----------------------+
//	|   next   | ranges  |  packed  | each range: offset 8, length 4 | packed bytes of zstd |
//	+----------+---------+----------+--------------------------------+----------------------+
//
// The highest bit of a length marks a range of zeros. The next one marks a range of bad blocks, which
// only a mirror gets that has asked for them. The other ranges' bytes are packed together.
type frame struct {
	next   uint64 // all changes before this offset are in this frame or in earlier ones
	ranges []volume.ChangedRange
	data   []byte
	bad    badRanges // between ranges; they count towards maxFrameData
}

const (
	frameHeadBytes = 14
	rangeBytes     = 12
	zeroFlag       = 1 << 31
	badFlag        = 1 << 30

	maxFrameData   = volume.MaxIOBytes
	maxPackedBytes = maxFrameData + 4096
	// plannedRanges is how many ranges the source puts into a frame. Bad blocks and blocks of zeros
	// in their data can split them.
	plannedRanges  = 256
	maxFrameRanges = plannedRanges + maxFrameData/disk.BlockBytes
)

var errBadFrame = errors.New("the source has sent an invalid frame")

// codec encodes and decodes frames, for any number of streams at once.
type codec struct {
	packer   *zstd.Encoder
	unpacker *zstd.Decoder
}

// codecWorkers bounds the CPUs that a mirror takes from the guests.
const codecWorkers = 2

func newCodec() *codec {
	packer, err1 := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(maxFrameData), zstd.WithEncoderConcurrency(codecWorkers))
	unpacker, err2 := zstd.NewReader(nil, zstd.WithDecoderMaxMemory(maxFrameData), zstd.WithDecoderConcurrency(codecWorkers))
	if err := errors.Join(err1, err2); err != nil {
		panic(err) // only for invalid options
	}
	return &codec{packer, unpacker}
}

// plainBytes returns the frame's size without compression.
func (f frame) plainBytes() int {
	return frameHeadBytes + rangeBytes*(len(f.ranges)+len(f.bad)) + len(f.data)
}

func (c *codec) encode(f frame) []byte {
	b := binary.LittleEndian.AppendUint64(make([]byte, 0, f.plainBytes()+64), f.next)
	b = append(binary.LittleEndian.AppendUint16(b, uint16(len(f.ranges)+len(f.bad))), 0, 0, 0, 0)
	for ranges, bad := f.ranges, f.bad; len(ranges)+len(bad) > 0; {
		var offset, length uint64
		switch {
		case len(ranges) == 0 || len(bad) > 0 && bad[0].Offset < ranges[0].Offset:
			offset, length, bad = bad[0].Offset, bad[0].Length|badFlag, bad[1:]
		case ranges[0].Zero:
			offset, length, ranges = ranges[0].Offset, ranges[0].Length|zeroFlag, ranges[1:]
		default:
			offset, length, ranges = ranges[0].Offset, ranges[0].Length, ranges[1:]
		}
		b = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint64(b, offset), uint32(length))
	}
	start := len(b)
	if len(f.data) > 0 {
		b = c.packer.EncodeAll(f.data, b)
	}
	binary.LittleEndian.PutUint32(b[10:], uint32(len(b)-start))
	return b
}

// decode reads the frame that follows the offset from, of a disk with sizeBytes. It returns io.EOF
// if the stream ends before the frame.
func (c *codec) decode(r io.Reader, from, sizeBytes uint64) (f frame, err error) {
	var head [frameHeadBytes]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return f, err
	}
	f.next = binary.LittleEndian.Uint64(head[:])
	count, packed := int(binary.LittleEndian.Uint16(head[8:])), binary.LittleEndian.Uint32(head[10:])
	if f.next <= from || f.next > sizeBytes || !isBoundary(f.next, sizeBytes) || count > maxFrameRanges || packed > maxPackedBytes {
		return f, fmt.Errorf("%w: its header is out of range", errBadFrame)
	}
	body := make([]byte, count*rangeBytes+int(packed))
	if _, err := io.ReadFull(r, body); err != nil {
		return f, fmt.Errorf("a frame is incomplete: %v", err) // never io.EOF
	}
	var dataBytes uint64
	for range count {
		length := binary.LittleEndian.Uint32(body[8:])
		each := volume.ChangedRange{Offset: binary.LittleEndian.Uint64(body), Length: uint64(length &^ (zeroFlag | badFlag)), Zero: length&zeroFlag != 0}
		if each.Offset < from || each.Offset >= f.next || each.Length == 0 || each.Length > min(f.next-each.Offset, volume.MaxHoleBytes) ||
			each.Offset%disk.BlockBytes != 0 || !isBoundary(each.Offset+each.Length, sizeBytes) {
			return f, fmt.Errorf("%w: a range is out of order, or not of whole blocks", errBadFrame)
		}
		if from, body = each.Offset+each.Length, body[rangeBytes:]; length&badFlag != 0 {
			f.bad = append(f.bad, badRange{each.Offset, each.Length})
			continue
		}
		if f.ranges = append(f.ranges, each); !each.Zero {
			dataBytes += each.Length
		}
	}
	if f.bad.bytes() > maxFrameData {
		return f, fmt.Errorf("%w: it has too many bad blocks", errBadFrame)
	}
	if dataBytes > 0 && dataBytes <= maxFrameData {
		f.data, err = c.unpacker.DecodeAll(body, make([]byte, 0, dataBytes))
	}
	if err != nil || uint64(len(f.data)) != dataBytes {
		return f, fmt.Errorf("%w: its data does not fit its ranges", errBadFrame)
	}
	return f, nil
}

func isBoundary(offset, sizeBytes uint64) bool {
	return offset%disk.BlockBytes == 0 || offset == sizeBytes
}
