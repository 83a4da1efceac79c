package transport

import (
	"encoding/binary"
	"io"
)

// This file reads and writes the frames of a call lane, for both of its ends.

// writeCalls sends buf, and then the frames. It batches small frames in buf, and writes large ones
// without copying them. It returns the emptied buf for reuse. The frames may be overwritten.
func (c *conn) writeCalls(buf []byte, frames []*buffer) ([]byte, error) {
	spill := func() error {
		if len(buf) == 0 {
			return nil
		}
		_, err := c.tls.Write(buf)
		buf = buf[:0]
		return err
	}
	c.wire.hold()
	for _, f := range frames {
		frame := c.compressCall(f.b)
		if len(buf)+len(frame) > directBytes {
			if err := spill(); err != nil {
				return buf, err
			}
		}
		if len(frame) < directBytes {
			buf = append(buf, frame...)
		} else if _, err := c.tls.Write(frame); err != nil {
			return buf, err
		}
	}
	err := spill()
	if err == nil {
		err = c.wire.flush()
	}
	c.compressor.sample(c.wire)
	return buf, err
}

// compressCall compresses a frame in place, if that is allowed and worthwhile.
func (c *conn) compressCall(frame []byte) []byte {
	if frame[callFlagsOffset]&callHasOneImage == 0 || !c.compressor.begin() {
		return frame
	}
	block := c.compressor.pack(frame[callHead:])
	if block == nil {
		return frame
	}
	frame = append(frame[:callHead], block...)
	binary.LittleEndian.PutUint32(frame, uint32(len(frame)-lengthBytes))
	frame[callFlagsOffset] |= callIsCompressed
	return frame
}

// callHeader is the decoded header of a frame.
type callHeader struct {
	kind, flags byte
	id          uint64
	// The size of the body as it follows, and after unpacking. Both are at most maxBodyBytes.
	wireBytes, bodyBytes int
}

// readCallHead reads a frame's header. For a renewal frame, it returns errRenewal.
func (c *conn) readCallHead() (h callHeader, err error) {
	head, err := c.in.Peek(callHead)
	if err != nil {
		return h, err
	}
	length, err := frameLength(head, callHead)
	if err != nil {
		return h, err
	}
	size := length + lengthBytes - callHead
	h = callHeader{head[4], head[callFlagsOffset], binary.LittleEndian.Uint64(head[8:]), size, size}
	switch _, err = c.in.Discard(callHead); {
	case err != nil:
	case h.kind == kindRenewal && size == 0:
		err = errRenewal
	case h.flags&callIsCompressed != 0:
		h.bodyBytes, err = unpackedBytes(c.in, size, maxBodyBytes)
	}
	return h, err
}

// readCallBody fills body, which has h.bodyBytes.
func (c *conn) readCallBody(h callHeader, body []byte) error {
	if h.flags&callIsCompressed != 0 {
		return unpack(c.in, h.wireBytes, body)
	}
	_, err := io.ReadFull(c.in, body)
	return err
}
