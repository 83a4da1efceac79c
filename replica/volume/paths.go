package volume

import (
	"slices"
	"strings"
)

// place is the location of one of a file's names. It is a hint, and is checked on use: when one of several
// links is removed, no other one is searched for. It is not part of any image or digest. A directory has only
// one name, so its hint is always right.
type place struct {
	dir    FileID
	cookie uint64
}

// Path returns one of a file's paths from the volume's root, without a leading slash. It returns "" for a
// missing file, and for the root.
func (v *Volume) Path(id FileID) string { return v.Paths(id)[id] }

// Paths returns one path for each of these files that exists, as Path does. For an object whose ID is not
// that of a file (ObjectID), it returns the path of a file that shows the object, or "path@name" of a
// snapshot. Its cost depends on the lengths of the paths, and not on the number of files. Files with a wrong
// hint need one search of all names together, which corrects their hints.
func (v *Volume) Paths(files ...FileID) map[FileID]string {
	v.mu.RLock()
	paths, lost := v.table.paths(files)
	v.mu.RUnlock()
	if len(lost) > 0 {
		v.mu.Lock()
		defer v.mu.Unlock()
		v.table.noteNames(lost)
		paths, _ = v.table.paths(files)
	}
	return paths
}

// paths returns the paths of these files, and those whose hint is wrong.
func (t *table) paths(files []FileID) (paths map[FileID]string, lost map[FileID]bool) {
	paths, lost = make(map[FileID]string, len(files)), map[FileID]bool{}
	for _, id := range files {
		in := t.inodes[id]
		if in == nil {
			var snap string
			if in, snap = t.user(t.layers[id]); in == nil {
				if snap != "" {
					paths[id] = snap
				}
				continue
			}
		}
		if path, stray := t.path(in); stray != nil {
			lost[stray.id] = true
		} else {
			paths[id] = path
		}
	}
	return paths, lost
}

// user returns a file that shows data of a layer, or else the path of a snapshot that does.
func (t *table) user(l *layer) (in *inode, snap string) {
	has := func(top *layer) bool {
		for top != nil && top != l {
			top = top.below
		}
		return top != nil
	}
	if l == nil {
		return nil, ""
	}
	for _, top := range t.order {
		if top.file != nil && has(top) {
			return top.file, ""
		}
	}
	for _, s := range t.snaps {
		if has(s.of) {
			return nil, s.path + "@" + s.name
		}
	}
	return nil, ""
}

// path returns a file's path, or the first one on the way to the root whose hint is wrong.
func (t *table) path(in *inode) (path string, stray *inode) {
	names := make([]string, 0, 16) // few paths are deeper
	for in.id != RootID {
		dir := t.inodes[in.named.dir]
		if dir == nil || dir.typ != Directory {
			return "", in
		}
		e := dir.dir.at(in.named.cookie)
		if e == nil || e.file != in.id {
			return "", in
		}
		names = append(names, e.name)
		in = dir
	}
	slices.Reverse(names)
	return strings.Join(names, "/"), nil
}

// noteNames corrects the hints of these files, or of all files if the map is nil.
func (t *table) noteNames(files map[FileID]bool) {
	for dir := t.first; dir != nil; dir = dir.next {
		if dir.typ != Directory {
			continue
		}
		for i := range dir.dir.entries {
			e := &dir.dir.entries[i]
			if e.file != 0 && (files == nil || files[e.file]) {
				t.inodes[e.file].named = place{dir.id, e.cookie}
			}
		}
	}
}
