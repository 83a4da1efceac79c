package bench

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"syscall"
	"time"
)

// The values of the NBD protocol that this client needs (doc/proto.md in
// github.com/NetworkBlockDevice/nbd). It asks for simple replies only.
const (
	clientFlags  = 3 // FIXED_NEWSTYLE and NO_ZEROES
	magicOption  = 0x49484156454f5054
	magicRequest = 0x25609513
	magicReply   = 0x67446698
	optionGo     = 7
	optionAck    = 1
	optionError  = 1 << 31
	cmdRead      = 0
	cmdWrite     = 1
	cmdDisc      = 2
)

// replyWait is how long a request may take before the benchmark gives up.
const replyWait = time.Minute

// client is one NBD connection, as QEMU has one per disk. It is for one goroutine.
type client struct {
	conn net.Conn
	in   *bufio.Reader
	head [28]byte
}

// handshake opens an export:
//
//	<- | NBDMAGIC 8 | IHAVEOPT 8 | flags 2 |
//	-> | flags 4 | IHAVEOPT 8 | option 4 | length 4 | name length 4 | name | 0 2 |
//	<- | magic 8 | option 4 | type 4 | length 4 | data |    until the type is ACK or an error
func (c *client) handshake(export string) error {
	if err := c.read(c.head[:18]); err != nil {
		return err
	}
	b := binary.BigEndian.AppendUint32(nil, clientFlags)
	b = binary.BigEndian.AppendUint64(b, magicOption)
	b = binary.BigEndian.AppendUint32(b, optionGo)
	b = binary.BigEndian.AppendUint32(b, uint32(len(export)+6))
	b = binary.BigEndian.AppendUint32(b, uint32(len(export)))
	if _, err := c.conn.Write(append(append(b, export...), 0, 0)); err != nil {
		return err
	}
	for {
		if err := c.read(c.head[:20]); err != nil {
			return err
		}
		kind, data := binary.BigEndian.Uint32(c.head[12:]), make([]byte, min(binary.BigEndian.Uint32(c.head[16:]), 64<<10))
		if err := c.read(data); err != nil || kind == optionAck {
			return err
		}
		if kind&optionError != 0 {
			return fmt.Errorf("the export is refused: %s", data)
		}
	}
}

// read also renews the deadline for the writes that follow it.
func (c *client) read(p []byte) error {
	if err := c.conn.SetDeadline(time.Now().Add(replyWait)); err != nil {
		return err
	}
	_, err := io.ReadFull(c.in, p)
	return err
}

// send sends a request, and the data of a write:
//
//	| magic 4 | flags 2 | command 2 | cookie 8 | offset 8 | length 4 | data |
func (c *client) send(command uint16, cookie, offset uint64, length int, data []byte) error {
	b := binary.BigEndian.AppendUint32(c.head[:0], magicRequest)
	b = binary.BigEndian.AppendUint32(b, uint32(command))
	b = binary.BigEndian.AppendUint64(b, cookie)
	b = binary.BigEndian.AppendUint64(b, offset)
	b = binary.BigEndian.AppendUint32(b, uint32(length))
	_, err := (&net.Buffers{b, data}).WriteTo(c.conn)
	return err
}

// receive reads a reply. The data of a read goes to data, which is empty for a write:
//
//	| magic 4 | error 4 | cookie 8 | data |
func (c *client) receive(data []byte) (cookie uint64, err error) {
	if err := c.read(c.head[:16]); err != nil {
		return 0, err
	}
	if magic := binary.BigEndian.Uint32(c.head[:]); magic != magicReply {
		return 0, fmt.Errorf("a reply begins with %#x", magic)
	}
	if errno := binary.BigEndian.Uint32(c.head[4:]); errno != 0 {
		return 0, syscall.Errno(errno)
	}
	_, err = io.ReadFull(c.in, data)
	return binary.BigEndian.Uint64(c.head[8:]), err
}
