package drive

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"trinas/nfsgw/internal/writecache"
	"trinas/nfsgw/nbd"
	"trinas/replica"
	"trinas/replica/volume"
)

// A connection needs an attachment to write, which is an entry of the volume's log. It gets one
// with its first change, so that connecting costs no entry. Only if an earlier connection may still
// have changes in flight does it attach at once: that ends those before anything is read.

// right is what this node may do with an image.
type right int

const (
	unknown  right = iota // the primary is of an older version, which tells only by an attachment
	readOnly              // it is not active here
	writable
	fenced // it was active here, until another node took it
)

// The stages of a connection.
const (
	unchanged  = iota // it has sent no change
	changing          // it has
	superseded        // it has hung up, and another has opened the image since
)

// maxSettled bounds Server.settled. An image that is forgotten costs one more attachment.
const maxSettled = 1 << 14

// rightTo asks the volume's primary, which also tells the file's present size.
func (s *Server) rightTo(ctx context.Context, f *found) (right, error) {
	op, res := volume.Op{Kind: volume.Access, File: f.file, Gen: f.gen, Count: volume.AccessFence}, volume.Result{}
	if err := s.node.Do(ctx, f.vol, &op, &res); err != nil {
		return unknown, fmt.Errorf("look at %s: %w", f.name, err)
	}
	if res.Err != volume.OK {
		return unknown, fmt.Errorf("%w as %s: it has just been removed", nbd.ErrNoExport, f.name)
	}
	f.size = int64(res.Obj.After.SizeBytes)
	switch writers, barred, known := volume.DecodeFence(res.Data); {
	case !known:
		return unknown, nil
	case slices.Contains(writers, op.Node): // Do has put this node's number there
		return writable, nil
	case slices.Contains(barred, op.Node):
		return fenced, nil
	}
	return readOnly, nil
}

// open makes d one of its image's connections. One at a time does that: each ends those that have
// hung up, and two would end each other.
func (d *disk) open(ctx context.Context) error {
	s, i := d.server, d.image
	s.awaitClosingCaches(ctx, i)
	if err := i.lock(ctx); err != nil {
		return err
	}
	defer i.unlock()
	count, settled := s.endDeparted(i)
	if count >= s.opt.MaxImageConns {
		return fmt.Errorf("%s has %d connections, which is the maximum", d.name, count)
	}
	r, err := s.rightTo(ctx, &d.found) // under the lock: Reopen closes those that have seen an old size
	if err != nil {
		return err
	}
	d.writable = r != readOnly
	switch {
	case r == fenced:
		d.attachFenced()
	case r == unknown, r == writable && !settled:
		if err := d.attach(ctx); errors.Is(err, replica.ErrNotActive) {
			d.writable = false
		} else if err != nil {
			return err
		}
	}
	if err = d.register(); err == nil && d.writable {
		s.saveHolders()
	}
	return err
}

// register adds d to its image's connections, with its cache. The image's lock is held.
func (d *disk) register() error {
	s := d.server
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := d.findCache(); err != nil {
		return err
	}
	if d.image.disks[d] = struct{}{}; d.writable {
		delete(s.away, d.holder())
	}
	return nil
}

// attach gets d its attachment, and ends those of this node's connections that have ended. The image's lock is held.
func (d *disk) attach(ctx context.Context) error {
	s := d.server
	number, err := s.node.Attach(ctx, d.vol, d.file, d.gen, s.settle(d.image))
	if err == nil {
		d.sender.Attachment = number
		d.attached.Store(true)
		return nil
	}
	s.mu.Lock()
	delete(s.settled, d.imageID)
	s.mu.Unlock()
	switch {
	case errors.Is(err, replica.ErrShutOut):
		d.attachFenced()
		return nil
	case errors.Is(err, replica.ErrNoVolume) || errors.Is(err, replica.ErrNoImage):
		return fmt.Errorf("%w: %w", nbd.ErrNoExport, err)
	}
	return err
}

// attachFenced is for a guest whose node was fenced: QEMU aborts when a disk becomes read-only. It
// gets a number that no attachment has, since those are log entries'. The volume refuses all that it
// writes (EFENCED, an I/O error for the guest) until the image is active here again, and then makes it reconnect.
func (d *disk) attachFenced() {
	d.sender.Attachment = 1<<63 | rand.Uint64()
	d.attached.Store(true)
}

// prepareChange returns when d may send a change. Its error is what the client hears.
func (d *disk) prepareChange(ctx context.Context) error {
	if d.stage.Load() != changing {
		d.stage.CompareAndSwap(unchanged, changing)
		if d.stage.Load() == superseded {
			return nbd.ErrNoReply
		}
	}
	if d.attached.Load() {
		return nil
	}
	if d.image.lock(ctx) != nil {
		return nbd.ErrNoReply
	}
	defer d.image.unlock()
	if d.attached.Load() {
		return nil
	}
	if d.stage.Load() == superseded {
		return nbd.ErrNoReply
	}
	err := d.attach(ctx)
	if errors.Is(err, replica.ErrNotActive) {
		return errors.Join(err, writecache.ErrFenced)
	}
	if err == nil || errors.Is(err, nbd.ErrNoExport) {
		return err
	}
	return nbd.ErrNoReply // the next connection attaches at once, and is told why it cannot
}

// endDeparted ends the connections to an image that have hung up: they may have sent requests that were
// not read yet, which their successor sends again. It counts those that remain. settled: no connection
// that has ended has a change in flight. The image's lock is held.
func (s *Server) endDeparted(i *image) (count int, settled bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for d := range i.disks {
		if !d.conn.stopped && !d.conn.HungUp() {
			count++
			continue
		}
		d.conn.Stop()
		if d.stage.Swap(superseded) == changing {
			delete(s.settled, i.id)
		}
	}
	return count, s.settled[i.id]
}

// settle lists the attachments that outlive a new one. The image counts as settled from now on, and not
// from the answer on, because one of these may end meanwhile. The image's lock is held.
func (s *Server) settle(i *image) (others []uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.settled) >= maxSettled {
		clear(s.settled)
	}
	s.settled[i.id] = true
	for d := range i.disks {
		if d.attached.Load() && d.stage.Load() != superseded {
			others = append(others, d.sender.Attachment)
		}
	}
	slices.Sort(others)
	return others
}
