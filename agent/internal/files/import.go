package files

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"
	"sync"
	"syscall"

	"trinas/agent/control"
	"trinas/agent/image"
	"trinas/replica"
	"trinas/replica/text"
	"trinas/replica/volume"
)

var errExists = fmt.Errorf("%w: choose another path, or add --replace", replica.ErrImageExists)

// Import writes a temporary file, and gives it its name once a majority has synced all of it.
func (s *Service) Import(ctx context.Context, v replica.Service, req control.ImportRequest, from control.Source) (_ control.Copied, err error) {
	defer describe(&err, "import", v, req.Path)
	setUp, cancel := context.WithTimeout(ctx, stepWait)
	defer cancel()
	file, err := s.checkImport(setUp, v, req)
	if err != nil {
		return control.Copied{}, err
	}
	t, err := s.reserveTemp(setUp, v.ID, forImport)
	if err != nil {
		return control.Copied{}, err
	}
	r := &recorder{Path: text.Name(file), Temp: t.name, records: s.recordsOf(v)}
	defer func() { s.endImport(ctx, v, t, r, err) }()
	var attr volume.Attr
	if req.Resume != "" {
		attr, err = s.resume(setUp, v, t, r, req.Resume)
	} else {
		attr, err = s.createTemp(setUp, v.ID, t, req.Mode&0o777, 0)
	}
	if err != nil {
		return control.Copied{}, err
	}
	source := &checkedSource{Source: from, file: file, raw: req.Raw, end: r.End, dataBytes: r.DataBytes}
	if err := s.fill(ctx, v.ID, attr, source, r, req.Resumable); err != nil {
		return control.Copied{}, err
	}
	done := control.Copied{Volume: v.Volume, Path: text.Name(file), SizeBytes: source.end, DataBytes: source.dataBytes}
	// The client has sent everything, so a stop of the agent no longer aborts the import.
	finish, cancel := context.WithTimeout(context.WithoutCancel(ctx), stepWait)
	defer cancel()
	if err := s.publish(finish, v, t, attr, file, req.Replace); err != nil {
		return control.Copied{}, err
	}
	s.log.Info("file was imported", "event", "image-imported", "volume", v.Volume, "image", file, "size", text.Bytes(done.SizeBytes))
	imported, _, _ := image.Stat(finish, s.node, v.ID, file) // only for a warning
	done.Backing = imported.Parent
	return done, nil
}

// endImport keeps the temporary file of a failed import that can continue. A full volume needs its space
// back, or guests would stay paused.
func (s *Service) endImport(ctx context.Context, v replica.Service, t temp, r *recorder, failure error) {
	if r.saved > 0 && failure != nil && !errors.Is(failure, errFull) && !errors.Is(failure, syscall.ENOSPC) {
		s.forgetTemp(t)
		return
	}
	s.releaseTemp(ctx, v, t)
	if r.saved > 0 {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanUpWait)
		defer cancel()
		_ = r.records.Remove(ctx, progressFile(string(r.Path))) // Sweep removes it otherwise
	}
}

// checkImport refuses an import that is bound to fail, and returns its clean path.
func (s *Service) checkImport(ctx context.Context, v replica.Service, req control.ImportRequest) (string, error) {
	file, err := cleanPath(req.Path)
	switch {
	case err != nil:
		return "", err
	case file == "" || strings.HasSuffix(string(req.Path), "/"):
		return "", errors.New("the path names a directory: add the name of the new file")
	case strings.Count(file, "/") >= maxDepth:
		return "", fmt.Errorf("the path has more than %d components: choose a shorter one", maxDepth)
	}
	if err := checkNotReserved(file); err != nil {
		return "", err
	}
	for dir := path.Dir(file); dir != "."; dir = path.Dir(dir) {
		attr, err := image.Find(ctx, s.node, v.ID, dir)
		if err != nil {
			return "", err
		}
		if attr.File != 0 && attr.Type != volume.Directory {
			return "", fmt.Errorf("%s is not a directory: choose another path", dir)
		}
	}
	if _, err := s.checkTarget(ctx, v, file, req.Replace); err != nil {
		return "", err
	}
	free, err := s.freeBytes(ctx, v.ID)
	if err == nil && req.DataBytes > free {
		err = fmt.Errorf("the file occupies %s, and the volume has %s free: free some space; if the file is mostly zeros, import it from a pipe",
			text.Bytes(req.DataBytes), text.Bytes(free))
	}
	return file, err
}

// checkTarget reports whether a file exists, and refuses one that must not be replaced.
func (s *Service) checkTarget(ctx context.Context, v replica.Service, file string, replace bool) (exists bool, err error) {
	attr, err := image.Find(ctx, s.node, v.ID, file)
	e := image.NewEntry(file, attr)
	switch {
	case err != nil || attr.File == 0:
		return false, err
	case attr.Type != volume.Regular:
		return true, fmt.Errorf("it exists, and is not a regular file (type: %s): give the path of the new file", e.Type)
	case !replace:
		return true, errExists
	}
	if err := s.checkUnused(ctx, v, file, "stop the guest first"); err != nil {
		return true, err
	}
	if err := s.checkNotProtected(ctx, v, file); err != nil {
		return true, err
	}
	snapshots, err := s.countSnapshots(ctx, v, e)
	if snapshots > 0 {
		err = errors.New("it has snapshots, which the new file would not inherit: delete them first, or choose another path")
	}
	return true, err
}

// checkedSource refuses pieces that are out of order or out of range, and content that does not
// match the file's name.
type checkedSource struct {
	control.Source
	file string
	raw  bool

	end       uint64 // of the last piece; after io.EOF, of the file
	dataBytes uint64
}

func (c *checkedSource) Next(buf []byte) (offset uint64, data []byte, err error) {
	offset, data, err = c.Source.Next(buf)
	switch {
	case err != nil && err != io.EOF:
		return 0, nil, err
	case offset > volume.MaxFileBytes-uint64(len(data)):
		return 0, nil, errTooLarge
	case offset < c.end:
		return 0, nil, fmt.Errorf("the data for offset %d has arrived out of order", offset)
	}
	if c.dataBytes == 0 {
		head := append(make([]byte, min(offset, image.HeadBytes)), data[:min(len(data), image.HeadBytes)]...)
		if err := checkContent(c.file, head, c.raw); err != nil {
			return 0, nil, err
		}
	}
	c.end, c.dataBytes = offset+uint64(len(data)), c.dataBytes+uint64(len(data))
	return offset, data, err
}

// fill writes all of a source to the end of a file. It returns once a majority has synced it.
func (s *Service) fill(ctx context.Context, vol volume.ID, file volume.Attr, from control.Source, r *recorder, resumable bool) error {
	var writing sync.WaitGroup
	defer writing.Wait()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	buffers := make(chan []byte, inFlight)
	for range inFlight {
		buffers <- make([]byte, control.ChunkBytes)
	}
	for ctx.Err() == nil {
		buf := <-buffers
		offset, data, err := from.Next(buf)
		if err == io.EOF {
			if writing.Wait(); ctx.Err() != nil {
				break
			}
			_, err = s.do(ctx, vol, volume.Op{Kind: volume.SetAttr, File: file.File, Gen: file.Gen, Set: volume.SetAttrs{Size: &offset}})
			return err
		}
		if err != nil {
			return err
		}
		writing.Go(func() {
			defer func() { buffers <- buf }()
			if _, err := s.do(ctx, vol, volume.Op{Kind: volume.Write, File: file.File, Gen: file.Gen, Offset: offset, Data: data}); err != nil {
				fail(err)
			}
		})
		if !resumable {
			continue
		}
		if r.Add(offset, data); r.isDue() {
			if writing.Wait(); ctx.Err() == nil {
				if err := r.save(ctx); err != nil {
					return err
				}
			}
		}
	}
	return context.Cause(ctx)
}

// publish returns a complete temporary file its name. It links instead of renaming unless it is to
// replace a file, because a rename would also replace one that has appeared since the check.
func (s *Service) publish(ctx context.Context, v replica.Service, t temp, attr volume.Attr, file string, replace bool) error {
	exists, err := s.checkTarget(ctx, v, file, replace)
	if err != nil {
		return err
	}
	parent, name := path.Split(file)
	if err := s.node.MakeDirectories(ctx, v.Volume, []string{parent}); err != nil {
		return err
	}
	dir, err := image.Find(ctx, s.node, v.ID, parent)
	if err != nil {
		return err
	}
	op := volume.Op{Kind: volume.Link, File: attr.File, Gen: attr.Gen, File2: dir.File, Gen2: dir.Gen, Name2: name}
	if exists {
		op.Kind, op.File, op.Gen, op.Name = volume.Rename, t.dir.File, t.dir.Gen, t.name
	}
	res, err := s.do(ctx, v.ID, op)
	switch {
	case errors.Is(err, syscall.EEXIST):
		return errExists
	case err != nil && res.Err == volume.OK: // the primary has not answered
		return fmt.Errorf("the file was either imported completely or not at all (see trinas ls): %w", err)
	}
	return err
}
