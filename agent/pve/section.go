package pve

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// read returns a file of the cluster file system, or nil if it is missing. Proxmox creates most files only
// when they are first needed.
func (d Dir) read(name string) ([]byte, error) {
	b, err := d.files().read(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return b, err
}

// section is an entry of a configuration file (PVE::SectionConfig):
//
//	KIND: ID
//		KEY VALUE
type section struct {
	kind, id string
	values   map[string]string // "" for a key without a value
}

var (
	sectionHead = regexp.MustCompile(`^(\S+):\s*(\S+)\s*$`)
	sectionLine = regexp.MustCompile(`^\s+(\S+)(?:\s+(.*\S))?\s*$`)
)

// parseSections reads the entries in order. Like Proxmox, it skips the lines that it cannot parse.
func parseSections(raw []byte) []section {
	var out []section
	inside := false
	for line := range strings.Lines(string(raw)) {
		line = strings.TrimRight(line, "\r\n")
		switch {
		case strings.HasPrefix(strings.TrimSpace(line), "#"):
		case line == "":
			inside = false
		case inside:
			if m := sectionLine.FindStringSubmatch(line); m != nil {
				out[len(out)-1].values[m[1]] = m[2]
			}
		default:
			if m := sectionHead.FindStringSubmatch(line); m != nil {
				out = append(out, section{kind: strings.ToLower(m[1]), id: m[2], values: map[string]string{}})
				inside = true
			}
		}
	}
	return out
}

// on reports whether a boolean key is true.
func (s *section) on(key string) bool {
	value, there := s.values[key]
	return there && value != "0"
}

// list splits a value as PVE::Tools::split_list does.
func list(value string) []string {
	return strings.FieldsFunc(value, func(r rune) bool { return strings.ContainsRune(",; \t\x00", r) })
}

// onlyKeys returns an error if the section has any other key.
func (s *section) onlyKeys(known ...string) error {
	for _, key := range slices.Sorted(maps.Keys(s.values)) {
		if !slices.Contains(known, key) {
			return fmt.Errorf("has the unknown option %q", key)
		}
	}
	return nil
}
