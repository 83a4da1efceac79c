package nbd

import (
	"context"
	"errors"
	"fmt"
	"math/bits"
)

// Backend has the exports that clients ask for by name. Its methods may be called for many
// connections at a time. They may wait as long as they like: ctx ends when the client has left.
type Backend interface {
	// Exports lists the names that clients are told.
	Exports(ctx context.Context) ([]string, error)

	// Info tells what Open would, and changes nothing: clients ask before they decide.
	Info(ctx context.Context, name string) (Info, error)

	// Open is asked once for each connection that proceeds to read and write. The empty name is the
	// default export's. The error matches ErrNoExport when there is none of that name. Its text is what the client is told.
	Open(ctx context.Context, name string) (Export, Info, error)
}

// Export is a disk as one connection uses it.
//
// Offsets and lengths are bytes, whole blocks of Info.MinBlock, and never reach beyond the size.
// Methods are called for many requests at a time, in no order. Memory that they get is the server's
// again when they return. ctx ends when nobody waits for an answer any more.
//
// Errors become what the client is told: syscall.ENOSPC, EDQUOT and EFBIG "no space", EPERM, EACCES
// and EROFS "not permitted", EINVAL and ESHUTDOWN themselves, all others an I/O error. Each of them
// reaches the guest. ErrNoReply, and the end of a context, do not: the connection is closed, and a
// client that reconnects (QEMU) sends all that was not answered again.
type Export interface {
	// Read fills p.
	Read(ctx context.Context, offset int64, p []byte) error

	// Write writes p; with FUA it is durable when Write returns. p is the end of space, whose
	// other bytes, at least Headroom, may be overwritten.
	Write(ctx context.Context, offset int64, p, buffer []byte, how Flags) error

	// Zero makes a range read as zeros. It may be almost 4 GiB, whatever Info.MaxPayload says.
	Zero(ctx context.Context, offset, length int64, how Flags) error

	// Flush returns when all that was answered before it began is durable.
	Flush(ctx context.Context) error

	// Status tells which parts of a range are allocated, from its beginning on, by extents.Add. It
	// may stop early.
	Status(ctx context.Context, offset, length int64, extents *Extents) error

	// Close is called once, when no other method runs or will be called.
	Close() error
}

// Flags say how something is to be written.
type Flags uint8

const (
	FUA      Flags = 1 << iota // durable before the return
	KeepFull                   // Zero: make no hole, so that later writes find space
	Fast                       // Zero: fail with syscall.ENOTSUP, and change nothing, unless it is faster than Write
	Trim                       // Zero: the range is no longer needed; parts of blocks may stay as they are
)

// ErrNoExport says that there is no export of that name.
var ErrNoExport = errors.New("no such export")

// ErrNoReply says that a request has no outcome that the client may be told, as when the agent stops.
var ErrNoReply = errors.New("request without an outcome")

// Info is what a client learns of an export. One that QEMU uses must never become smaller or
// read-only: QEMU aborts when it learns that after a reconnect.
type Info struct {
	Size      int64 // bytes, a multiple of MinBlock
	ReadOnly  bool
	MultiConn bool // a flush over one connection covers what was answered over the others

	// Powers of two, in bytes: all requests are multiples of MinBlock (0: 1; at most 64 KiB),
	// and those of PreferredBlock are fast (0: 4096; at least 512).
	MinBlock, PreferredBlock uint32

	// MaxPayload is the most bytes of a read or write (0: 32 MiB, which is also the most). Clients
	// that do not ask for it, as Linux', have longer ones carried out piece by piece.
	MaxPayload uint32
}

// MaxPayload is the most bytes of one read or write. The protocol asks servers to take as much.
const MaxPayload = 32 << 20

// complete fills in defaults, and refuses what clients would stumble over.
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
