package transport

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"math/bits"

	"github.com/klauspost/compress/s2"
	"golang.org/x/sys/unix"
)

// This file compresses payloads while the link limits their speed. A payload is one Raft entry, or the
// body of a call that carries one image's data (internal/flow). Each becomes an s2 block of its own, so
// one guest's data never affects the size of another's. A block begins with its unpacked size.

const (
	// compressFromBytes is the smallest payload that is compressed.
	compressFromBytes = 4 << 10
	// compressBelowBytesPerSecond is about what one core compresses. A faster link would wait for it.
	compressBelowBytesPerSecond = 400e6

	// The socket is examined after each sampleBytes. The link is the limit if leastCongested of the last
	// eight samples found queuedBytes waiting for it.
	sampleBytes    = 128 << 10
	queuedBytes    = 32 << 10
	leastCongested = 2
)

// compressor belongs to the goroutine that is writing to a connection. The zero value compresses nothing.
type compressor struct {
	enabled   bool
	sampledAt int64 // wire.carried at the last sample
	congested uint8 // one bit for each of the last samples
	buf       []byte
}

// sample looks at the socket if that is due, and reports whether it was. The writer calls it after it has written a batch.
func (z *compressor) sample(w *wire) bool {
	carried := w.carried.Load()
	if carried-z.sampledAt < sampleBytes {
		return false
	}
	if z.sampledAt, z.congested = carried, z.congested<<1; w.waitsForLink() {
		z.congested |= 1
	}
	return true
}

func (z *compressor) linkIsLimit() bool { return bits.OnesCount8(z.congested) >= leastCongested }

// sample passes a new sample of the queue's connection on to Transport.Congested.
func (q *raftQueue) sample(c *conn) {
	if c.compressor.sample(c.wire) {
		q.budget.congested.Store(c.compressor.linkIsLimit())
	}
}

// Congested reports whether the latest entries for a node have waited for a link of less than 400 MB/s.
func (t *Transport) Congested(node NodeID) bool {
	p := t.peer(node)
	return p != nil && p.queues[bulkLane-1].budget.congested.Load()
}

// begin reports whether payloads are to be compressed now. It invalidates the earlier results of pack.
func (z *compressor) begin() bool {
	active := z.enabled && z.linkIsLimit()
	if z.buf = z.buf[:0]; !active || cap(z.buf) > 8*flushBytes {
		z.buf = nil
	}
	return active
}

// pack returns a payload as an s2 block, or nil if that would save less than an eighth.
func (z *compressor) pack(payload []byte) []byte {
	if len(payload) < compressFromBytes {
		return nil
	}
	if most := s2.MaxEncodedLen(len(payload)); cap(z.buf)-len(z.buf) < most {
		z.buf = make([]byte, 0, max(most, flushBytes)) // earlier results keep the old memory
	}
	//lint:ignore SA1019 S2 is the format that released agents read.
	block := s2.Encode(z.buf[len(z.buf):cap(z.buf)], payload)
	if len(block) > len(payload)/8*7 {
		return nil
	}
	z.buf = z.buf[:len(z.buf)+len(block)]
	return block
}

// waitsForLink reports whether written data is waiting for a slow link, and not for the receiver (tcp(7)).
func (w *wire) waitsForLink() (waits bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.raw == nil {
		return false
	}
	if w.isLimited() { // its writer waits instead of the socket
		return true
	}
	_ = w.raw.Control(func(fd uintptr) { // fails only if the socket is closed
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			waits = isCongested(info)
		}
	})
	return waits
}

func isCongested(info *unix.TCPInfo) bool {
	receiverIsReady := (info.Unacked+1)*info.Snd_mss <= info.Snd_wnd
	return info.Notsent_bytes >= queuedBytes && receiverIsReady && info.Delivery_rate < compressBelowBytesPerSecond
}

// unpackedBytes returns the unpacked size of the block of blockBytes that follows in r, without consuming it.
// It refuses a block that would exceed limitBytes.
func unpackedBytes(r *bufio.Reader, blockBytes, limitBytes int) (int, error) {
	head, err := r.Peek(min(blockBytes, binary.MaxVarintLen32))
	if err != nil {
		return 0, err
	}
	size, err := s2.DecodedLen(head)
	if err != nil || size > limitBytes {
		return 0, fmt.Errorf("%w: compressed data with no size, or with more than %d bytes", errGarbage, limitBytes)
	}
	return size, nil
}

// unpack reads a block into to, which has the size that unpackedBytes has returned.
func unpack(r *bufio.Reader, blockBytes int, to []byte) error {
	block := make([]byte, blockBytes)
	if _, err := io.ReadFull(r, block); err != nil {
		return err
	}
	if _, err := s2.Decode(to, block); err != nil {
		return fmt.Errorf("%w: %w", errGarbage, err)
	}
	return nil
}
