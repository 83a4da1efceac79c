package rescue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"trinas/replica/text"
	"trinas/replica/volume"
)

// Copier copies files out of a volume. Zeros become holes; mode, times and, for root, owner are
// kept, and so are hard links between copied files. What is there already is never overwritten.
type Copier struct {
	Volume *Volume
	// Progress is told of every file's bytes as they are copied; may be nil.
	Progress func(name string, doneBytes, sizeBytes uint64)
	// Skipped is told of what cannot be copied (devices, when not root); may be nil.
	Skipped func(name, reason string)
	// Damaged is told of files that cannot be read whole, by each of their names; may be nil. What can be read of them is at
	// name + DamagedSuffix, with zeros for the rest, so that nobody takes it for the file.
	Damaged func(name, reason string)

	Files        int    // copied so far, of all types; without those below
	DataBytes    uint64 // of regular files, with their holes
	SkippedFiles int
	DamagedFiles int
	Doubtful     []DoubtfulFile // copies that may be wrong, damaged ones included
	// UncheckedBytes is the sum of all files' Doubts.Unchecked.
	UncheckedBytes uint64

	into  *destination
	links map[volume.FileID]string // first copy of a file that has several names, from the destination
	lost  map[volume.FileID]string // the same of one that cannot be read whole
}

// DoubtfulFile is a file whose copy is not known to be right in all ranges.
type DoubtfulFile struct {
	Path text.Name `json:"path"`
	Doubts
}

// DamagedSuffix is what the names of copies end in that lack something.
const DamagedSuffix = ".damaged"

// Copy copies the file or directory at name (in the volume) to dest. A dest that is a directory
// gets the copy inside, under its own name. It returns once every copied file is synced. No symbolic link leads to dest
// or on from there: who writes to the volume could have made it, and have it copied before.
func (c *Copier) Copy(ctx context.Context, name, dest string) error {
	attr, err := c.Volume.Lookup(name)
	if err != nil {
		return err
	}
	own := c.Volume.Name
	if parts := split(name); len(parts) > 0 {
		own = parts[len(parts)-1]
	}
	if c.into, dest, err = openDestination(dest, own); err != nil {
		return err
	}
	defer c.into.Close()
	c.links, c.lost = map[volume.FileID]string{}, map[volume.FileID]string{}
	return c.copy(ctx, attr, name, dest)
}

func (c *Copier) copy(ctx context.Context, attr volume.Attr, name, dest string) error {
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("copy of %s: %w", name, err)
	}
	if first, known := c.links[attr.File]; known {
		return c.made(c.into.Link(first, dest))
	}
	if first, known := c.lost[attr.File]; known {
		if err := c.into.Link(first, dest+DamagedSuffix); err != nil {
			return fmt.Errorf("%w: choose another destination; nothing is overwritten", c.into.full(err))
		}
		c.damaged(name, "as under its other name")
		return nil
	}
	var err error
	switch attr.Type {
	case volume.Directory:
		err = c.directory(ctx, attr, name, dest)
	case volume.Regular:
		var lost error
		if lost, err = c.regular(ctx, attr, name, dest); lost != nil && err == nil {
			c.lost[attr.File] = dest + DamagedSuffix
			c.damaged(name, lost.Error())
			return c.into.keepAttributes(attr, dest+DamagedSuffix)
		}
	case volume.SymLink:
		var target string
		if target, err = c.Volume.ReadLink(attr, name); err == nil {
			err = c.into.Symlink(target, dest)
		}
	default:
		err = c.into.mknod(attr, dest)
		if errors.Is(err, fs.ErrPermission) {
			c.skip(name, "only root may make devices")
			return nil
		}
	}
	if err != nil {
		return c.made(err)
	}
	if attr.Nlink > 1 && attr.Type != volume.Directory {
		c.links[attr.File] = dest
	}
	return c.made(c.into.keepAttributes(attr, dest))
}

// made counts a copied file, or gives the error the next step.
func (c *Copier) made(err error) error {
	err = c.into.full(err)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%w: choose another destination; nothing is overwritten", err)
	}
	if err == nil {
		c.Files++
	}
	return err
}

func (c *Copier) damaged(name, reason string) {
	c.DamagedFiles++
	if c.Damaged != nil {
		c.Damaged(name, reason)
	}
}

func (c *Copier) progress(name string, doneBytes, sizeBytes uint64) {
	if c.Progress != nil {
		c.Progress(name, doneBytes, sizeBytes)
	}
}

func (c *Copier) skip(name, reason string) {
	c.SkippedFiles++
	if c.Skipped != nil {
		c.Skipped(name, reason)
	}
}

func (c *Copier) directory(ctx context.Context, attr volume.Attr, name, dest string) error {
	if err := c.into.Mkdir(dest, 0o700); err != nil {
		return err
	}
	entries, err := c.Volume.ReadDir(attr, name)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if err := c.copy(ctx, e.Attr, filepath.Join(name, e.Name), filepath.Join(dest, e.Name)); err != nil {
			return err
		}
	}
	d, err := c.into.Open(dest)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// regular copies a regular file. lost says what of it cannot be read; the copy is then at dest + DamagedSuffix.
func (c *Copier) regular(ctx context.Context, attr volume.Attr, name, dest string) (lost, err error) {
	out, err := c.into.OpenFile(dest, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	lost, err = c.bytes(ctx, attr, name, out)
	if err == nil {
		err = out.Sync()
	}
	if err = errors.Join(err, out.Close()); err != nil || lost == nil {
		return lost, err
	}
	if _, err := c.into.Lstat(dest + DamagedSuffix); !errors.Is(err, fs.ErrNotExist) {
		return lost, &fs.PathError{Op: "rename", Path: dest + DamagedSuffix, Err: cmp.Or(err, fs.ErrExist)}
	}
	return lost, c.into.Rename(dest, dest+DamagedSuffix)
}

// bytes copies a file's data, and reports its doubtful ranges. lost says what cannot be read.
func (c *Copier) bytes(ctx context.Context, attr volume.Attr, name string, out *os.File) (lost, err error) {
	if err := out.Truncate(int64(attr.SizeBytes)); err != nil {
		return nil, err
	}
	doubts, err := c.Volume.Extract(ctx, attr, name, out, func(done uint64) { c.progress(name, done, attr.SizeBytes) })
	if err == nil {
		err = out.Truncate(int64(attr.SizeBytes)) // again, or ZFS may pad it in a power cut (disk.File)
	}
	if err != nil {
		return nil, err
	}
	c.progress(name, attr.SizeBytes, attr.SizeBytes)
	missing := doubts.Lost.bytes()
	c.DataBytes += attr.SizeBytes - missing
	c.UncheckedBytes += doubts.Unchecked.bytes()
	if len(doubts.Lost)+len(doubts.Unverified) > 0 || len(doubts.Unchecked) > 0 && c.Volume.ChecksumsUnreadable() {
		c.Doubtful = append(c.Doubtful, DoubtfulFile{text.Name(name), doubts})
	}
	if missing > 0 {
		return fmt.Errorf("%d of %d bytes cannot be read (%s), the first because of: %w", missing, attr.SizeBytes, doubts.Lost, doubts.cause), nil
	}
	return nil, nil
}
