package files

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"trinas/agent/image"
	"trinas/agent/internal/store"
	"trinas/agent/internal/timing"
	"trinas/replica"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// A temporary file belongs to the stream that created it, and is removed when that stream ends. If
// the agent dies first, or has no primary then, Sweep removes the file.

// tempDir holds the temporary files, in a volume's root.
const tempDir = store.TempDir

// The names of temporary files begin with one of these, or with store.HeldPrefix.
const (
	forImport = "import-"
	forExport = "export-"
	forBench  = "bench-"
)

// tempName matches PURPOSE-RANDOM@NODE.
var tempName = regexp.MustCompile(`^(?:import|export|bench|point)-[0-9a-f]{16}@(.+)$`)

const (
	cleanUpWait = 5 * time.Second // for the removal of one temporary file
	sweepEvery  = time.Minute
	sweepRetry  = 2 * time.Second // until every volume has been swept once
	// strangerAge is how long the file of an unknown node must be unchanged before it is removed.
	// That node may have joined so recently that this one has not heard of it.
	strangerAge = 10 * time.Minute
)

// temp is the name of a temporary file, which may not exist yet.
type temp struct {
	dir  volume.Attr
	name string
}

func (t temp) path() string { return tempDir + "/" + t.name }

// reserveTemp chooses a name that Sweep leaves alone until releaseTemp.
func (s *Service) reserveTemp(ctx context.Context, vol volume.ID, prefix string) (temp, error) {
	// Only root may enter it, because a clone keeps its source's mode but not its directory's.
	dir, err := s.filesOf(vol).MkdirAll(ctx, tempDir, 0o700)
	if volume.Refusal(err) == volume.ENOTDIR {
		return temp{}, fmt.Errorf("%s in the volume's root is not a directory: remove it", tempDir)
	}
	if err != nil {
		return temp{}, explain(err)
	}
	_, given, _ := strings.Cut(prefix, "-") // digits in the prefix take the place of random ones
	t := temp{dir: dir, name: prefix + fmt.Sprintf("%016x@%s", rand.Uint64(), s.node.Name())[len(given):]}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.held[t.name] = true
	return t, nil
}

// createTemp creates the file of a reserved name.
func (s *Service) createTemp(ctx context.Context, vol volume.ID, t temp, mode uint32, size uint64) (volume.Attr, error) {
	res, err := s.do(ctx, vol, volume.Op{Kind: volume.Create, How: volume.Guarded, File: t.dir.File, Gen: t.dir.Gen,
		Name: t.name, Set: volume.SetAttrs{Mode: &mode, Size: &size}})
	return res.Obj.After, err
}

// releaseTemp removes a temporary file, even if ctx has ended.
func (s *Service) releaseTemp(ctx context.Context, v replica.Service, t temp) {
	if _, err := s.removeTemp(context.WithoutCancel(ctx), v.ID, v.Volume, t); err != nil {
		s.log.Debug("a temporary file is left for the next sweep", "volume", v.Volume, "path", t.path(), "err", err)
	}
	s.forgetTemp(t)
}

// forgetTemp leaves a temporary file to Sweep.
func (s *Service) forgetTemp(t temp) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.held, t.name)
}

// removeTemp reports whether it has removed the file. It bypasses the check for users, because a
// benchmark may not have disconnected yet.
func (s *Service) removeTemp(ctx context.Context, vol volume.ID, volumeName string, t temp) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, cleanUpWait)
	defer cancel()
	state, err := s.node.ImageState(ctx, volumeName, t.path())
	if errors.Is(err, replica.ErrNoImage) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	here := slices.Contains(state.Writers, s.node.Name())
	switch {
	case len(state.Writers) == 0:
	case strings.HasPrefix(t.name, forBench):
		if !here { // its node has left the cluster
			_, err = s.node.TakeOver(ctx, volumeName, t.path(), nil)
		}
		if err == nil {
			err = s.node.Deactivate(ctx, volumeName, t.path())
		}
	case !here:
		// This is a second name of an imported image that a guest uses. That node removes it.
		return false, nil
	}
	if err != nil {
		return false, err
	}
	op := volume.Op{Kind: volume.Remove, ID: s.changes.Next(), File: t.dir.File, Gen: t.dir.Gen, Name: t.name}
	var res volume.Result
	err = s.node.Do(ctx, vol, &op, &res)
	return err == nil && res.Err == volume.OK, err
}

// Sweep removes abandoned temporary files, at once and then periodically, until ctx ends.
func (s *Service) Sweep(ctx context.Context) {
	for wait := sweepRetry; ; {
		complete := len(s.node.Unserved()) == 0
		for _, v := range s.node.Exports() {
			if err := s.sweepVolume(ctx, v.Name); err != nil {
				s.log.Debug("cannot look for leftover temporary files", "volume", v.Name, "err", err)
				complete = false
			}
		}
		if complete {
			wait = sweepEvery
		}
		if timing.Sleep(ctx, wait) != nil {
			return
		}
	}
}

func (s *Service) sweepVolume(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, cleanUpWait)
	defer cancel()
	// Without a primary, a request would show up in the node's health as waiting.
	v, err := s.node.Service(ctx, name)
	if err != nil {
		return err
	}
	if !v.Serving {
		return errors.New(v.Reason)
	}
	dir, err := image.Find(ctx, s.node, v.ID, tempDir)
	if err != nil || dir.Type != volume.Directory {
		return err
	}
	entries, err := image.Entries(ctx, s.node, v.ID, image.NewEntry(tempDir, dir), func(image.Entry) bool { return false })
	if err != nil {
		return err
	}
	// An import records its file before it lets go of it, so the records are read afterwards.
	abandoned := slices.DeleteFunc(slices.Clone(entries), func(e image.Entry) bool { return !s.abandoned(ctx, e) })
	if len(abandoned) == 0 && !slices.ContainsFunc(entries, isProgress) {
		return nil
	}
	resumable, err := s.sweepProgress(ctx, v)
	if err != nil {
		return err
	}
	for _, e := range abandoned {
		if resumable[path.Base(string(e.Path))] && e.Attr.Nlink == 1 {
			continue
		}
		removed, err := s.removeTemp(ctx, v.ID, name, temp{dir: dir, name: path.Base(string(e.Path))})
		if err != nil {
			return err
		}
		if removed {
			s.log.Info("a leftover temporary file was removed", "event", "leftover-removed", "volume", name, "path", string(e.Path))
		}
	}
	return nil
}

// abandoned reports whether a file in tempDir is a temporary file that no stream needs.
func (s *Service) abandoned(ctx context.Context, e image.Entry) bool {
	m := tempName.FindStringSubmatch(path.Base(string(e.Path)))
	switch {
	case m == nil || e.Attr.Type != volume.Regular:
		return false
	case m[1] == s.node.Name():
		s.mu.Lock()
		defer s.mu.Unlock()
		return !s.held[m[0]]
	case e.Attr.Nlink > 1: // its import has succeeded
		return true
	case time.Since(e.Modified) < strangerAge:
		return false
	}
	return !slices.ContainsFunc(s.node.Status(ctx).Nodes, func(n replica.NodeStatus) bool { return n.Name == m[1] })
}

// WithScratch calls use with the path of an empty image that is active on this node, and then
// removes the image. The volume must have twice the image's size free, so that guests keep some.
func (s *Service) WithScratch(ctx context.Context, v replica.Service, sizeBytes uint64, use func(path string) error) error {
	setUp, cancel := context.WithTimeout(ctx, stepWait)
	defer cancel()
	fail := func(err error) error { return fmt.Errorf("create a scratch image in volume %s: %w", v.Volume, err) }
	free, err := s.freeBytes(setUp, v.ID)
	if err != nil {
		return fail(err)
	}
	if sizeBytes > free/2 {
		return fail(fmt.Errorf("%s would take more than half of the %s that are free: choose a smaller --size, or free some space",
			text.Bytes(sizeBytes), text.Bytes(free)))
	}
	t, err := s.reserveTemp(setUp, v.ID, forBench)
	if err != nil {
		return fail(err)
	}
	defer s.releaseTemp(ctx, v, t)
	if _, err = s.createTemp(setUp, v.ID, t, 0o600, sizeBytes); err == nil {
		_, err = s.node.TakeOver(setUp, v.Volume, t.path(), nil)
	}
	if err != nil {
		return fail(err)
	}
	return use(t.path())
}
