package image

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"trinas/replica/text"
	"trinas/replica/volume"
)

// Entry is a file of any type in a volume.
type Entry struct {
	Path      text.Name `json:"path"`       // from the volume's root
	Type      string    `json:"type"`       // "file", "directory", "symlink" or "special"
	SizeBytes uint64    `json:"size_bytes"` // the file's length
	UsedBytes uint64    `json:"used_bytes"` // allocated, including blocks that it shares
	Modified  time.Time `json:"modified"`

	Attr volume.Attr `json:"-"`
}

// NewEntry describes the file at a path.
func NewEntry(file string, attr volume.Attr) Entry {
	e := Entry{Path: text.Name(file), Type: "special", SizeBytes: attr.SizeBytes, UsedBytes: attr.UsedBytes,
		Modified: time.Unix(0, attr.Mtime).UTC(), Attr: attr}
	switch attr.Type {
	case volume.Regular:
		e.Type = "file"
	case volume.Directory:
		e.Type = "directory"
	case volume.SymLink:
		e.Type = "symlink"
	}
	return e
}

// Find looks up a path from the volume's root, and follows no symbolic link. It returns the zero
// Attr if there is no such file. Errors: ctx's, replica.ErrNoVolume.
func Find(ctx context.Context, node Doer, vol volume.ID, file string) (volume.Attr, error) {
	return volume.ClientOf(node.Do, vol).Find(ctx, file)
}

// Head returns the first HeadBytes of a file, or all of a shorter one. Errors as of Find.
func Head(ctx context.Context, node Doer, vol volume.ID, file volume.Attr) ([]byte, error) {
	return newLister(ctx, node, vol).read(file, 0, HeadBytes)
}

// Bounds of Entries, which keep its result within a reply of the control API.
const (
	maxEntries   = 65536
	maxPathBytes = 4 << 20 // of all entries together
)

// ErrTooManyEntries means that a listing would exceed its bounds.
var ErrTooManyEntries = fmt.Errorf("more than %d files, or %d MiB of names", maxEntries, maxPathBytes>>20)

// Entries lists a directory, sorted by path. It descends into the subdirectories that descend
// accepts. Errors: those of Find, and ErrTooManyEntries.
func Entries(ctx context.Context, node Doer, vol volume.ID, dir Entry, descend func(Entry) bool) ([]Entry, error) {
	l := newLister(ctx, node, vol)
	entries, pathBytes := []Entry{}, 0
	for pending := []Entry{dir}; len(pending) > 0; pending = pending[1:] {
		err := l.each(pending[0].Attr, func(d *volume.DirEntry) error {
			e := NewEntry(strings.Clone(path.Join(string(pending[0].Path), d.Name)), d.Attr)
			if pathBytes += len(e.Path); len(entries) == maxEntries || pathBytes > maxPathBytes {
				return ErrTooManyEntries
			}
			if entries = append(entries, e); d.Attr.Type == volume.Directory && descend(e) {
				pending = append(pending, e)
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	slices.SortFunc(entries, func(a, b Entry) int { return strings.Compare(string(a.Path), string(b.Path)) })
	return entries, nil
}
