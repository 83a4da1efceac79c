package guestformat

import (
	"iter"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"trinas/agent/pve"
)

// Privileged stands for a container's lack of "unprivileged: 1".
const Privileged = "unprivileged: 0"

// ownFormats are harmless in a guest of this site. A mirror leaves them out all the same.
var ownFormats = formats(
	`parent|lock|vmstatestorage|hugepages`, word,
	`keephugepages`, boolean,
	`affinity`, `[0-9,-]+`,
)

// snapshotFormats are the further entries of a snapshot, except for vmstate.
var snapshotFormats = formats(
	`snaptime`, integer,
	`snapstate`, word,
	`runningmachine|runningcpu|running-nets-host-mtu`, optionList,
)

var (
	// snapshotLine matches what Proxmox takes for the heading of a snapshot, and [PENDING].
	snapshotLine = regexp.MustCompile(`^\[[a-zA-Z][\w-]+\]$`)
	sectionLine  = regexp.MustCompile(`^\[.*\]$`)
	// volumeID matches the volumes of Proxmox's storages. Its groups are the owner's number, which is
	// missing for an ISO image.
	volumeID = regexp.MustCompile(`^[a-z][\w.-]*:(?:iso/[^/]+|(?:(?:\d+/)?base(?:vol)?-\d+-[\w.+-]+/)?(?:(\d+)/[\w.+-]+|(?:vm|base|subvol|basevol)-(\d+)-[\w.+-]+))$`)
)

// HostAccess returns the lines of a configuration that may reach beyond the guest: hook scripts,
// arguments for QEMU and LXC, the host's paths and devices, other guests' disks, and all that is unknown.
// It leaves out those that the guest's present configuration has in the same section.
func HostAccess(c, present pve.GuestConfig) (lines []string) {
	type place struct{ section, line string }
	known := map[place]bool{}
	if present.Kind == c.Kind {
		for section, line := range linesOf(present) {
			known[place{section, line}] = true
		}
	}
	for section, line := range linesOf(c) {
		if !known[place{section, line}] && !isHarmlessIn(section, c, line) {
			lines = append(lines, line)
		}
	}
	had, has := privilegedSections(present), privilegedSections(c)
	if slices.ContainsFunc(has, func(section string) bool { return !slices.Contains(had, section) && !slices.Contains(had, "") }) {
		lines = append(lines, Privileged)
	}
	return lines
}

// linesOf yields the lines that are not empty, each with the heading of its section.
func linesOf(c pve.GuestConfig) iter.Seq2[string, string] {
	return func(yield func(section, line string) bool) {
		section := ""
		for line := range strings.Lines(string(WithColons(c).Text)) {
			if line = strings.Trim(line, " \t\r\n"); sectionLine.MatchString(line) {
				section = line
			}
			if line != "" && !yield(section, line) {
				return
			}
		}
	}
}

// privilegedSections returns the sections that describe a privileged container. Proxmox ignores an
// indented line, and takes the last of several values.
func privilegedSections(c pve.GuestConfig) (sections []string) {
	if c.Kind != "ct" || c.Text == nil {
		return nil
	}
	section, isUnprivileged := "", map[string]bool{"": false}
	for line := range strings.Lines(string(c.Text)) {
		switch line = strings.TrimRight(line, " \t\r\n"); {
		case strings.HasPrefix(line, "["):
			section = line
			isUnprivileged[section] = false
		case strings.HasPrefix(line, "unprivileged:"):
			isUnprivileged[section] = strings.TrimLeft(strings.TrimPrefix(line, "unprivileged:"), " \t") == "1"
		}
	}
	for section, is := range isUnprivileged {
		if !is {
			sections = append(sections, section)
		}
	}
	return sections
}

// isHarmlessIn judges the lines of a snapshot like those of the guest itself. It trusts no other section.
func isHarmlessIn(section string, c pve.GuestConfig, line string) bool {
	if section == "" {
		return isHarmless(c, line)
	}
	if !snapshotLine.MatchString(section) || strings.EqualFold(section, "[PENDING]") {
		return false
	}
	key, value, _ := strings.Cut(line, ": ")
	_, valid := checkFormat(snapshotFormats, key, value)
	return line == section || valid || key == "vmstate" && IsText(line) && isOwnDisk(c.VMID, value, nil) || isHarmless(c, line)
}

func isHarmless(c pve.GuestConfig, line string) bool {
	if strings.HasPrefix(line, "#") {
		return IsText(line)
	}
	key, value, _ := strings.Cut(line, ":")
	value = strings.Trim(value, " \t")
	options := strings.Split(value, ",")
	if d := AsDisk(key, value); d != nil && d.Key == key {
		return IsText(line) && isOwnDisk(c.VMID, d.Source, options)
	}
	if c.Kind == "ct" && key == "features" {
		return !slices.ContainsFunc(options, func(option string) bool { return !IsFeature(option) })
	}
	_, valid := Entry(c.Kind, key, value)
	_, own := checkFormat(ownFormats, key, value)
	return valid || own
}

func isOwnDisk(vmid int, source string, options []string) bool {
	owner := volumeID.FindStringSubmatch(source)
	if source != "none" && (owner == nil || dotSegment.MatchString(source) || !slices.Contains([]string{"", strconv.Itoa(vmid)}, owner[1]+owner[2])) {
		return false
	}
	plain := []string{source, "file=" + source, "volume=" + source, "format=raw", "format=qcow2", "format=vmdk"}
	return !slices.ContainsFunc(options, func(option string) bool { return !slices.Contains(plain, option) && !IsDiskOption(option) })
}
