package pve

import (
	"cmp"
	"errors"
	"strings"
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
	p := HostPaths{map[string]string{}, map[string][]string{}}
	for _, s := range parseSections(storages) {
		if p.Storages[s.id] = s.values["path"]; s.kind == "trinas" {
			p.Storages[s.id] = cmp.Or(s.values["path"], "/mnt/pve/"+s.id)
		}
	}
	// These sections have no kind, and repeat the key "map".
	var id string
	for line := range strings.Lines(string(mappings)) {
		words := list(strings.TrimSpace(line))
		if len(words) == 1 {
			id = words[0]
		}
		for _, word := range words {
			if dir, found := strings.CutPrefix(word, "path="); found && words[0] == "map" {
				p.Mappings[id] = append(p.Mappings[id], dir)
			}
		}
	}
	return p, errors.Join(err1, err2)
}
