package main

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const head = `Format: https://www.debian.org/doc/packaging-manuals/copyright-format/1.0/
Upstream-Name: trinas
Comment:
 Made by "make copyright"; the build refuses one that is not up to date.
 .
 The binary is linked statically. Paths below vendor/ stand for the Go modules, and for the
 Go standard library (vendor/go), that are linked into it; the source package does not hold them.

Files: *
Copyright: 2026 trinas maintainers
License: Apache-2.0
`

// plugin is the paragraph of the storage plugin for Proxmox VE; the Apache licence stands at the end.
const plugin = `
Files: plugin/*
Copyright: 2026 trinas maintainers
License: Expat or Apache-2.0
`

// common are licences whose text Debian has in /usr/share/common-licenses, each with its paragraph.
var common = map[string]string{
	"Apache-2.0": `
License: Apache-2.0
 On Debian systems the text of the Apache License, version 2.0, is in
 /usr/share/common-licenses/Apache-2.0.
`,
	"MPL-2.0": `
License: MPL-2.0
 On Debian systems the text of the Mozilla Public License, version 2.0, is in
 /usr/share/common-licenses/MPL-2.0.
`,
}

// apacheText is the whole Apache licence within a file of several licences. Debian Policy 12.5 asks
// for a reference in its place.
var apacheText = regexp.MustCompile(`(?s)Apache License\s+Version 2\.0, January 2004.*?limitations under the License\.`)

const apacheReference = "The Apache License, version 2.0: see the end of this file."

// debianCopyright is the whole file, for the module at dir.
func debianCopyright(dir string) (string, error) {
	modules, err := linkedModules(dir)
	if err != nil {
		return "", err
	}
	mit, err := os.ReadFile(filepath.Join(dir, "plugin", "LICENSE"))
	if err != nil {
		return "", err
	}
	_, permission, _ := strings.Cut(string(mit), "maintainers\n") // DEP-5 has the claim in a field of its own
	var b strings.Builder
	b.WriteString(head + plugin + folded(permission))
	for _, m := range modules {
		if err := m.write(&b); err != nil {
			return "", err
		}
	}
	for _, name := range slices.Sorted(maps.Keys(common)) {
		b.WriteString(common[name])
	}
	return b.String(), nil
}

// write adds the module's paragraph. Licences other than common ones stand in it word for word, as
// they ask, since their texts differ by the holder's name.
func (m linked) write(b *strings.Builder) error {
	licenses, notices, err := m.texts()
	if err != nil {
		return err
	}
	var names, texts, claims []string
	for _, l := range licenses {
		for name := range strings.SplitSeq(l.name, " and ") {
			if !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
		claims = append(claims, l.text)
		text := apacheText.ReplaceAllString(l.text, apacheReference)
		if common[l.name] == "" && !slices.Contains(texts, text) {
			texts = append(texts, text)
		}
	}
	holders, err := m.holders(append(claims, notices...)...)
	if err != nil {
		return err
	}
	fmt.Fprintf(b, "\nFiles: vendor/%s/*\nCopyright: %s\n", m.name, strings.Join(holders, "\n "))
	if len(notices) > 0 {
		fmt.Fprintf(b, "Comment:\n%s", folded(strings.Join(notices, "\n\n")))
	}
	fmt.Fprintf(b, "License: %s\n%s", strings.Join(names, " and "), folded(strings.Join(texts, "\n\n")))
	return nil
}

// folded is text as the lines that continue a field: each begins with a space, and empty ones are
// a full stop.
func folded(text string) string {
	if strings.TrimSpace(text) == "" {
		return ""
	}
	var b strings.Builder
	empty := false
	for line := range strings.SplitSeq(strings.Trim(text, "\n"), "\n") {
		line = strings.TrimSpace(strings.ReplaceAll(line, "\t", " "))
		if line == "" {
			empty = true
			continue
		}
		if empty {
			b.WriteString(" .\n")
			empty = false
		}
		b.WriteString(" " + line + "\n")
	}
	return b.String()
}
