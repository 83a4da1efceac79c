package nbd

import (
	"context"
	"errors"
	"fmt"
	"math/bits"
)

// Backend provides the exports that clients request by name. Its methods may be called concurrently
// for many connections. They may block indefinitely, because ctx is cancelled when the client
// disconnects.
type Backend interface {
	// Exports returns the names to list to clients.
	Exports(ctx context.Context) ([]string, error)

	// Info returns the same Info as Open, but has no side effects. Clients use it before they
	// choose an export.
	Info(ctx context.Context, name string) (Info, error)

	// Open is called once for each connection that enters the transmission phase. The empty name
	// means the default export. The error matches ErrNoExport if no export has that name. The text
	// of the error is sent to the client.
	Open(ctx context.Context, name string) (Export, Info, error)
}

// Export is a disk as one connection uses it.
//
// Offsets and lengths are in bytes. They are multiples of Info.MinBlock, and never extend beyond
// the size. The methods are called concurrently and in any order. They must not use a buffer after
// they return. ctx is cancelled when the reply is no longer needed.
//
// Errors are translated for the client, which passes them on to the guest:
//
//	syscall.ENOSPC, EDQUOT, EFBIG   no space
//	syscall.EPERM, EACCES, EROFS    not permitted
//	syscall.EINVAL, ESHUTDOWN       unchanged
//	syscall.ENOTSUP, with Fast      not supported
//	all others                      I/O error
//
// ErrNoReply and context errors do not reach the guest. They close the connection, and a client
// that reconnects (QEMU) resends all unanswered requests.
type Export interface {
	// Read fills p.
	Read(ctx context.Context, offset int64, p []byte) error

	// Write writes p. With FUA, the data is durable when Write returns. p is the tail of buffer. At
	// least Headroom bytes of buffer precede p, and Write may overwrite them.
	Write(ctx context.Context, offset int64, p, buffer []byte, how Flags) error

	// Zero makes a range read as zeros. The length may be almost 4 GiB, regardless of
	// Info.MaxPayload.
	Zero(ctx context.Context, offset, length int64, how Flags) error

	// Flush returns once all writes that were acknowledged before the call are durable.
	Flush(ctx context.Context) error

	// Status reports which parts of a range are allocated. It calls extents.Add for consecutive
	// extents from the start of the range, and may stop before the end.
	Status(ctx context.Context, offset, length int64, extents *Extents) error

	// Close is called once, when no other method runs or will be called.
	Close() error
}

// Flags modify a Write or a Zero.
type Flags uint8

const (
	FUA      Flags = 1 << iota // the change is durable when the method returns
	KeepFull                   // Zero: do not punch a hole, so that later writes have space
	Fast                       // Zero: fail with syscall.ENOTSUP, and change nothing, unless it is faster than Write
	Trim                       // Zero: the range is no longer needed; parts of blocks may stay as they are
)

// ErrNoExport says that there is no export of that name.
var ErrNoExport = errors.New("no such export")

// ErrNoReply means that a request has no outcome that may be reported to the client, for example
// because the agent is stopping.
var ErrNoReply = errors.New("request without an outcome")

// Info describes an export to the client. An export that QEMU uses must never shrink or become
// read-only, because QEMU aborts if it sees that after a reconnect.
type Info struct {
	Size      int64 // bytes, a multiple of MinBlock
	ReadOnly  bool
	MultiConn bool // a flush on one connection also covers writes acknowledged on the others

	// The block sizes are powers of two, in bytes. All requests must be aligned to MinBlock
	// (default 1, at most 64 KiB). Requests that are aligned to PreferredBlock are fast (default
	// 4096, at least 512).
	MinBlock, PreferredBlock uint32

	// MaxPayload is the maximum length of a read or write, in bytes. The default and upper limit is
	// 32 MiB. Clients that do not ask for the block sizes, such as Linux, may send longer requests,
	// which the server splits.
	MaxPayload uint32
}

// MaxPayload is the maximum length of one read or write, in bytes. The protocol recommends that
// servers accept this length.
const MaxPayload = 32 << 20

// complete fills in the defaults, and rejects sizes that the protocol does not allow.
func (i Info) complete() (Info, error) {
	if i.MinBlock == 0 {
		i.MinBlock = 1
	}
	if i.PreferredBlock == 0 {
		i.PreferredBlock = max(4096, i.MinBlock)
	}
	if i.MaxPayload == 0 {
		i.MaxPayload = MaxPayload
	}
	if i.Size < 0 || bits.OnesCount32(i.MinBlock) != 1 || i.MinBlock > 64<<10 || i.Size%int64(i.MinBlock) != 0 ||
		bits.OnesCount32(i.PreferredBlock) != 1 || i.PreferredBlock < max(512, i.MinBlock) ||
		i.MaxPayload < i.PreferredBlock || i.MaxPayload > MaxPayload || i.MaxPayload%i.MinBlock != 0 {
		return i, fmt.Errorf("export has sizes that NBD does not allow: %+v", i)
	}
	return i, nil
}
