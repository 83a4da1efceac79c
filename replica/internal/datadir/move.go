package datadir

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"trinas/replica/disk"
	"trinas/replica/text"
)

// This file moves a stopped node to another data directory. At most one of the two directories has
// an IdentityFile at any time, so a crash never leaves two copies that can start:
//
//	after            old directory     new directory
//	CopyNode         node.json         unfinished, node.json.new
//	SwitchNode (1)   node.json.moved   unfinished, node.json.new
//	SwitchNode (2)   node.json.moved   node.json
//	Wipe             empty             node.json
//
// The copy includes the incarnations, so the other nodes see an ordinary restart.

const (
	stagedIdentityFile  = IdentityFile + ".new"
	retiredIdentityFile = IdentityFile + ".moved"

	copyBufferBytes = 1 << 20
	copySyncBytes   = 256 << 20 // bounds the dirty page cache of a copy
)

// nodeCopy is a CopyNode in progress.
type nodeCopy struct {
	from, to disk.FS
	progress func(doneBytes, totalBytes int64)

	dirs, files           []string // parents come before their entries
	doneBytes, totalBytes int64
	buffer                []byte
}

// CopyNode copies the node in from to the unused directory to, together with the caller's files
// named in extra. Holes are kept. It returns once the copy is durable. The copy cannot start before
// SwitchNode, and is removed after an error. Nothing else may use either directory until then.
func CopyNode(ctx context.Context, from, to disk.FS, extra []string, progress func(doneBytes, totalBytes int64)) error {
	if _, err := ReadIdentity(from); err != nil {
		return err
	}
	if err := CheckUnused(to); err != nil {
		return err
	}
	c := &nodeCopy{from: from, to: to, progress: progress, buffer: make([]byte, copyBufferBytes)}
	for _, name := range slices.Concat(Entries(), extra) {
		if err := c.list(name); err != nil && !c.absent(name) {
			return err
		}
	}
	err := c.clear(extra)
	if err == nil {
		err = c.run(ctx)
	}
	if err != nil && c.clear(extra) == nil {
		_ = ClearUnfinished(to) // otherwise the next attempt, or Wipe, clears the directory
	}
	return err
}

func (c *nodeCopy) absent(name string) bool {
	_, err := c.from.Stat(name)
	return errors.Is(err, fs.ErrNotExist)
}

// list adds name, and everything below it, to what is copied.
func (c *nodeCopy) list(name string) error {
	// The node creates its ballast again, in the way that the new file system needs.
	if base := path.Base(name); strings.HasPrefix(name, IdentityFile) || base == disk.BallastFile || base == lostAndFound {
		return nil
	}
	info, err := c.from.Stat(name)
	if err != nil {
		return err
	}
	if !info.Dir {
		c.files = append(c.files, name)
		if inLog(name) {
			c.totalBytes += info.SizeBytes
		} else {
			c.totalBytes += min(info.SizeBytes, info.AllocatedBytes)
		}
		return nil
	}
	c.dirs = append(c.dirs, name)
	entries, err := c.from.List(name)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if err := c.list(path.Join(name, entry)); err != nil {
			return err
		}
	}
	return nil
}

// inLog reports whether a file belongs to the log. Such files are copied without holes, because the
// log relies on its segments being allocated.
func inLog(name string) bool { return strings.HasPrefix(name, LogDir+"/") }

// clear marks the new directory as invalid, and removes what an earlier copy left there.
func (c *nodeCopy) clear(extra []string) error {
	if err := markUnfinished(c.to); err != nil {
		return err
	}
	for _, name := range extra {
		if err := c.to.RemoveAll(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return clearData(c.to)
}

func (c *nodeCopy) run(ctx context.Context) error {
	space, err := c.to.Space()
	if err != nil {
		return err
	}
	if need := uint64(c.totalBytes); space.FreeBytes < need {
		return fmt.Errorf("the data needs %s, and only %s are free there", text.Bytes(need), text.Bytes(space.FreeBytes))
	}
	for _, dir := range c.dirs {
		if err := c.to.MkdirAll(dir); err != nil {
			return err
		}
	}
	for _, name := range c.files {
		if err := c.copyFile(ctx, name); err != nil {
			return err
		}
	}
	for _, dir := range append(c.dirs, ".") {
		if err := c.to.SyncDir(dir); err != nil {
			return err
		}
	}
	// The staged identity comes last, so it proves that the copy is complete.
	raw, err := disk.ReadFile(c.from, IdentityFile)
	if err != nil {
		return err
	}
	return writeSynced(c.to, stagedIdentityFile, raw)
}

func writeSynced(fsys disk.FS, name string, content []byte) error {
	f, err := fsys.Open(name, disk.Create)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := f.WriteAt(content, 0); err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return err
	}
	return fsys.SyncDir(".")
}

func (c *nodeCopy) copyFile(ctx context.Context, name string) error {
	src, err := c.from.Open(name, disk.ReadOnly)
	if err != nil {
		return err
	}
	defer src.Close()
	info, err := src.Stat()
	if err != nil {
		return err
	}
	dst, err := c.to.Open(name, disk.Create)
	if err != nil {
		return err
	}
	defer dst.Close()
	if err := dst.Truncate(info.SizeBytes); err != nil {
		return err
	}
	for off := int64(0); off < info.SizeBytes; {
		start, end := off, info.SizeBytes
		if !inLog(name) {
			if start, end, err = disk.NextData(src, off); err != nil {
				return err
			}
		}
		if start == end {
			break
		}
		if err := c.copyRange(ctx, dst, src, start, end); err != nil {
			return err
		}
		off = end
	}
	if err := dst.Truncate(info.SizeBytes); err != nil { // again, or ZFS may pad it in a power cut (disk.File)
		return err
	}
	return dst.Sync()
}

func (c *nodeCopy) copyRange(ctx context.Context, dst, src disk.File, off, end int64) error {
	for off < end {
		if err := ctx.Err(); err != nil {
			return err
		}
		b := c.buffer[:min(copyBufferBytes, end-off)]
		if n, err := src.ReadAt(b, off); n < len(b) {
			return err
		}
		if _, err := dst.WriteAt(b, off); err != nil {
			return err
		}
		before := c.doneBytes
		off, c.doneBytes = off+int64(len(b)), c.doneBytes+int64(len(b))
		if before/copySyncBytes != c.doneBytes/copySyncBytes {
			if err := dst.Sync(); err != nil {
				return err
			}
		}
		c.progress(c.doneBytes, max(c.doneBytes, c.totalBytes)) // compressed files exceed the estimate
	}
	return nil
}

// SwitchNode makes the copy that CopyNode left in to the node's data directory, and retires from.
// It returns once that is durable. After an error or a crash, call it again if from is Retired, and
// otherwise start again with CopyNode. Wipe then deletes the retired directory.
func SwitchNode(from, to disk.FS) error {
	_, err := to.Stat(IdentityFile)
	active := err == nil
	old, copied := IdentityFile, stagedIdentityFile
	if Retired(from) {
		old = retiredIdentityFile
		if active {
			copied = IdentityFile
		}
	}
	if err := sameNode(from, old, to, copied); err != nil {
		return fmt.Errorf("%s has no complete copy of this node (%w): mount its disk; only if that is lost, rename %s to %s",
			to.Path("."), err, from.Path(retiredIdentityFile), IdentityFile)
	}
	if err := renameSynced(from, old, retiredIdentityFile); err != nil {
		return err
	}
	if err := renameSynced(to, copied, IdentityFile); err != nil {
		return err
	}
	return ClearUnfinished(to)
}

// renameSynced also syncs when there is nothing to rename: an earlier run may have ended between
// the two steps.
func renameSynced(fsys disk.FS, from, to string) error {
	if from != to {
		if err := fsys.Rename(from, to); err != nil {
			return err
		}
	}
	return fsys.SyncDir(".")
}

// sameNode returns an error unless two identity files belong to the same node.
func sameNode(a disk.FS, nameA string, b disk.FS, nameB string) error {
	var ids [2]Identity
	for i, file := range []struct {
		fsys disk.FS
		name string
	}{{a, nameA}, {b, nameB}} {
		raw, err := disk.ReadFile(file.fsys, file.name)
		if err == nil {
			err = json.Unmarshal(raw, &ids[i])
		}
		if err != nil {
			return err
		}
	}
	if ids[0].Cluster != ids[1].Cluster || ids[0].Node != ids[1].Node {
		return fmt.Errorf("it holds node %s of cluster %s", ids[1].Name, ids[1].ClusterName)
	}
	return nil
}

// Retired reports whether SwitchNode has taken the identity away from this directory.
func Retired(fsys disk.FS) bool {
	_, retired := fsys.Stat(retiredIdentityFile)
	_, active := fsys.Stat(IdentityFile)
	return retired == nil && errors.Is(active, fs.ErrNotExist)
}
