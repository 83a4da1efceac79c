package nbd

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"
	"time"

	"trinas/replica/text"
)

// maxOptionBytes is the size of the largest option that is parsed. It is enough for a name of 4096
// bytes and many queries.
const maxOptionBytes = 64 << 10

// maxOptions is the maximum number of options in one handshake. Most clients send three.
const maxOptions = 10_000

// handshake lets the client choose an export. It returns nil once the export is open and the
// transmission phase begins.
func (c *Conn) handshake() error {
	c.in.end = time.Now().Add(c.server.opt.HandshakeTimeout)
	if err := c.sendHandshake(appendGreeting(nil)); err != nil {
		return err
	}
	b, err := c.in.take(4, false)
	if err != nil {
		return err
	}
	flags := binary.BigEndian.Uint32(b)
	if flags&^(flagFixedNewstyle|flagNoZeroes) != 0 {
		return fmt.Errorf("%w: the client's handshake flags are %#x", ErrProtocol, flags)
	}
	h := handshake{Conn: c, zeroes: flags&flagNoZeroes == 0}
	for n := 0; c.export == nil; n++ {
		if n == maxOptions {
			return fmt.Errorf("%w: %d options", ErrProtocol, n)
		}
		if err := h.next(); err != nil {
			return err
		}
	}
	c.in.end = time.Time{}
	c.in.setDeadline(time.Time{})
	return nil
}

// handshake is the state of a connection that has no export yet.
type handshake struct {
	*Conn
	zeroes   bool   // the reply to EXPORT_NAME ends with 124 zero bytes
	selected bool   // the client has selected base:allocation
	context  string // the name of the export for which it was selected
}

// next reads and answers one option:
//
//	| IHAVEOPT 8 | option 4 | length 4 | data |
func (h *handshake) next() error {
	b, err := h.in.take(16, false)
	if err != nil {
		return err
	}
	magic, option, length := binary.BigEndian.Uint64(b), binary.BigEndian.Uint32(b[8:]), binary.BigEndian.Uint32(b[12:])
	switch {
	case magic != magicOption:
		return fmt.Errorf("%w: an option begins with %#x", ErrProtocol, magic)
	case length > MaxPayload:
		return fmt.Errorf("%w: an option of %d bytes", ErrProtocol, length)
	case length > maxOptionBytes:
		if err := h.in.skip(int(length)); err != nil {
			return err
		}
		if option == optExportName { // the protocol has no error reply for this option
			return fmt.Errorf("%w: a name of %d bytes", ErrProtocol, length)
		}
		return h.replyEmpty(option, repErrTooBig)
	}
	data := make([]byte, length)
	if err := h.in.read(data); err != nil {
		return err
	}
	return h.answer(option, data)
}

// answer handles one option and sends its replies.
func (h *handshake) answer(option uint32, data []byte) error {
	switch option {
	case optExportName:
		return h.exportName(string(data))
	case optAbort:
		_ = h.replyEmpty(option, repAck) // the client may disconnect without waiting for it
		return errDisconnect
	case optList:
		if len(data) > 0 {
			return h.replyEmpty(option, repErrInvalid)
		}
		return h.list()
	case optInfo, optGo:
		ask, ok := decodeInfoRequest(data)
		if !ok {
			return h.replyEmpty(option, repErrInvalid)
		}
		return h.inform(option, &ask)
	case optStructured:
		if len(data) > 0 {
			return h.replyEmpty(option, repErrInvalid)
		}
		h.structured = true
		return h.replyEmpty(option, repAck)
	case optListContext, optSetContext:
		if option == optSetContext {
			h.selected = false // even a failed SET_META_CONTEXT clears the selection
		}
		q, ok := decodeQueries(data)
		if !ok || !h.structured {
			return h.replyEmpty(option, repErrInvalid)
		}
		return h.listContexts(option, &q)
	}
	return h.replyEmpty(option, repErrUnsup)
}

// sendHandshake writes a message of the handshake, within ReplyTimeout.
func (h *Conn) sendHandshake(b []byte) error {
	if err := h.nc.SetWriteDeadline(time.Now().Add(h.server.opt.ReplyTimeout)); err != nil {
		return err
	}
	_, err := h.nc.Write(b)
	return err
}

// replyEmpty sends an option reply without data, which is an error or ACK.
func (h *handshake) replyEmpty(option, reply uint32) error {
	return h.sendHandshake(appendAnswer(nil, option, reply, 0))
}

// refuseFor sends the error reply for a backend's error, with the error's text as a message for the
// user. If the connection must close instead, it returns err.
func (h *handshake) refuseFor(option uint32, err error) error {
	reply := uint32(repErrUnknown)
	switch {
	case err == errStopped || err == errLeft || noReply(err) || h.ctx.Err() != nil:
		return err
	case errors.Is(err, syscall.ESHUTDOWN):
		reply = repErrShutdown
	case errors.Is(err, syscall.EPERM) || errors.Is(err, syscall.EACCES):
		reply = repErrPolicy
	}
	why := text.Message(err.Error())
	if len(why) > maxStringBytes {
		why = strings.ToValidUTF8(why[:maxStringBytes], "")
	}
	return h.sendHandshake(append(appendAnswer(nil, option, reply, len(why)), why...))
}

// list handles LIST. It sends one SERVER reply for each export, and then ACK. A SERVER reply holds:
//
//	| length 4 | name |
func (h *handshake) list() error {
	var names []string
	err := h.await(func(ctx context.Context) (err error) {
		names, err = h.backend.Exports(ctx)
		return err
	})
	if err != nil {
		return h.refuseFor(optList, err)
	}
	var b []byte
	for _, name := range names {
		b = appendAnswer(b, optList, repServer, 4+len(name))
		b = binary.BigEndian.AppendUint32(b, uint32(len(name)))
		b = append(b, name...)
	}
	return h.sendHandshake(appendAnswer(b, optList, repAck, 0))
}

// exportName handles EXPORT_NAME. It sends the export's description. An error closes the
// connection, because this option has no error reply.
func (h *handshake) exportName(name string) error {
	if !validString(name) {
		return fmt.Errorf("%w: a name that is no string", ErrProtocol)
	}
	if err := h.open(name, false); err != nil {
		return err
	}
	b := appendExport(nil, &h.info, h.structured)
	if h.zeroes {
		b = append(b, make([]byte, 124)...)
	}
	return h.sendHandshake(b)
}

// inform handles INFO and GO. GO also opens the export. Each INFO reply holds a type (2 bytes),
// followed by:
//
//	EXPORT:     | size 8 | transmission flags 2 |
//	NAME:       | name |
//	BLOCK_SIZE: | least 4 | preferred 4 | longest read or write 4 |
func (h *handshake) inform(option uint32, ask *infoRequest) error {
	info, err := Info{}, error(nil)
	if option == optGo {
		err = h.open(ask.name, ask.wantsBlockSize)
		info = h.info
	} else {
		err = h.await(func(ctx context.Context) (err error) {
			if info, err = h.backend.Info(ctx, ask.name); err == nil {
				info, err = info.complete()
			}
			return err
		})
	}
	if err != nil {
		return h.refuseFor(option, err)
	}
	b := appendAnswer(nil, option, repInfo, 12)
	b = binary.BigEndian.AppendUint16(b, infoExport)
	b = appendExport(b, &info, h.structured)
	if ask.wantsName {
		b = appendAnswer(b, option, repInfo, 2+len(ask.name))
		b = binary.BigEndian.AppendUint16(b, infoName)
		b = append(b, ask.name...)
	}
	if ask.wantsBlockSize {
		b = appendAnswer(b, option, repInfo, 14)
		b = binary.BigEndian.AppendUint16(b, infoBlockSize)
		b = binary.BigEndian.AppendUint32(b, info.MinBlock)
		b = binary.BigEndian.AppendUint32(b, info.PreferredBlock)
		b = binary.BigEndian.AppendUint32(b, info.MaxPayload)
	}
	return h.sendHandshake(appendAnswer(b, option, repAck, 0))
}

// open opens the export, which ends the handshake. sendsBlockSizes is true if the client will
// receive the export's block sizes.
func (h *handshake) open(name string, sendsBlockSizes bool) error {
	return h.await(func(ctx context.Context) error {
		export, info, err := h.backend.Open(ctx, name)
		if err != nil {
			return err
		}
		if info, err = info.complete(); err != nil {
			return errors.Join(err, export.Close())
		}
		h.export, h.info, h.noBlockSizes = export, info, !sendsBlockSizes
		h.session.contexts = h.selected && h.context == name
		return nil
	})
}

// errLeft means that the client disconnected while the backend was being called.
var errLeft = fmt.Errorf("%w: the client left during the handshake", io.ErrUnexpectedEOF)

// await calls the backend, which may block for a long time, for example until the volume has a
// primary. That time does not count against HandshakeTimeout. The call is cancelled if the client
// disconnects. Otherwise a client that keeps reconnecting would leave a blocked call behind each
// time.
func (h *handshake) await(ask func(context.Context) error) error {
	ctx, cancel := context.WithCancel(h.ctx)
	defer cancel()
	began := time.Now()
	h.in.setDeadline(time.Time{})
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		if err := h.in.peek(); err != nil && (!errors.Is(err, os.ErrDeadlineExceeded) || h.in.isStopped()) {
			cancel()
		}
	}()
	err := ask(ctx)
	h.in.setDeadline(time.Unix(1, 0)) // ends the peek
	<-watched
	h.in.end = h.in.end.Add(time.Since(began))
	if noReply(err) && ctx.Err() != nil && h.ctx.Err() == nil {
		if h.in.isStopped() {
			return errStopped
		}
		return errLeft
	}
	return err
}
