package pve

import (
	"cmp"
	"errors"
	"strings"
	"unicode"
)

// HostPaths has the directories of the hosts that guests' configurations refer to by name.
type HostPaths struct {
	Storages map[string]string   // by ID; "" for a storage without a directory
	Mappings map[string][]string // the directory mappings for virtiofs, by ID, with the paths of all nodes
}

// HostPaths reads them. The agent's proxy has no right to do this.
func (d Dir) HostPaths() (HostPaths, error) {
	storages, err1 := d.read("storage.cfg")
	mappings, err2 := d.read("mapping/directory.cfg")
	p := HostPaths{map[string]string{}, mappedPaths(mappings, func(string) bool { return true })}
	for _, s := range parseSections(storages) {
		if p.Storages[s.id] = s.values["path"]; s.kind == "trinas" {
			p.Storages[s.id] = cmp.Or(s.values["path"], "/mnt/pve/"+s.id)
		}
	}
	return p, errors.Join(err1, err2)
}

// mappedPaths returns the paths of each mapping on the chosen nodes. These sections have no kind, and repeat the key "map".
func mappedPaths(raw []byte, isChosen func(node string) bool) map[string][]string {
	paths, id := map[string][]string{}, ""
	for line := range strings.Lines(string(raw)) {
		words := strings.FieldsFunc(line, func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
		if len(words) == 1 {
			id = words[0]
		}
		values := map[string]string{}
		for _, word := range words {
			key, value, _ := strings.Cut(word, "=")
			values[key] = value
		}
		if values["path"] != "" && words[0] == "map" && isChosen(values["node"]) {
			paths[id] = append(paths[id], values["path"])
		}
	}
	return paths
}
