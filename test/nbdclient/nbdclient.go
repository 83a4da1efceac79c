// Package nbdclient is the NBD client of the tests. It sends one request at a time, asks for simple replies, and leaves
// deadlines to the owner of the connection. The protocol is in doc/proto.md of github.com/NetworkBlockDevice/nbd.
package nbdclient

import (
	"encoding/binary"
	"fmt"
	"io"
	"syscall"
)

// Command is the type of a request.
type Command uint32

// The commands that the tests use.
const (
	Read Command = iota
	Write
	Disconnect
	Flush
	Trim
)

const (
	fixedNoZeros, optionExportName         = uint32(3), uint32(1)
	requestMagic, replyMagic, cookie       = uint32(0x25609513), uint32(0x67446698), uint64(1)
	greetingBytes, exportBytes, replyBytes = 18, 10, 16
)

// Refusal is the server's error for a request. The connection remains usable.
type Refusal struct{ syscall.Errno }

func (r Refusal) Unwrap() error { return r.Errno }

// Client is an open export.
type Client struct {
	SizeBytes int64

	conn io.ReadWriter
}

// Open makes the handshake on a new connection.
func Open(conn io.ReadWriter, export string) (*Client, error) {
	c, answer := &Client{conn: conn}, make([]byte, exportBytes)
	err := c.exchange(make([]byte, greetingBytes))
	if err == nil {
		err = c.exchange(answer, fixedNoZeros, []byte("IHAVEOPT"), optionExportName, uint32(len(export)), []byte(export))
	}
	if err != nil {
		return nil, fmt.Errorf("open NBD export %s: %w", export, err)
	}
	c.SizeBytes = int64(binary.BigEndian.Uint64(answer))
	return c, nil
}

// Do sends a request, and waits for its reply. A write sends data, and a read fills it.
func (c *Client) Do(command Command, off int64, data []byte) error {
	return c.request(command, off, int64(len(data)), data)
}

// Discard frees a range of less than 4 GiB.
func (c *Client) Discard(off, length int64) error { return c.request(Trim, off, length, nil) }

func (c *Client) request(command Command, off, length int64, data []byte) error {
	request, reply := []any{requestMagic, command, cookie, off, uint32(length)}, make([]byte, replyBytes)
	switch command {
	case Write:
		request = append(request, data)
	case Disconnect:
		return c.exchange(nil, request...)
	}
	if err := c.exchange(reply, request...); err != nil {
		return err
	}
	if magic := binary.BigEndian.Uint32(reply); magic != replyMagic {
		return fmt.Errorf("an NBD reply begins with %#x", magic)
	}
	if errno := binary.BigEndian.Uint32(reply[4:]); errno != 0 {
		return Refusal{syscall.Errno(errno)}
	}
	if command == Read {
		return c.exchange(data)
	}
	return nil
}

// exchange sends some fields, and then fills answer.
func (c *Client) exchange(answer []byte, fields ...any) (err error) {
	var message []byte
	for _, f := range fields {
		if message, err = binary.Append(message, binary.BigEndian, f); err != nil {
			return err
		}
	}
	if len(message) > 0 {
		if _, err := c.conn.Write(message); err != nil {
			return err
		}
	}
	_, err = io.ReadFull(c.conn, answer)
	return err
}
