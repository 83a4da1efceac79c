package volume

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"trinas/replica/disk"
)

// This file attributes a volume's used space to its files. It counts whole layers, so its cost
// depends on the number of files and snapshots, and not on the amount of data.

// Usage divides the used space of a volume at one log index. UsedBytes is the sum of the files'
// UniqueBytes, the directories' Bytes, SharedBytes and GarbageBytes.
type Usage struct {
	UsedBytes    uint64
	SharedBytes  uint64 // in layers that several files depend on, counted once
	GarbageBytes uint64 // in layers that await garbage collection
	Files        []FileUsage
	Directories  []DirectoryUsage // sorted by path
}

// FileUsage is the space of one file and its snapshots.
type FileUsage struct {
	Attr        Attr   // only File and Gen if the file was removed
	Path        string // from the volume's root
	Removed     bool   // only its snapshots are left
	Trashed     bool   // it is in the trash, and has no snapshots that a user has taken
	UniqueBytes uint64 // that no other file depends on
	SharedBytes uint64 // that this file and others depend on
	Snapshots   int    // that users have taken
	Automatic   int    // restore points and trash

	// Origin is the path of the file that this one was cloned from, and OriginSnapshot is that file's
	// snapshot, if it still has one of that moment. Origin is "" if there is no such file any more.
	Origin, OriginSnapshot string
}

// DirectoryUsage sums the files below a directory that Usage does not list.
type DirectoryUsage struct {
	Path  string // at most usageDepth names; "" is the root
	Files int
	Bytes uint64 // the files' unique bytes
}

// UsageOptions selects the files that Usage lists.
type UsageOptions struct {
	// Listed reports whether to list a file. dir has the first usageDepth names of its directory.
	// Listed is called with the volume locked. Removed files with snapshots are always listed.
	Listed func(dir, name string) bool
	// Views is a directory whose clones only give access to snapshots. Data does not count as
	// shared because of them.
	Views string
	// Copies is a top-level directory. The files below it and the snapshots with CopyPrefix count as one
	// file of that directory, so that the data that they share is attributed to it.
	Copies string
}

const (
	usageDepth = 2
	// Further files are summed by directory, and further directories are summed with the root.
	maxUsageFiles       = 1 << 15
	maxUsageDirectories = 1 << 10
)

// Usage returns the space that the volume's files use. It blocks Apply for about 10 ms per 100,000
// files or 30,000 snapshots (BenchmarkUsage).
func (v *Volume) Usage(opt UsageOptions) Usage {
	c := usageCount{opt: opt, owners: map[FileID]*owner{}, dirs: map[string]*DirectoryUsage{"": {}}}
	v.mu.RLock()
	c.walk(&v.table)
	c.addSnapshots(&v.table)
	owners := slices.SortedFunc(maps.Values(c.owners), func(a, b *owner) int { return cmp.Compare(a.Attr.File, b.Attr.File) })
	u := divideLayers(&v.table, owners)
	v.mu.RUnlock()

	var named []FileID
	for _, o := range owners {
		if o.sum == nil && !o.Removed {
			named = append(named, o.Attr.File)
		}
		if o.origin != nil && !o.origin.Removed {
			named = append(named, o.origin.Attr.File)
		}
	}
	paths := v.Paths(named...)
	for _, o := range owners {
		if o.sum != nil {
			o.sum.Bytes += o.UniqueBytes
			continue
		}
		o.Trashed = o.Removed && o.Snapshots == 0 && strings.HasPrefix(o.snaps[len(o.snaps)-1].name, TrashPrefix)
		o.Path = cmp.Or(paths[o.Attr.File], o.Path)
		if o.origin != nil {
			o.Origin = cmp.Or(paths[o.origin.Attr.File], o.origin.Path)
		}
		u.Files = append(u.Files, o.FileUsage)
	}
	for _, path := range slices.Sorted(maps.Keys(c.dirs)) {
		if d := c.dirs[path]; d.Files > 0 {
			u.Directories = append(u.Directories, *d)
		}
	}
	return u
}

// owner is a file that is listed or has layers.
type owner struct {
	FileUsage
	sum    *DirectoryUsage // nil: it is listed
	top    *layer
	snaps  []*snapshot
	layers []*layer // all that it depends on, those of top first
	origin *owner
}

// usageCount is the state of one call of Usage.
type usageCount struct {
	opt    UsageOptions
	owners map[FileID]*owner
	dirs   map[string]*DirectoryUsage
	listed int
}

// walk visits every regular file once.
func (c *usageCount) walk(t *table) {
	type pending struct {
		dir   *directory
		path  string
		depth int
	}
	linked := map[FileID]bool{}
	for stack := []pending{{dir: t.inodes[RootID].dir}}; len(stack) > 0; {
		at := stack[len(stack)-1]
		stack = stack[:len(stack)-1]
		sum := c.directory(at.path)
		for _, e := range at.dir.entries {
			switch in := t.inodes[e.file]; {
			case in == nil:
			case in.typ == Directory:
				below := pending{in.dir, at.path, at.depth + 1}
				if at.depth == 0 {
					below.path = e.name
				} else if at.depth < usageDepth {
					below.path += "/" + e.name
				}
				stack = append(stack, below)
			case in.typ != Regular, in.nlink > 1 && linked[in.id]:
			case in.top != nil && in.nlink == 1 && at.depth > 0 && at.path == c.opt.Views && in.top.ext.Empty():
			case in.top != nil && c.opt.Copies != "" && strings.HasPrefix(at.path, c.opt.Copies+"/"):
				c.addCopy(&snapshot{of: in.top})
			default:
				if in.nlink > 1 {
					linked[in.id] = true
				}
				c.addFile(in, sum, c.listed < maxUsageFiles && c.opt.Listed(at.path, e.name))
			}
		}
	}
}

func (c *usageCount) directory(path string) *DirectoryUsage {
	if c.dirs[path] == nil {
		if len(c.dirs) >= maxUsageDirectories {
			return c.dirs[""]
		}
		c.dirs[path] = &DirectoryUsage{Path: path}
	}
	return c.dirs[path]
}

func (c *usageCount) addFile(in *inode, sum *DirectoryUsage, listed bool) {
	unlayered := in.ext.Blocks * disk.BlockBytes
	if listed {
		c.listed, sum = c.listed+1, nil
	} else {
		sum.Files++
	}
	if !listed && in.top == nil {
		sum.Bytes += unlayered
		return
	}
	c.owners[in.id] = &owner{Attr: in.attr(), UniqueBytes: unlayered, sum: sum, top: in.top}
}

// addCopy adds layers to the owner of all copies, which has no file's ID.
func (c *usageCount) addCopy(s *snapshot) {
	if c.owners[0] == nil {
		c.owners[0] = &owner{Path: c.opt.Copies, Removed: true, sum: c.directory(c.opt.Copies)}
		c.owners[0].sum.Files++
	}
	c.owners[0].snaps = append(c.owners[0].snaps, s)
}

func (c *usageCount) addSnapshots(t *table) {
	for _, s := range t.snaps {
		if c.opt.Copies != "" && strings.HasPrefix(s.name, CopyPrefix) {
			c.addCopy(s)
			continue
		}
		o := c.owners[s.file]
		if o == nil {
			o = &owner{Attr: Attr{File: s.file, Gen: s.gen}, Path: s.path, Removed: t.inodes[s.file] == nil}
			c.owners[s.file] = o
		}
		if o.snaps = append(o.snaps, s); !IsAutomatic(s.name) {
			o.Snapshots++
		} else if !strings.HasPrefix(s.name, HoldPrefix) {
			o.Automatic++
		}
	}
}

// layerUse has the oldest and the youngest file that depend on a layer.
type layerUse struct{ oldest, youngest *owner }

// divideLayers adds the layers to the owners, which are sorted by age. It returns the totals.
func divideLayers(t *table, owners []*owner) Usage {
	uses := make(map[*layer]layerUse, len(t.order))
	for _, o := range owners {
		o.claim(o.top, uses)
		for _, s := range o.snaps {
			o.claim(s.of, uses)
		}
	}
	for _, o := range owners {
		for _, l := range o.layers {
			use := uses[l]
			if use.oldest == use.youngest {
				o.UniqueBytes += l.ext.Blocks * disk.BlockBytes
				continue
			}
			o.SharedBytes += l.ext.Blocks * disk.BlockBytes
			if o.origin == nil && use.oldest != o {
				o.origin, o.OriginSnapshot = use.oldest.asOriginOf(l)
			}
		}
	}
	u := Usage{UsedBytes: t.blocks * disk.BlockBytes}
	for _, l := range t.order {
		switch use := uses[l]; {
		case use.oldest == nil:
			u.GarbageBytes += l.ext.Blocks * disk.BlockBytes
		case use.oldest != use.youngest:
			u.SharedBytes += l.ext.Blocks * disk.BlockBytes
		}
	}
	return u
}

// claim notes that o depends on l and on the layers below it.
func (o *owner) claim(l *layer, uses map[*layer]layerUse) {
	for ; l != nil && uses[l].youngest != o; l = l.below {
		uses[l] = layerUse{oldest: cmp.Or(uses[l].oldest, o), youngest: o}
		o.layers = append(o.layers, l)
	}
}

// asOriginOf returns o if the clones that share l come from it, and its snapshot of l if it has one.
// The table does not store a clone's origin. But IDs follow the log, so a file that is not younger
// than a layer has written it. A younger one without such a snapshot is only another clone.
func (o *owner) asOriginOf(l *layer) (origin *owner, snapshot string) {
	for _, s := range o.snaps {
		if s.of == l {
			return o, s.name
		}
	}
	if uint64(o.Attr.File) <= objectIndex(l.id) {
		return o, ""
	}
	return nil, ""
}
