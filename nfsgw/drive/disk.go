package drive

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"syscall"
	"time"

	"trinas/nfsgw/internal/inflight"
	"trinas/nfsgw/internal/writecache"
	"trinas/nfsgw/nbd"
	"trinas/replica"
	replicadisk "trinas/replica/disk"
	"trinas/replica/volume"
)

// disk is an image as one connection uses it (nbd.Export).
type disk struct {
	server *Server
	conn   *conn
	image  *image
	found
	writable bool
	stage    atomic.Int32
	attached atomic.Bool   // sender has its attachment
	sender   volume.Sender // of what it writes
	closed   chan struct{}
	cache    *writecache.Cache // in front of it, or nil
}

func (d *disk) holder() holderID { return holderID{d.imageID, d.conn.peer} }

// A write becomes a log entry where it was received.
const _ = uint(nbd.Headroom - volume.MaxHeaderBytes)

// call is an operation on its way; pooled, since it is large.
type call struct {
	op    volume.Op
	res   volume.Result
	began time.Time
	slot  *inflight.Slot // holds the request while it is unanswered
}

func (d *disk) newCall(kind volume.Kind) *call {
	c, ok := d.server.calls.Get().(*call)
	if !ok {
		c = &call{}
		c.slot = inflight.NewSlot(&d.server.inflight, c)
	}
	c.began = time.Now()
	c.slot.Begin(d.vol, d.file, c.began)
	c.op.Kind, c.op.File, c.op.Gen = kind, d.file, d.gen
	return c
}

func (d *disk) free(c *call) {
	c.slot.End()
	*c = call{slot: c.slot} // nothing may keep buffers alive or show up in the next call
	d.server.calls.Put(c)
}

// Read reads the file. Behind its end, where it has become shorter, it is zeros.
func (d *disk) Read(ctx context.Context, offset int64, p []byte) error {
	c := d.newCall(volume.Read)
	defer d.free(c)
	c.op.Offset, c.op.Count, c.op.Data = uint64(offset), uint32(len(p)), p[:0:len(p)]
	if err := d.do(ctx, c); err != nil {
		return err
	}
	n := min(len(c.res.Data), len(p))
	if n > 0 && &c.res.Data[0] != &p[0] {
		copy(p, c.res.Data)
	}
	clear(p[n:])
	d.count(reads, int64(len(p)), c.began)
	return nil
}

// Write writes the file. It returns once a majority has synced it, whatever the client asks for.
func (d *disk) Write(ctx context.Context, offset int64, p, buffer []byte, _ nbd.Flags) (err error) {
	began := time.Now()
	if d.splits(offset, p) {
		err = d.writeInPieces(ctx, offset, p)
	} else {
		err = d.write(ctx, offset, p, buffer)
	}
	if err == nil {
		d.count(writes, int64(len(p)), began)
	}
	return err
}

func (d *disk) write(ctx context.Context, offset int64, p, buffer []byte) error {
	c := d.newCall(volume.Write)
	defer d.free(c)
	c.op.Offset, c.op.Data, c.op.Room = uint64(offset), p, buffer
	return d.change(ctx, c)
}

// keepBytes is up to where zeros are written where blocks are to stay allocated. Longer runs of zeros become holes in a volume, also when they are
// written as data, and no block is ever set aside for a later write: a hole then costs nothing but bytes that need not be sent.
const keepBytes = 64 << 10

// zeros are written.
var zeros [keepBytes]byte

// Zero makes whole blocks holes, and writes zeros over parts of blocks. To trim, the holes are enough.
func (d *disk) Zero(ctx context.Context, offset, length int64, how nbd.Flags) error {
	const block = replicadisk.BlockBytes
	began := time.Now()
	end := offset + length
	from, to := (offset+block-1)/block*block, end/block*block
	if from >= to || how&nbd.KeepFull != 0 && length <= keepBytes {
		from, to = end, end
	}
	if how&nbd.Fast != 0 && to-from < length {
		return syscall.ENOTSUP
	}
	if how&nbd.Trim == 0 {
		for _, part := range [][2]int64{{offset, from}, {to, end}} {
			if n := part[1] - part[0]; n > 0 {
				if err := d.write(ctx, part[0], zeros[:n], nil); err != nil {
					return err
				}
			}
		}
	}
	if err := d.punch(ctx, uint64(from), uint64(to)); err != nil {
		return err
	}
	d.count(zeroing, length, began)
	return nil
}

// punch makes the whole blocks from at to end holes. Those that are holes already cost no log entry.
func (d *disk) punch(ctx context.Context, at, end uint64) error {
	for at < end {
		runs, whole, err := d.readMap(ctx, at, end)
		if err != nil {
			return err
		}
		for _, r := range runs {
			for at = max(at, r.Offset); at < min(r.End, end); {
				length := min(end-at, volume.MaxHoleBytes)
				if err := d.deallocate(ctx, int64(at), int64(length)); err != nil {
					return err
				}
				at += length
			}
		}
		if whole {
			break
		}
	}
	return nil
}

func (d *disk) deallocate(ctx context.Context, offset, length int64) error {
	c := d.newCall(volume.Deallocate)
	defer d.free(c)
	c.op.Offset, c.op.Count = uint64(offset), uint32(length)
	return d.change(ctx, c)
}

// Flush has nothing to wait for: whatever was answered is on the disks of a majority.
func (d *disk) Flush(context.Context) error { return nil }

// Status tells where the file has holes.
func (d *disk) Status(ctx context.Context, offset, length int64, extents *nbd.Extents) error {
	at, end := uint64(offset), uint64(offset+length)
	for at < end {
		runs, whole, err := d.readMap(ctx, at, end)
		if err != nil {
			return err
		}
		if whole {
			runs = append(runs, volume.Run{Offset: end, End: end})
		}
		before := at
		for _, r := range runs {
			from := min(max(r.Offset, at), end)
			to := max(from, min(r.End, end))
			if from > at && !extents.Add(int64(from-at), nbd.Hole|nbd.Zero) || to > from && !extents.Add(int64(to-from), 0) {
				return nil
			}
			at = to
		}
		if at == before {
			return nil // no answer can be so; the client asks again
		}
	}
	return nil
}

// readMap returns ranges from offset on that are no holes; whole: there are no others before end.
func (d *disk) readMap(ctx context.Context, offset, end uint64) (runs []volume.Run, whole bool, err error) {
	c := d.newCall(volume.ReadMap)
	defer d.free(c)
	c.op.Offset, c.op.Count = offset, uint32(end-offset) // an NBD request has less than 4 GiB
	if err := d.do(ctx, c); err != nil {
		return nil, false, err
	}
	runs, err = volume.DecodeMap(c.res.Data)
	return runs, c.res.EOF, err
}

// Close ends the connection's part in the image.
func (d *disk) Close() error { return d.close(d.conn.Left()) }

// close is Close. done: the client has no more use for the image, and will not reconnect.
func (d *disk) close(done bool) error {
	s := d.server
	s.mu.Lock()
	delete(d.image.disks, d)
	if d.stage.Load() == changing {
		delete(s.settled, d.imageID)
	}
	if d.writable && (!done || d.cache != nil && d.cache.IsDirty()) && !d.hasSuccessor() {
		s.away[d.holder()] = true
	}
	s.mu.Unlock()
	s.release(d.image)
	if d.writable && done {
		s.saveHolders()
	}
	close(d.closed)
	return nil
}

// hasSuccessor reports whether d's process has another writable connection to the image. Server.mu is held.
func (d *disk) hasSuccessor() bool {
	for other := range d.image.disks {
		if other.writable && other.conn.peer == d.conn.peer {
			return true
		}
	}
	return false
}

// change has a change carried out, in its place among the connection's others. One without an outcome keeps that: the connection ends with it.
func (d *disk) change(ctx context.Context, c *call) error {
	if err := d.prepareChange(ctx); err != nil {
		return err
	}
	d.sender.Begin(&c.op)
	err := d.do(ctx, c)
	if !errors.Is(err, nbd.ErrNoReply) {
		d.sender.End(&c.op)
	}
	return err
}

// againAfter is how long a request without an outcome waits before the client is to send it again: it would at once.
const againAfter = time.Second

// do has an operation carried out, and turns its outcome into what the client hears. It waits while the volume has no primary.
func (d *disk) do(ctx context.Context, c *call) error {
	err := d.server.node.Do(ctx, d.vol, &c.op, &c.res)
	switch {
	case err == nil:
		return outcome(c.res.Err)
	case errors.Is(err, replica.ErrNoVolume): // it was deleted
		return fmt.Errorf("%w: %w", syscall.EIO, err)
	case ctx.Err() == nil:
		d.server.opt.Log.Debug("request for a guest's disk put off", "export", d.name, "operation", c.op.Kind, "err", err)
		select {
		case <-time.After(againAfter):
		case <-ctx.Done():
		}
	}
	return nbd.ErrNoReply
}

// outcome is what the client is told of an operation that was carried out.
func outcome(e volume.Errno) error {
	switch e {
	case volume.OK:
		return nil
	case volume.EDETACHED: // another connection has taken this one's place
		return nbd.ErrNoReply
	case volume.EFENCED:
		return writecache.ErrFenced
	case volume.ENOSPC, volume.EDQUOT, volume.EFBIG:
		return syscall.Errno(e)
	}
	return syscall.EIO
}
