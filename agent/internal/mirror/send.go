package mirror

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"trinas/agent/internal/store"
	"trinas/replica/disk"
	"trinas/replica/volume"
)

const (
	// maxStreams bounds the streams that a node sends. Each takes up to 2 MiB per frame in flight.
	maxStreams = 12
	// readsInFlight is per frame. Scattered blocks would otherwise wait for the disk one by one.
	readsInFlight = 4
	// maxStreamSeconds bounds dataRequest.Seconds.
	maxStreamSeconds = 60
	// writeBytes must reach the mirror within idleLimit.
	writeBytes = 64 << 10
)

// errEnough ends a stream whose time has passed.
var errEnough = errors.New("the stream has lasted long enough")

// sender cuts a disk's changes into frames, and sends them.
type sender struct {
	content
	codec  *codec
	frames pipeline[[]byte]
	until  time.Time // zero: the stream has no time limit
	// sendsBad is false for a mirror that takes no bad blocks.
	sendsBad bool

	ranges    []volume.ChangedRange // of the next frame
	dataBytes uint64                // of those
	planned   uint64                // the end of the last range
	sent      uint64                // the last frame's next
}

func (s *source) data(ctx context.Context, req dataRequest) (stream, error) {
	d, err := s.findDisk(ctx, req.Disk, volume.HoldPrefix)
	var base store.Snapshot
	if err == nil && req.Base != nil {
		base, err = s.findDisk(ctx, *req.Base, volume.HoldPrefix, volume.CopyPrefix)
	}
	if err != nil {
		return nil, err
	}
	if req.Base != nil && base.In.ID != d.In.ID || req.Offset >= d.SizeBytes || req.Offset%disk.BlockBytes != 0 || len(req.Extents) > windowExtents ||
		slices.ContainsFunc(req.Extents, func(offset uint64) bool { return offset >= d.SizeBytes }) {
		return nil, errors.New("the request for data is out of range")
	}
	return func(ctx context.Context, w http.ResponseWriter) {
		release, err := acquire(ctx, s.service.streams)
		if err != nil {
			return
		}
		defer release()
		out := &sender{content: contentOf(d), codec: s.service.codec, sendsBad: req.BadBlocks, planned: req.Offset, sent: req.Offset}
		out.frames.finish = func(frame []byte) error { return writeFrame(w, frame) }
		if len(req.Extents) > 0 {
			err = out.sendExtents(ctx, req.Extents)
		} else {
			out.until = time.Now().Add(time.Duration(min(req.Seconds, maxStreamSeconds)) * time.Second)
			err = out.sendChanges(ctx, base.SnapshotRef)
		}
		if err = errors.Join(out.frames.wait(), err); err != nil && !errors.Is(err, errEnough) {
			s.service.Log.Debug("a stream to a mirror has ended early", "volume", s.Name, "image", req.Disk.Path, "err", err)
		}
	}, nil
}

func writeFrame(w http.ResponseWriter, frame []byte) error {
	c := http.NewResponseController(w)
	for part := range slices.Chunk(frame, writeBytes) {
		if err := c.SetWriteDeadline(time.Now().Add(idleLimit)); err != nil {
			return err
		}
		if _, err := w.Write(part); err != nil {
			return err
		}
	}
	return c.Flush()
}

func (s *sender) sendChanges(ctx context.Context, base volume.SnapshotRef) error {
	for s.sent < s.sizeBytes {
		changes, err := s.changes(ctx, base, s.planned)
		if err != nil {
			return err
		}
		for _, r := range changes.Ranges {
			if err := s.add(ctx, r); err != nil {
				return err
			}
		}
		s.planned = changes.Next
		if err := s.flush(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (s *sender) sendExtents(ctx context.Context, offsets []uint64) error {
	for _, offset := range offsets {
		if err := s.add(ctx, volume.ChangedRange{Offset: offset, Length: volume.ExtentBytes}); err != nil {
			return err
		}
	}
	s.planned = s.sizeBytes
	return s.flush(ctx)
}

// add plans a range in whole blocks. After a truncation, zeros can begin or end within a block. Such
// a block is sent as data.
func (s *sender) add(ctx context.Context, r volume.ChangedRange) error {
	down := func(offset uint64) uint64 { return offset - offset%disk.BlockBytes }
	up := func(offset uint64) uint64 { return min(down(offset+disk.BlockBytes-1), s.sizeBytes) }
	start, end := r.Offset, r.Offset+r.Length
	if !r.Zero {
		return s.addBlocks(ctx, down(start), up(end), false)
	}
	err := s.addBlocks(ctx, down(start), up(start), false)
	if err == nil {
		err = s.addBlocks(ctx, up(start), down(end), true)
	}
	if err == nil {
		err = s.addBlocks(ctx, down(end), up(end), false)
	}
	return err
}

// addBlocks plans the blocks from start to end that are not planned yet.
func (s *sender) addBlocks(ctx context.Context, start, end uint64, zero bool) error {
	for start = max(start, s.planned); start < end; start = s.planned {
		length := min(end-start, volume.MaxHoleBytes)
		if !zero {
			length = min(length, maxFrameData-s.dataBytes)
			s.dataBytes += length
		}
		s.ranges, s.planned = append(s.ranges, volume.ChangedRange{Offset: start, Length: length, Zero: zero}), start+length
		if s.dataBytes == maxFrameData || len(s.ranges) == plannedRanges {
			if err := s.flush(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

// flush sends what is planned as one frame.
func (s *sender) flush(ctx context.Context) error {
	if s.planned == s.sent {
		return nil
	}
	f := frame{next: s.planned, ranges: s.ranges, data: make([]byte, s.dataBytes)}
	s.ranges, s.dataBytes, s.sent = nil, 0, s.planned
	err := s.frames.start(func() ([]byte, error) {
		var err error
		if f.bad, err = s.fill(ctx, f); err != nil {
			return nil, err
		}
		if len(f.bad) > 0 && !s.sendsBad {
			return nil, olderMirrorError(f.bad[0].Offset)
		}
		return s.codec.encode(withoutZeros(f)), nil
	})
	if err == nil && !s.until.IsZero() && time.Now().After(s.until) {
		err = errEnough
	}
	return err
}

// fill reads a frame's data, and returns the bad blocks in it.
func (s *sender) fill(ctx context.Context, f frame) (badRanges, error) {
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(readsInFlight)
	rest, bad := f.data, make([]badRanges, len(f.ranges))
	for i, r := range f.ranges {
		if !r.Zero {
			part := rest[:r.Length]
			reads.Go(func() (err error) {
				bad[i], err = s.readAround(ctx, part, r.Offset)
				return err
			})
			rest = rest[r.Length:]
		}
	}
	err := reads.Wait()
	return slices.Concat(bad...), err
}

// withoutZeros turns a frame's blocks of zeros into ranges of zeros, which take no space in the copy.
// It takes the bad blocks out of the ranges, so that they never pass for zeros.
func withoutZeros(f frame) frame {
	out, rest := frame{next: f.next, data: f.data[:0], bad: f.bad}, f.data
	for _, r := range f.ranges {
		if r.Zero {
			out.ranges = append(out.ranges, r)
			continue
		}
		offset, continues := r.Offset, false
		for block := range slices.Chunk(rest[:r.Length], disk.BlockBytes) {
			if f.bad.has(offset) {
				offset, continues = offset+uint64(len(block)), false
				continue
			}
			zero := isZero(block)
			if !continues || out.ranges[len(out.ranges)-1].Zero != zero {
				out.ranges = append(out.ranges, volume.ChangedRange{Offset: offset, Zero: zero})
			}
			out.ranges[len(out.ranges)-1].Length += uint64(len(block))
			if offset, continues = offset+uint64(len(block)), true; !zero {
				out.data = append(out.data, block...)
			}
		}
		rest = rest[r.Length:]
	}
	return out
}
