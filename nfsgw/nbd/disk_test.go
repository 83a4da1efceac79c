package nbd

import (
	"bytes"
	"context"
	"sync"
	"sync/atomic"
	"syscall"
)

// disk is a backend with one export in memory, which knows which of its blocks were never written.
type disk struct {
	name string
	info Info

	opened, closed atomic.Int32
	flushes        atomic.Int32
	last           atomic.Uint32 // Flags of the last Write or Zero

	// before, if set, is called before each operation. An error from it fails the operation.
	before func(ctx context.Context, what string) error

	mu    sync.Mutex
	data  []byte
	holes []bool // by block of diskBlock bytes
}

const diskBlock = 4096

func newDisk(name string, size int) *disk {
	d := &disk{name: name, info: Info{Size: int64(size)}, data: make([]byte, size), holes: make([]bool, (size+diskBlock-1)/diskBlock)}
	for i := range d.holes {
		d.holes[i] = true
	}
	return d
}

func (d *disk) ask(ctx context.Context, what string) error {
	if d.before == nil {
		return nil
	}
	return d.before(ctx, what)
}

// holds reports whether the disk's content is want.
func (d *disk) holds(want []byte) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return bytes.Equal(d.data, want)
}

// holeAt reports whether the block at offset is a hole.
func (d *disk) holeAt(offset int) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.holes[offset/diskBlock]
}

func (d *disk) Exports(ctx context.Context) ([]string, error) {
	return []string{d.name}, d.ask(ctx, "exports")
}

func (d *disk) Info(ctx context.Context, name string) (Info, error) {
	if name != d.name {
		return Info{}, ErrNoExport
	}
	return d.info, d.ask(ctx, "info")
}

func (d *disk) Open(ctx context.Context, name string) (Export, Info, error) {
	if name != d.name {
		return nil, Info{}, ErrNoExport
	}
	if err := d.ask(ctx, "open"); err != nil {
		return nil, Info{}, err
	}
	d.opened.Add(1)
	return d, d.info, nil
}

func (d *disk) Close() error {
	d.closed.Add(1)
	return nil
}

// runs calls f for each run of holes or of allocated blocks in a range.
func (d *disk) runs(offset, length int64, f func(from, to int64, hole bool) bool) {
	for at := offset; at < offset+length; {
		hole, to := d.holes[at/diskBlock], at
		for to < offset+length && d.holes[to/diskBlock] == hole {
			to = to/diskBlock*diskBlock + diskBlock
		}
		to = min(to, offset+length)
		if !f(at, to, hole) {
			return
		}
		at = to
	}
}

func (d *disk) Read(ctx context.Context, offset int64, p []byte) error {
	if err := d.ask(ctx, "read"); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.runs(offset, int64(len(p)), func(from, to int64, hole bool) bool {
		if hole {
			clear(p[from-offset : to-offset])
		} else {
			copy(p[from-offset:], d.data[from:to])
		}
		return true
	})
	return nil
}

func (d *disk) Write(ctx context.Context, offset int64, p, buffer []byte, how Flags) error {
	if err := d.ask(ctx, "write"); err != nil {
		return err
	}
	if at := len(buffer) - len(p); at < Headroom || &buffer[at] != &p[0] {
		return syscall.EIO
	}
	d.last.Store(uint32(how))
	d.mu.Lock()
	defer d.mu.Unlock()
	copy(d.data[offset:], p)
	clear(buffer)
	for at := offset / diskBlock; at*diskBlock < offset+int64(len(p)); at++ {
		d.holes[at] = false
	}
	return nil
}

func (d *disk) Zero(ctx context.Context, offset, length int64, how Flags) error {
	if err := d.ask(ctx, "zero"); err != nil {
		return err
	}
	d.last.Store(uint32(how))
	d.mu.Lock()
	defer d.mu.Unlock()
	clear(d.data[offset : offset+length])
	for at := offset / diskBlock; at*diskBlock < offset+length; at++ {
		whole := at*diskBlock >= offset && min((at+1)*diskBlock, int64(len(d.data))) <= offset+length
		if how&KeepFull != 0 {
			d.holes[at] = false
		} else if whole {
			d.holes[at] = true
		}
	}
	return nil
}

func (d *disk) Flush(ctx context.Context) error {
	d.flushes.Add(1)
	return d.ask(ctx, "flush")
}

func (d *disk) Status(ctx context.Context, offset, length int64, extents *Extents) error {
	if err := d.ask(ctx, "status"); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.runs(offset, length, func(from, to int64, hole bool) bool {
		if hole {
			return extents.Add(to-from, Hole|Zero)
		}
		return extents.Add(to-from, 0)
	})
	return nil
}
