// Package store gives the agent's own services access to a volume: operations with errors that
// people can read, and small JSON files in directories that only root can enter.
//
// It must never trust a file that another user than root could have written.
//
// Floor 5.
package store

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/volume"
)

// PrimaryWait is how long Open waits for a volume to have a primary.
const PrimaryWait = 4 * time.Second

var (
	// ErrNoRecord means that a JSON file does not exist, is incomplete, or cannot be trusted.
	ErrNoRecord = errors.New("its record is missing or damaged")
	// ErrBadRecord is the ErrNoRecord of a file that exists, and whose content lies in a bad block.
	ErrBadRecord = fmt.Errorf("%w: it has a bad block, see trinas health", ErrNoRecord)
	// ErrTooLarge means that a JSON file would exceed volume.MaxIOBytes.
	ErrTooLarge = errors.New("its record is too large")
)

// Client numbers its changes, so that one that is resent to a new primary takes effect once.
type Client struct {
	Node *replica.Node
	ids  *volume.RequestIDs
}

// NewClient returns a client of a node. Each of the agent's services has a name of its own.
func NewClient(node *replica.Node, name string) *Client {
	return &Client{Node: node, ids: volume.NewRequestIDs(node.ID(), name)}
}

// Volume is one volume, as a Client accesses it.
type Volume struct {
	*Client
	ID   volume.ID
	Name string
}

// Open returns a volume that the node can use now.
func (c *Client) Open(ctx context.Context, name string) (Volume, error) {
	if c.Node.IsWitness() {
		return Volume{}, replica.ErrWitness
	}
	ctx, cancel := context.WithTimeout(ctx, PrimaryWait)
	defer cancel()
	v, err := c.Node.AwaitService(ctx, name)
	if err == nil && !v.Serving {
		err = fmt.Errorf("%s: see trinas status", v.Reason)
	}
	return Volume{c, v.ID, name}, err
}

// Volumes returns all volumes that the node knows. It never waits.
func (c *Client) Volumes() (all []Volume) {
	for _, v := range c.Node.Exports() {
		all = append(all, Volume{c, v.ID, v.Name})
	}
	return all
}

// Leads reports whether the node considers itself the volume's primary.
func (v Volume) Leads() bool {
	primary, _ := v.Node.Primary(v.Name)
	return primary == v.Node.Name()
}

func (v Volume) files() volume.Client {
	return func(ctx context.Context, op *volume.Op, res *volume.Result) error {
		if op.Kind.Mutates() {
			op.ID = v.ids.Next()
		}
		return v.Node.Do(ctx, v.ID, op, res)
	}
}

// explain adds the next step to the refusals that have one.
func explain(err error) error {
	switch errno := volume.Refusal(err); {
	case errno.Limit() != "":
		return errors.New(errno.Limit())
	case errno == volume.EFENCED:
		return fmt.Errorf("%w: stop its guest first", replica.ErrImageInUse)
	case errno == volume.ENOSPC:
		return fmt.Errorf("%w: delete something in the volume (see trinas df)", err)
	}
	return err
}

// Do executes an operation. A refusal is an error that matches its syscall.Errno, or names its limit.
func (v Volume) Do(ctx context.Context, op volume.Op) (volume.Result, error) {
	res, err := v.files().Run(ctx, op)
	return res, explain(err)
}

// Find returns the zero Attr if there is no such file.
func (v Volume) Find(ctx context.Context, file string) (volume.Attr, error) {
	return v.files().Find(ctx, file)
}

// MakeDir returns a directory. It creates what is missing of its path, for root only.
func (v Volume) MakeDir(ctx context.Context, dir string) (volume.Attr, error) {
	attr, err := v.files().MkdirAll(ctx, dir, 0o700)
	return attr, explain(err)
}

// Write creates or overwrites a JSON file, and creates its directory. The content is written by one
// operation, so a reader finds it either empty or complete.
func (v Volume) Write(ctx context.Context, file string, value any) error {
	raw, err := json.Marshal(value)
	if err != nil {
		return err
	}
	if len(raw) > volume.MaxIOBytes {
		return ErrTooLarge
	}
	attr, err := v.Find(ctx, file)
	if err == nil && attr.File == 0 {
		attr, err = v.create(ctx, file)
	}
	if attr.SizeBytes > 0 { // only a write of a whole block replaces a bad one
		raw = append(raw, bytes.Repeat([]byte{' '}, -len(raw)&(disk.BlockBytes-1))...)
	}
	if err == nil {
		_, err = v.Do(ctx, volume.Op{Kind: volume.Write, File: attr.File, Gen: attr.Gen, Data: raw, Housekeeping: true})
	}
	return err
}

func (v Volume) create(ctx context.Context, file string) (volume.Attr, error) {
	dir, err := v.MakeDir(ctx, path.Dir(file))
	if err != nil {
		return dir, err
	}
	res, err := v.Do(ctx, volume.Op{Kind: volume.Create, File: dir.File, Gen: dir.Gen, Name: path.Base(file), Set: volume.SetAttrs{Mode: new(uint32(0o600))}})
	return res.Obj.After, err
}

// Read decodes a JSON file. Its error is ErrNoRecord if that is impossible.
func (v Volume) Read(ctx context.Context, file string, into any) error {
	attr, err := v.Find(ctx, file)
	if err != nil {
		return err
	}
	return v.ReadFile(ctx, attr, into)
}

// ReadFile is Read for a file that was found. It ignores the rest of a longer content that Write has
// overwritten. A record with a bad block counts as damaged.
func (v Volume) ReadFile(ctx context.Context, file volume.Attr, into any) error {
	if file.Type != volume.Regular || file.UID != 0 || file.Mode&0o022 != 0 {
		return ErrNoRecord
	}
	res, err := v.Do(ctx, volume.Op{Kind: volume.Read, File: file.File, Gen: file.Gen, Count: volume.MaxIOBytes, Housekeeping: true})
	damaged := ErrNoRecord
	if errors.Is(err, syscall.EIO) { // the bad block may follow the content; zeros within it are no JSON
		res.Data, damaged = make([]byte, min(file.SizeBytes, volume.MaxIOBytes)), ErrBadRecord
		_, err = ReadAround(res.Data, 0, func(p []byte, offset uint64) error {
			part, err := v.Do(ctx, volume.Op{Kind: volume.Read, File: file.File, Gen: file.Gen, Offset: offset, Count: uint32(len(p))})
			copy(p, part.Data)
			return err
		})
	}
	if errors.Is(err, syscall.ESTALE) || err == nil && json.NewDecoder(bytes.NewReader(res.Data)).Decode(into) != nil {
		err = damaged
	}
	return err
}

// File is an entry of a directory.
type File struct {
	Name string
	volume.Attr
}

// Age returns the time since the file was last written. A time in the future counts as long ago,
// because a wrong clock has set it.
func (f File) Age() time.Duration { return time.Since(time.Unix(0, f.Mtime)).Abs() }

// List returns the files in a directory, the oldest first. A missing directory has none. Their number
// has no limit of its own, because records that cannot be listed are never removed. The result is
// smaller than those files' part of the volume's table.
func (v Volume) List(ctx context.Context, dir string) (files []File, err error) {
	attr, err := v.Find(ctx, dir)
	if err != nil || attr.Type != volume.Directory {
		return nil, err
	}
	err = v.files().ReadDir(ctx, attr, func(e *volume.DirEntry) error {
		files = append(files, File{strings.Clone(e.Name), e.Attr})
		return nil
	})
	if err = volume.IgnoreRefusal(err); err != nil { // a refusal: the directory has just been removed
		return nil, err
	}
	slices.SortFunc(files, func(a, b File) int { return cmp.Compare(a.File, b.File) })
	return files, nil
}

// Remove removes a file, or a directory with its content. It is no error if there is none.
func (v Volume) Remove(ctx context.Context, file string) error {
	above, name := path.Split(file)
	dir, err := v.Find(ctx, above)
	if err != nil || dir.Type != volume.Directory {
		return err
	}
	attr, err := v.files().LookupIn(ctx, dir, name)
	op := volume.Op{Kind: volume.Remove, File: dir.File, Gen: dir.Gen, Name: name}
	if err == nil && attr.Type == volume.Directory {
		op.Kind, err = volume.RmDir, v.empty(ctx, file)
	}
	if err == nil {
		_, err = v.Do(ctx, op)
	}
	if errors.Is(err, syscall.ENOENT) || errors.Is(err, syscall.ESTALE) {
		return nil
	}
	return err
}

func (v Volume) empty(ctx context.Context, dir string) error {
	files, err := v.List(ctx, dir)
	for _, f := range files {
		if err == nil {
			err = v.Remove(ctx, path.Join(dir, f.Name))
		}
	}
	return err
}

// Space returns the volume's used and free space.
func (v Volume) Space(ctx context.Context) (volume.Space, error) {
	res, err := v.Do(ctx, volume.Op{Kind: volume.FSStat, File: volume.RootID, Gen: 1})
	return res.Space, err
}
