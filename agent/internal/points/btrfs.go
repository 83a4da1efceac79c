package points

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"
)

// topLevel is the ID of the subvolume that contains all others.
const topLevel = "5"

func (s *survey) mountBtrfs(all []device) {
	// Originals come first, so that a failure below costs a snapshot and not the current files.
	slices.SortStableFunc(all, func(a, b device) int { return cmp.Compare(a.note, b.note) })
	for _, claimed := range groupBy(all, uuidOf) {
		sets := s.separateCopies(claimed, memberOf)
		// The kernel takes a copy for another path to the same device, and would show one's files for both.
		// So each copy gets a UUID of its own, before any is mounted.
		var distinct [][]device
		for i, members := range sets {
			if i > 0 {
				if _, err := s.run("btrfstune", "-f", "-m", members[0].path); err != nil {
					s.noneShown(members, fmt.Sprintf("it has the UUID of %s, and cannot be given another: %v", sets[0][0].name, err))
					continue
				}
			}
			distinct = append(distinct, members)
		}
		for _, members := range distinct {
			s.mountSubvolumes(members)
		}
	}
}

// mountSubvolumes shows the default subvolume. If that is not the top level, it shows the top level too.
func (s *survey) mountSubvolumes(members []device) {
	d := members[0]
	var options []string
	for _, path := range pathsOf(members) {
		options = append(options, "device="+path)
	}
	err := s.mount(d, FileSystem{Name: d.name}, options...)
	var warning string
	if err != nil {
		options, warning = append(options, "degraded"), "one of its devices is missing, so some files may be unreadable"
		if s.mount(d, FileSystem{Name: d.name, Warning: warning}, options...) != nil {
			s.noneShown(members, err.Error())
			return
		}
	}
	at := len(s.FileSystems) - 1
	name := s.FileSystems[at].Name
	for _, other := range members[1:] {
		s.noFiles(other.name, other.kind, "further device of "+name)
	}
	// After an error it is unknown whether anything is hidden, so the top level is shown.
	if id, _ := s.run("btrfs", "inspect-internal", "rootid", path.Join("/sysroot", name)); id == topLevel {
		return
	}
	top := s.freeName(name + "-subvolumes")
	s.FileSystems[at].Note = strings.TrimPrefix(s.FileSystems[at].Note+"; default subvolume only: the others are in "+top, "; ")
	s.show(d, FileSystem{Name: top, Warning: warning, Note: "all subvolumes"}, append(options, "subvolid="+topLevel)...)
}
