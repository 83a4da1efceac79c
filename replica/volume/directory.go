package volume

import "sort"

// The cookies of "." and "..". Names get larger ones, and cookie 0 asks for the start.
const (
	cookieDot    = 1
	cookieDotDot = 2
)

// directory holds the names of a directory in the order of their cookies. Each new name gets a cookie that is
// never reused, so a listing that continues from a cookie misses no name that has stayed.
type directory struct {
	parent  FileID // the root is its own parent
	cookie  uint64 // the last one that was assigned
	entries []entry
	names   map[string]uint64 // name to cookie
}

// entry is one name. A removed entry stays as a tombstone (file 0) until half of the entries are tombstones.
type entry struct {
	name   string
	cookie uint64
	file   FileID
}

func newDirectory(parent FileID) *directory {
	return &directory{parent: parent, cookie: cookieDotDot}
}

func (d *directory) len() int { return len(d.names) }

// enter binds a name in dir to child. The name may be new, or may have belonged to another file.
func (dir *inode) enter(name string, child *inode) {
	d := dir.dir
	cookie, there := d.names[name]
	if there {
		d.at(cookie).file = child.id
	} else {
		cookie = d.insert(name, child.id)
	}
	child.named = place{dir.id, cookie}
}

// lookup returns the file with that name, or 0.
func (d *directory) lookup(name string) FileID {
	if cookie, ok := d.names[name]; ok {
		return d.at(cookie).file
	}
	return 0
}

// after returns the position of the first entry after cookie, including tombstones.
func (d *directory) after(cookie uint64) int {
	return sort.Search(len(d.entries), func(i int) bool { return d.entries[i].cookie > cookie })
}

// at returns the entry with that cookie, or nil.
func (d *directory) at(cookie uint64) *entry {
	if i := d.after(cookie - 1); i < len(d.entries) && d.entries[i].cookie == cookie {
		return &d.entries[i]
	}
	return nil
}

// insert adds a new name, and returns its cookie.
func (d *directory) insert(name string, file FileID) uint64 {
	d.cookie++
	d.restore(entry{name: name, cookie: d.cookie, file: file})
	return d.cookie
}

func (d *directory) restore(e entry) {
	if d.names == nil {
		d.names = make(map[string]uint64)
	}
	d.names[e.name] = e.cookie
	d.entries = append(d.entries, e)
}

// remove removes an existing name.
func (d *directory) remove(name string) {
	i := d.after(d.names[name] - 1)
	delete(d.names, name)
	d.entries[i].name, d.entries[i].file = "", 0
	if i == len(d.entries)-1 {
		d.entries = d.entries[:i]
	}
	if len(d.entries) >= 16 && len(d.names) <= len(d.entries)/2 {
		d.compact()
	}
}

// compact drops the tombstones, and replaces the map, because a Go map never shrinks. It runs after as many
// removals as it moves entries.
func (d *directory) compact() {
	kept := make([]entry, 0, len(d.names))
	names := make(map[string]uint64, len(d.names))
	for _, e := range d.entries {
		if e.file != 0 {
			kept = append(kept, e)
			names[e.name] = e.cookie
		}
	}
	d.entries, d.names = kept, names
}
