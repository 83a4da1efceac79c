package points

import (
	"fmt"
	"slices"
	"strings"
)

// volumeGroup is one of LVM, with those of its physical volumes that the point has.
type volumeGroup struct {
	name, uuid string
	members    []device
}

// lvmConfig lets LVM work without the check programs, which libguestfs lacks, and on logical volumes.
const lvmConfig = `global/thin_check_executable="" global/cache_check_executable="" devices/scan_lvs=1 backup/backup=0 backup/archive=0`

// runLVM runs a command that sees only these devices, and so no other group with the same name or UUID.
func (s *survey) runLVM(members []device, command string, args ...string) (string, error) {
	return s.run(append([]string{"lvm", command, "--config", lvmConfig, "--devices", strings.Join(pathsOf(members), ",")}, args...)...)
}

// report returns rows with exactly these columns. LVM admits no comma in a name.
func (s *survey) report(members []device, command string, columns ...string) (rows [][]string, err error) {
	out, err := s.runLVM(members, command, "--foreign", "--noheadings", "--separator", ",", "--options", strings.Join(columns, ","))
	for line := range strings.Lines(out) {
		row := strings.Split(strings.TrimSpace(line), ",")
		if len(row) != len(columns) {
			return nil, fmt.Errorf("%s has printed %q", command, line)
		}
		rows = append(rows, row)
	}
	return rows, err
}

// activateGroups examines the logical volumes on these physical volumes.
func (s *survey) activateGroups(all []device) {
	groups := s.findGroups(all)
	for i, g := range groups {
		prefix := g.name
		if s.groups[g.name] || slices.ContainsFunc(groups[i+1:], func(other volumeGroup) bool { return other.name == g.name }) {
			prefix = g.members[0].name + "-" + g.name
		}
		s.activate(g, unsafeInName.ReplaceAllString(prefix, "_"))
	}
}

func (s *survey) findGroups(all []device) (groups []volumeGroup) {
	groupOf := map[string]volumeGroup{} // by the path of a member
	var members, nameless []device
	for _, d := range all {
		switch rows, err := s.report([]device{d}, "pvs", "vg_name", "vg_uuid", "pv_name"); {
		case err != nil:
			s.notShown(d.name, d.kind, fmt.Sprintf("LVM cannot read it: %v", err))
		case len(rows) == 0 || rows[0][0] == "":
			nameless = append(nameless, d)
		default:
			groupOf[d.path] = volumeGroup{name: rows[0][0], uuid: rows[0][1]}
			members = append(members, d)
		}
	}
	s.noneShown(nameless, "it names no volume group: it is unused, or was created without a copy of LVM's metadata")
	for _, claimed := range groupBy(members, func(d device) string { return groupOf[d.path].uuid }) {
		for _, set := range s.separateCopies(claimed, uuidOf) {
			g := groupOf[set[0].path]
			g.members = set
			groups = append(groups, g)
		}
	}
	return groups
}

// activate examines the volumes of a group. Their names begin with prefix.
func (s *survey) activate(g volumeGroup, prefix string) {
	active := g.name
	if s.groups[g.name] || s.groups[g.uuid] {
		active = s.mapperName()
		if _, err := s.runLVM(g.members, "vgimportclone", append([]string{"--basevgname", active}, pathsOf(g.members)...)...); err != nil {
			s.noneShown(g.members, fmt.Sprintf("another volume group is also named %s, and this one cannot be renamed: %v", g.name, err))
			return
		}
	}
	s.groups[g.name], s.groups[g.uuid] = true, true
	// This activates what it can, including snapshots of thin volumes. Its error explains the rest.
	_, failure := s.runLVM(g.members, "vgchange", "--activate", "y", "--ignoreactivationskip", "--monitor", "n", active)
	volumes, err := s.report(g.members, "lvs", "lv_name", "lv_attr", "origin", "lv_dm_path")
	if err != nil {
		s.noneShown(g.members, fmt.Sprintf("LVM cannot read its volume group %s: %v", g.name, err))
		return
	}
	for _, d := range g.members {
		s.noFiles(d.name, d.kind, "physical volume of the volume group "+g.name)
	}
	for _, row := range volumes {
		d := g.members[0].inner(row[3], prefix+"-"+unsafeInName.ReplaceAllString(row[0], "_"))
		if row[2] != "" {
			d.note = "LVM snapshot of " + prefix + "-" + row[2]
		}
		s.examineVolume(d, row[1], failure)
	}
}

// examineVolume gets the volume's lv_attr, which lvs(8) explains.
func (s *survey) examineVolume(d device, attributes string, failure error) {
	attributes += "----------"
	kind, state, health := attributes[0], attributes[4], attributes[8]
	switch {
	case strings.IndexByte("tdC", kind) >= 0:
		s.noFiles(d.name, "", "pool for other logical volumes")
	case state == 'a':
		s.examine(d)
	case state == 'I':
		s.notShown(d.name, "", "it is an LVM snapshot that has overflowed")
	case health == 'p':
		s.notShown(d.name, "", "a part of this logical volume is on a disk that is missing or not shown")
	case failure != nil:
		s.notShown(d.name, "", fmt.Sprintf("LVM cannot activate it: %v", failure))
	default:
		s.notShown(d.name, "", "LVM has not activated it")
	}
}
