package files

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"

	"trinas/agent/control"
	"trinas/agent/image"
	"trinas/agent/internal/store"
	"trinas/replica"
	"trinas/replica/volume"
)

// Export reads a temporary clone of a file, so guests may write the file meanwhile. A volume that
// is full cannot clone. The file itself is then read, and the export fails if it changes.
func (s *Service) Export(ctx context.Context, v replica.Service, req control.ExportRequest, to control.Sink) (err error) {
	defer describe(&err, "export", v, req.Path)
	skip := refuseBadBlocks
	if sink, ok := to.(control.BadBlockSink); ok && req.SkipBadBlocks {
		skip = sink.Skip
	}
	setUp, cancel := context.WithTimeout(ctx, stepWait)
	defer cancel()
	file, err := cleanPath(req.Path)
	if err == nil && req.Snapshot == "" { // the image of a snapshot may have been removed
		_, err = s.lookUpRegular(setUp, v.ID, req.Path)
	}
	if err != nil {
		return err
	}
	t, noClone := s.reserveTemp(setUp, v.ID, forExport)
	if noClone == nil {
		defer s.releaseTemp(ctx, v, t)
		if noClone = s.node.CloneImage(setUp, v.Volume, file, req.Snapshot, t.path()); errors.Unwrap(noClone) != nil {
			noClone = errors.Unwrap(noClone) // without the temporary name
		}
	}
	source := t.path()
	if noClone != nil {
		if errors.Is(noClone, replica.ErrNoImage) {
			return notFoundError{}
		}
		if req.Snapshot != "" || setUp.Err() != nil {
			return noClone
		}
		source = file
	}
	attr, info, err := s.openExport(setUp, v.ID, source, file)
	if err == nil {
		err = to.Begin(info)
	}
	if err == nil {
		err = s.read(ctx, v.ID, attr, to, skip)
	}
	if errors.Is(err, errChanged) && noClone != nil {
		return fmt.Errorf("%w, and a temporary clone is not possible (%v): fix that, or stop the guest", err, noClone)
	}
	return err
}

// openExport describes the file at source, which has the content of file.
func (s *Service) openExport(ctx context.Context, vol volume.ID, source, file string) (volume.Attr, control.Exported, error) {
	attr, err := image.Find(ctx, s.node, vol, source)
	if err != nil {
		return attr, control.Exported{}, err
	}
	original, _, err := image.Stat(ctx, s.node, vol, file)
	return attr, control.Exported{SizeBytes: attr.SizeBytes, Backing: original.Parent}, err
}

var errChanged = errors.New("it was changed during the export")

// refuseBadBlocks takes the place of control.BadBlockSink.Skip in an export that must be complete.
func refuseBadBlocks(offset, _ uint64) error {
	return fmt.Errorf("the block at offset %d is bad on all available replicas: export a restore point that still has it "+
		"(see trinas health), or add --skip-bad-blocks to get zeros in its place", offset)
}

// chunk is a read that may still be in flight.
type chunk struct {
	offset uint64
	buf    []byte
	bad    []volume.Run // buf has zeros there
	err    error
	done   chan struct{}
}

// read passes a file's data to a sink in order. It fails unless the file keeps its attributes.
// Bad blocks go to skip before the sink gets zeros for them.
func (s *Service) read(ctx context.Context, vol volume.ID, file volume.Attr, to control.Sink, skip func(offset, length uint64) error) error {
	var reading sync.WaitGroup
	defer reading.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var queue []*chunk
	deliver := func() (buf []byte, err error) {
		c := queue[0]
		queue = queue[1:]
		if <-c.done; c.err != nil {
			return nil, c.err
		}
		for _, r := range c.bad {
			if err := skip(r.Offset, r.End-r.Offset); err != nil {
				return nil, err
			}
		}
		return c.buf, to.Put(c.offset, c.buf)
	}
	for run, err := range s.dataRuns(ctx, vol, file) {
		var buf []byte
		if err == nil && len(queue) == inFlight {
			buf, err = deliver()
		}
		if err != nil {
			return err
		}
		if buf == nil {
			buf = make([]byte, control.ChunkBytes)
		}
		c := &chunk{offset: run.Offset, buf: buf[:run.End-run.Offset], done: make(chan struct{})}
		queue = append(queue, c)
		reading.Go(func() {
			defer close(c.done)
			c.bad, c.err = store.ReadAround(c.buf, c.offset, func(p []byte, offset uint64) error { return s.readAt(ctx, vol, file, p, offset) })
		})
	}
	for len(queue) > 0 {
		if _, err := deliver(); err != nil {
			return err
		}
	}
	// A read can return newer bytes than its attributes say, so only this check covers all reads.
	_, err := s.queryUnchanged(ctx, vol, file, volume.Op{Kind: volume.GetAttr})
	return err
}

func (s *Service) readAt(ctx context.Context, vol volume.ID, file volume.Attr, p []byte, offset uint64) error {
	res, err := s.queryUnchanged(ctx, vol, file, volume.Op{Kind: volume.Read, Offset: offset, Count: uint32(len(p)), Data: p[:0:len(p)]})
	if err == nil && copy(p, res.Data) != len(p) {
		return errChanged
	}
	return err
}

// queryUnchanged executes a query on a file. Every change of a file advances its ctime.
func (s *Service) queryUnchanged(ctx context.Context, vol volume.ID, file volume.Attr, op volume.Op) (volume.Result, error) {
	op.File, op.Gen = file.File, file.Gen
	res, err := s.do(ctx, vol, op)
	if err == nil && res.Obj.After.Ctime != file.Ctime {
		err = errChanged
	}
	return res, err
}

// dataRuns yields the ranges of a file to read. Each lies within one chunk, and includes the holes
// between that chunk's data, so that a fragmented file needs no more reads than a dense one.
func (s *Service) dataRuns(ctx context.Context, vol volume.ID, file volume.Attr) iter.Seq2[volume.Run, error] {
	return func(yield func(volume.Run, error) bool) {
		var next volume.Run
		for complete := false; !complete; {
			res, err := s.queryUnchanged(ctx, vol, file, volume.Op{Kind: volume.ReadMap, Offset: next.End})
			var runs []volume.Run
			if err == nil {
				runs, err = volume.DecodeMap(res.Data)
			}
			if err != nil {
				yield(volume.Run{}, err)
				return
			}
			for _, r := range runs {
				for at := r.Offset; at < r.End; at = next.End {
					if next.End == 0 || at/control.ChunkBytes != next.Offset/control.ChunkBytes {
						if next.End > 0 && !yield(next, nil) {
							return
						}
						next.Offset = at
					}
					next.End = min(r.End, (at/control.ChunkBytes+1)*control.ChunkBytes)
				}
			}
			complete = res.EOF
		}
		if next.End > 0 {
			yield(next, nil)
		}
	}
}
