package pve

import (
	"cmp"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

// Layout says where a storage keeps its files. It translates between paths and Proxmox's volume
// names, which are the part of a volume ID after the colon.
type Layout struct {
	Storage string            `json:"storage"`
	Type    string            `json:"type"`
	Volume  string            `json:"volume,omitempty"` // of trinas; "" for another type
	Dirs    map[string]string `json:"dirs,omitempty"`   // the option content-dirs, by content type
}

// defaultDirs has the directory of each content type (PVE::Storage::Plugin, get_subdir).
func defaultDirs() map[string]string {
	return map[string]string{
		"images": "images", "iso": "template/iso", "vztmpl": "template/cache",
		"backup": "dump", "snippets": "snippets", "import": "import",
	}
}

// ContentTypes lists the content types that begin a volume name. A disk's name begins with its
// guest's ID instead.
func ContentTypes() []string {
	dirs := defaultDirs()
	delete(dirs, "images")
	return slices.Sorted(maps.Keys(dirs))
}

// Layouts reads the layouts of all storages, whatever their type, including disabled ones. An empty
// Dir has none.
func (d Dir) Layouts() ([]Layout, error) {
	if d == "" {
		return []Layout{}, nil
	}
	raw, err := d.read("storage.cfg")
	if err != nil {
		return nil, err
	}
	out := []Layout{}
	for _, s := range parseSections(raw) {
		l := Layout{Storage: s.id, Type: s.kind, Dirs: map[string]string{}}
		if s.kind == "trinas" {
			l.Volume = cmp.Or(s.values["trinas-volume"], s.id)
		}
		for _, pair := range list(s.values["content-dirs"]) {
			if content, dir, ok := strings.Cut(pair, "="); ok {
				l.Dirs[content] = strings.Trim(path.Clean(dir), "/")
			}
		}
		out = append(out, l)
	}
	return out, nil
}

// Dir returns the directory of a content type from the storage's root, or "" for an unknown type.
func (l Layout) Dir(content string) string { return cmp.Or(l.Dirs[content], defaultDirs()[content]) }

// diskName matches the volume name of a disk, or of a guest's directory. The name of a linked clone
// begins with that of its base.
var diskName = regexp.MustCompile(`^(?:[0-9]+/[^/]+/)?([0-9]+/[^/]+)$|^[0-9]+(?:/|$)`)

// Path returns the path of a volume name from the storage's root (PVE::Storage::Plugin,
// parse_volname). For any other name it returns that name and false. It does not resolve "..".
func (l Layout) Path(volname string) (file string, known bool) {
	if m := diskName.FindStringSubmatch(volname); m != nil {
		return l.Dir("images") + "/" + cmp.Or(m[1], volname), true
	}
	content, _, _ := strings.Cut(volname, "/")
	if slices.Contains(ContentTypes(), content) {
		return l.Dir(content) + volname[len(content):], true
	}
	return volname, false
}

// DiskPath returns the path of a guest's disk in this layout. Disk.Path assumes the default one.
func (l Layout) DiskPath(d Disk) string {
	for content, dir := range defaultDirs() {
		if rest, ok := strings.CutPrefix(d.Path, dir+"/"); ok {
			return l.Dir(content) + "/" + rest
		}
	}
	return d.Path
}
