package control

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"trinas/replica/volume"
)

// A stream is a request that upgrades its connection to streamProtocol. Both sides then send
// frames, in big endian:
//
//	| kind 1 | offset 8 | length 4 | payload |
const (
	streamProtocol = "trinas-stream"
	frameHeadBytes = 13

	frameData    = 'D' // bytes of a file at offset; what no frame covers is zeros
	frameBad     = 'B' // bad blocks at offset; the payload is their length, in 8 bytes. Only on request
	frameEnd     = 'E' // the sender has finished; offset is the file's size
	frameReply   = 'R' // JSON
	frameFailure = 'F' // an Error as JSON; the agent's last frame
)

// ChunkBytes is the most data that a Source returns, or a Sink gets, at a time.
const ChunkBytes = volume.MaxIOBytes

// errStreamLost means that a stream's connection has ended before its last frame.
var errStreamLost = errors.New("the connection between the command and the agent was lost")

type frame struct {
	kind    byte
	offset  uint64
	payload []byte
}

// stream sends and receives frames. One goroutine may do each.
type stream struct {
	r io.Reader
	w io.Writer
}

func (s stream) send(f frame) error {
	head := binary.BigEndian.AppendUint64([]byte{f.kind}, f.offset)
	_, err := s.w.Write(binary.BigEndian.AppendUint32(head, uint32(len(f.payload))))
	if err == nil && len(f.payload) > 0 {
		_, err = s.w.Write(f.payload)
	}
	if err != nil {
		return errStreamLost
	}
	return nil
}

func (s stream) sendJSON(kind byte, value any) error {
	b, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return s.send(frame{kind: kind, payload: b})
}

// receive reads a frame, into buf if it fits. A failure frame is returned as an *Error.
func (s stream) receive(buf []byte) (frame, error) {
	var head [frameHeadBytes]byte
	if _, err := io.ReadFull(s.r, head[:]); err != nil {
		return frame{}, errStreamLost
	}
	length := binary.BigEndian.Uint32(head[9:])
	if length > ChunkBytes {
		return frame{}, fmt.Errorf("a frame of %d bytes exceeds the limit of %d", length, ChunkBytes)
	}
	if int(length) > len(buf) {
		buf = make([]byte, length)
	}
	f := frame{kind: head[0], offset: binary.BigEndian.Uint64(head[1:]), payload: buf[:length]}
	if _, err := io.ReadFull(s.r, f.payload); err != nil {
		return frame{}, errStreamLost
	}
	if f.kind != frameFailure {
		return f, nil
	}
	return frame{}, decodeError(f.payload, "the agent has failed, and its reason cannot be read")
}

// receiveReply reads a reply frame into out.
func (s stream) receiveReply(out any) error {
	f, err := s.receive(nil)
	if err != nil {
		return err
	}
	if f.kind != frameReply {
		return unexpectedFrame(f)
	}
	return json.Unmarshal(f.payload, out)
}

// Next makes the frames that arrive a Source. Only an end frame ends it: a lost connection must
// never look like the end of a file.
func (s stream) Next(buf []byte) (offset uint64, data []byte, err error) {
	f, err := s.receive(buf)
	if err != nil {
		return 0, nil, err
	}
	return f.piece()
}

// piece returns what Source.Next does for a frame.
func (f frame) piece() (offset uint64, data []byte, err error) {
	switch f.kind {
	case frameData:
		return f.offset, f.payload, nil
	case frameEnd:
		return f.offset, nil, io.EOF
	}
	return 0, nil, unexpectedFrame(f)
}

// Begin, Put and Skip make the frames that are sent a BadBlockSink.
func (s stream) Begin(file Exported) error { return s.sendJSON(frameReply, file) }

func (s stream) Put(offset uint64, data []byte) error {
	return s.send(frame{kind: frameData, offset: offset, payload: data})
}

func (s stream) Skip(offset, length uint64) error {
	return s.send(frame{kind: frameBad, offset: offset, payload: binary.BigEndian.AppendUint64(nil, length)})
}

// deliver passes a frame of an export to a sink, and returns the number of bytes of data in it.
func (f frame) deliver(to Sink) (dataBytes int, err error) {
	if sink, ok := to.(BadBlockSink); ok && f.kind == frameBad && len(f.payload) == 8 {
		return 0, sink.Skip(f.offset, binary.BigEndian.Uint64(f.payload))
	}
	offset, data, err := f.piece()
	if err != nil {
		return 0, err
	}
	return len(data), to.Put(offset, data)
}

func unexpectedFrame(f frame) error {
	return fmt.Errorf("unexpected frame %q: the command and the agent are of different versions: restart the agent", f.kind)
}
