package nbd

import (
	"encoding/binary"
	"errors"
	"fmt"
	"syscall"
)

// ErrProtocol means that a client has violated the protocol. Either the rest of its input cannot be
// parsed, or it exceeds a limit.
var ErrProtocol = errors.New("not the NBD protocol")

// command is a request as the client sent it.
type command struct {
	flags, kind uint16
	cookie      uint64 // the client's ID for the request; may be reused right after the reply
	offset      uint64
	length      uint32
}

// decodeCommand decodes a request:
//
//	| magic 4 | flags 2 | type 2 | cookie 8 | offset 8 | length 4 | of WRITE: data |
//
// After an error, the start of the next request is unknown.
func decodeCommand(b []byte) (c command, err error) {
	if magic := binary.BigEndian.Uint32(b); magic != magicRequest {
		return c, fmt.Errorf("%w: a request begins with %#x", ErrProtocol, magic)
	}
	c = command{
		flags:  binary.BigEndian.Uint16(b[4:]),
		kind:   binary.BigEndian.Uint16(b[6:]),
		cookie: binary.BigEndian.Uint64(b[8:]),
		offset: binary.BigEndian.Uint64(b[16:]),
		length: binary.BigEndian.Uint32(b[24:]),
	}
	if c.kind == cmdWrite && c.length > MaxPayload {
		return c, fmt.Errorf("%w: a write of %d bytes", ErrProtocol, c.length)
	}
	return c, nil
}

// session holds the settings that the handshake has negotiated.
type session struct {
	info         Info
	structured   bool // structured replies are enabled
	contexts     bool // the client has selected base:allocation for BLOCK_STATUS
	noBlockSizes bool // the client has not asked for block sizes
}

// maxTransfer returns the maximum length of a read or write. A client that did not ask for the
// block sizes may rely on the protocol's default.
func (s *session) maxTransfer() uint32 {
	if s.noBlockSizes {
		return MaxPayload
	}
	return s.info.MaxPayload
}

// check returns the error with which a command must be refused, or 0 if it is valid.
func (s *session) check(c *command) uint32 {
	allowed := uint16(cmdFlagFUA) // some clients set it on every command
	beyond := uint32(errnoInval)
	changes := false
	switch c.kind {
	case cmdRead:
		if s.structured {
			allowed |= cmdFlagDF
		}
		if c.length > s.maxTransfer() {
			return s.tooLong()
		}
	case cmdWrite:
		changes, beyond = true, errnoNoSpace
	case cmdFlush:
		if c.flags&^allowed != 0 || c.offset != 0 || c.length != 0 {
			return errnoInval
		}
		return 0
	case cmdTrim:
		changes = true
	case cmdWriteZeroes:
		changes, beyond = true, errnoNoSpace
		allowed |= cmdFlagNoHole | cmdFlagFastZero
	case cmdBlockStatus:
		allowed |= cmdFlagReqOne
		if !s.contexts || c.length == 0 {
			return errnoInval
		}
	default:
		return errnoInval
	}
	size, block := uint64(s.info.Size), uint64(s.info.MinBlock)
	switch {
	case c.flags&^allowed != 0:
		return errnoInval
	case changes && s.info.ReadOnly:
		return errnoPerm
	case c.offset > size || uint64(c.length) > size-c.offset:
		return beyond
	case c.offset%block != 0 || uint64(c.length)%block != 0 || c.kind == cmdWrite && c.length > s.maxTransfer():
		return errnoInval
	}
	return 0
}

// tooLong returns the error for a READ above the maximum length. EOVERFLOW makes clients retry with
// shorter reads, but is defined only with structured replies.
func (s *session) tooLong() uint32 {
	if s.structured {
		return errnoOverflow
	}
	return errnoInval
}

// backendFlags returns the Flags for a command that modifies data.
func (c *command) backendFlags() (f Flags) {
	if c.flags&cmdFlagFUA != 0 {
		f |= FUA
	}
	if c.kind == cmdTrim {
		f |= Trim
	}
	if c.flags&cmdFlagNoHole != 0 {
		f |= KeepFull
	}
	if c.flags&cmdFlagFastZero != 0 {
		f |= Fast
	}
	return f
}

// errnoOf translates a backend's error into an NBD error; see Export.
func errnoOf(err error, how Flags) uint32 {
	var e syscall.Errno
	if !errors.As(err, &e) {
		return errnoIO
	}
	switch e {
	case syscall.ENOSPC, syscall.EDQUOT, syscall.EFBIG:
		return errnoNoSpace
	case syscall.EPERM, syscall.EACCES, syscall.EROFS:
		return errnoPerm
	case syscall.EINVAL:
		return errnoInval
	case syscall.ESHUTDOWN:
		return errnoShutdown
	case syscall.ENOTSUP:
		if how&Fast != 0 {
			return errnoNotSup
		}
	}
	return errnoIO
}
