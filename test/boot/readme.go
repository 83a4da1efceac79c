package main

import (
	"fmt"
	"os"
	"strings"

	"trinas/test/lab"
)

// setupPage has the set-up without Proxmox.
const setupPage = "docs/installation-variants.md"

// setupTitle is its section whose commands are run.
const setupTitle = "## Set it up without Proxmox"

// mountTitle is its section whose commands need a Linux NFS client.
const mountTitle = "## Mount a volume without Proxmox"

// step is a command of the set-up section.
type step struct {
	command string
	on      []int // machines, from 0
}

// places says where a command belongs, by how its comment begins.
func places() map[string][]int {
	return map[string][]int{"on each": {0, 1, 2}, "on the first": {0}, "on the second": {1}, "on the third": {2}, "anywhere": {2}}
}

// readSection returns the text below a heading of a page, up to the next one.
func readSection(path, title string) (string, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return "", err
	}
	_, section, found := strings.Cut(string(b), title+"\n")
	if !found {
		return "", fmt.Errorf("%s has no section %q", path, title)
	}
	section, _, _ = strings.Cut(section, "\n## ")
	return section, nil
}

// readSteps returns the commands of the set-up section in their order. A command whose place is
// not known is an error: it would not be tested.
func readSteps(path string) ([]step, error) {
	section, err := readSection(path, setupTitle)
	if err != nil {
		return nil, err
	}
	var steps []step
	var above []int // the place that a line without a command gives to those right below it
	for line := range strings.Lines(section) {
		code, isCode := strings.CutPrefix(line, "    ")
		if !isCode || strings.TrimSpace(code) == "" {
			above = nil
			continue
		}
		command, comment, _ := strings.Cut(code, "#")
		s := step{command: strings.TrimSpace(command), on: above}
		for begin, on := range places() {
			if strings.HasPrefix(strings.TrimSpace(comment), begin) {
				s.on = on
			}
		}
		if s.command == "" {
			above = s.on
			continue
		}
		if s.on == nil {
			return nil, fmt.Errorf("%s: %q: where is it to be run? its comment must begin with one of: on each, on the first, "+
				"on the second, on the third, anywhere", path, strings.TrimSpace(line))
		}
		steps = append(steps, s)
	}
	return steps, nil
}

// readMountScript returns the installation guide's commands that mount a volume without Proxmox.
func readMountScript(path string) (string, error) {
	section, err := readSection(path, mountTitle)
	if err != nil {
		return "", err
	}
	_, block, _ := strings.Cut(section, "```sh\n")
	script, _, found := strings.Cut(block, "```")
	if !found {
		return "", fmt.Errorf("%s has no commands in the section %q", path, mountTitle)
	}
	return script, nil
}

// fill puts what trinas init or trinas token printed in the place of the page's example of it, and
// the machines' network in the place of the page's.
func (s step) fill(printed string) (string, error) {
	want := strings.Fields(s.command)
	if len(want) < 2 || want[0] != "trinas" || want[1] != "join" {
		return strings.ReplaceAll(s.command, "192.0.2.0/24", lab.Subnet), nil
	}
	for line := range strings.Lines(printed) {
		got := strings.Fields(line)
		if len(got) == len(want) && got[0] == "trinas" && got[1] == "join" && got[3] == want[3] {
			return strings.Join(got, " "), nil
		}
	}
	return "", fmt.Errorf("the manual has %q, and nothing like it was printed before:\n%s", s.command, printed)
}
