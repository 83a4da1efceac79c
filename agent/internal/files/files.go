// Package files lists, imports, exports, resizes and removes the files of volumes for the control
// API. It works on any data node, with or without a replica of the volume.
//
// It must never let an incomplete file appear under its name, never change an image that is in use,
// and never leave a temporary file behind permanently.
//
// Floor 8.
package files

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"trinas/agent/control"
	"trinas/agent/image"
	"trinas/agent/internal/imageusers"
	"trinas/agent/internal/store"
	"trinas/agent/pve"
	"trinas/replica"
	"trinas/replica/text"
	"trinas/replica/volume"
)

const (
	// stepWait bounds each step of a transfer, so that a volume without a primary ends it.
	stepWait = time.Minute
	// inFlight is the number of chunks that a transfer reads or writes at a time.
	inFlight = 8
	// maxDepth is the most components of a path that is created; replica.Node.MakeFolders allows
	// one less for its directory.
	maxDepth = 17
)

// Service implements control.Files.
type Service struct {
	node    *replica.Node
	guarded *imageusers.Node
	proxmox pve.Dir
	log     *slog.Logger
	records *store.Client

	// A volume remembers a limited number of replies per client. Writes count as another client, so
	// that they never evict the reply to a change of a name.
	writes, changes *volume.RequestIDs

	mu   sync.Mutex
	held map[string]bool // the names of the temporary files that are in use
}

// New returns the service of a node. The caller also runs Sweep.
func New(node *replica.Node, guarded *imageusers.Node, proxmox pve.Dir, log *slog.Logger) *Service {
	return &Service{node: node, guarded: guarded, proxmox: proxmox, log: log, records: store.NewClient(node, "file records"),
		writes: volume.NewRequestIDs(node.ID(), "file writes"), changes: volume.NewRequestIDs(node.ID(), "file changes"), held: map[string]bool{}}
}

var errFull = errors.New("the volume is full: delete something in it, or raise its quota if it has one (see trinas df)")

// filesOf returns the client for a volume. It leaves alone the images that are in use.
func (s *Service) filesOf(vol volume.ID) volume.Client {
	return func(ctx context.Context, op *volume.Op, res *volume.Result) error {
		if op.Kind == volume.Write {
			op.ID = s.writes.Next()
		} else if op.Kind.Mutates() {
			op.ID = s.changes.Next()
		}
		ctx, cancel := context.WithTimeout(ctx, stepWait)
		defer cancel()
		return s.guarded.Do(ctx, vol, op, res)
	}
}

// do executes an operation. A refusal is errFull, matches its syscall.Errno, or gives the next step.
func (s *Service) do(ctx context.Context, vol volume.ID, op volume.Op) (volume.Result, error) {
	res, err := s.filesOf(vol).Run(ctx, op)
	return res, explain(err)
}

// explain adds the next step to the refusals that have one.
func explain(err error) error {
	switch volume.Refusal(err) {
	case volume.ENOSPC, volume.EDQUOT:
		return errFull
	case volume.EFENCED, volume.EPERM: // only the gateway's guard refuses root
		return fmt.Errorf("%w: a guest has just opened it: stop the guest first", replica.ErrImageInUse)
	case volume.ESTALE:
		return fmt.Errorf("%w: another program has removed a file or directory that this needs: try again", syscall.ESTALE)
	case volume.ENOTSYNC:
		return errors.New("another program is changing it: stop that program first")
	}
	return err
}

// cleanPath checks a path from a volume's root, and removes its redundant slashes.
func cleanPath(name text.Name) (string, error) {
	parts := volume.SplitPath(string(name))
	for _, part := range parts {
		switch {
		case part == "." || part == "..":
			return "", errors.New(`give the path from the volume's root, without "." and ".."`)
		case len(part) > volume.NameBytes || strings.Contains(part, "\x00"):
			return "", fmt.Errorf("a name has at most %d bytes, none of them NUL: choose another one", volume.NameBytes)
		}
	}
	return strings.Join(parts, "/"), nil
}

// checkNotReserved refuses the paths of trinas's own directories, such as tempDir.
func checkNotReserved(file string) error {
	if strings.HasPrefix(file, ".trinas-") {
		return errors.New(`names that begin with ".trinas-" are reserved for trinas: choose another path`)
	}
	return nil
}

// lookUp finds an existing file of any type.
func (s *Service) lookUp(ctx context.Context, vol volume.ID, name text.Name) (image.Entry, error) {
	file, err := cleanPath(name)
	if err != nil {
		return image.Entry{}, err
	}
	attr, err := image.Find(ctx, s.node, vol, file)
	if err == nil && attr.File == 0 {
		err = notFoundError{}
	}
	return image.NewEntry(file, attr), err
}

// notFoundError is replica.ErrNoImage for a file of any type.
type notFoundError struct{}

func (notFoundError) Error() string { return "no such file or directory: see trinas ls" }
func (notFoundError) Unwrap() error { return replica.ErrNoImage }

// lookUpRegular finds an existing regular file.
func (s *Service) lookUpRegular(ctx context.Context, vol volume.ID, name text.Name) (image.Entry, error) {
	e, err := s.lookUp(ctx, vol, name)
	if err == nil && e.Attr.Type != volume.Regular {
		err = fmt.Errorf("it is not a regular file (type: %s): see trinas ls", e.Type)
	}
	return e, err
}

// describe names the action and its object in *err. It is meant to be deferred.
func describe(err *error, action string, v replica.Service, file text.Name) {
	if *err != nil {
		*err = fmt.Errorf("%s %.300s in volume %s: %w", action, file, v.Volume, *err)
	}
}

// List returns the entries of a directory, or the one entry of another file.
func (s *Service) List(ctx context.Context, v replica.Service, req control.ListRequest) (_ []image.Entry, err error) {
	defer describe(&err, "list", v, "/"+text.Name(strings.TrimLeft(string(req.Path), "/")))
	top, err := s.lookUp(ctx, v.ID, req.Path)
	if err != nil || top.Attr.Type != volume.Directory {
		return []image.Entry{top}, err
	}
	hidden := func(e image.Entry) bool {
		return !req.All && e.Path[strings.LastIndexByte(string(e.Path), '/')+1] == '.'
	}
	entries, err := image.Entries(ctx, s.node, v.ID, top, func(e image.Entry) bool { return req.Recursive && !hidden(e) })
	if errors.Is(err, image.ErrTooManyEntries) {
		err = fmt.Errorf("%w: list a subdirectory, or use a mount", err)
	}
	return slices.DeleteFunc(entries, hidden), err
}

// freeBytes asks the primary how much more data the volume accepts.
func (s *Service) freeBytes(ctx context.Context, vol volume.ID) (uint64, error) {
	res, err := s.do(ctx, vol, volume.Op{Kind: volume.FSStat, File: volume.RootID, Gen: 1})
	return res.Space.FreeBytes, err
}
