package mirror

import (
	"fmt"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"trinas/agent/control"
	"trinas/agent/pve"
	"trinas/replica/volume"
)

// restoreCheck judges one command.
type restoreCheck struct {
	*lifeSite
	vmid                int
	req                 control.RestoreRequest
	done                control.Restored
	trouble             string
	want, before, after moment
}

func (c restoreCheck) fail(format string, args ...any) {
	c.t.Helper()
	target, _ := strconv.Atoi(c.done.Guest)
	c.t.Fatalf("%s\nguest %d from %q (%s) as %q, trouble %q, replace %t: %v %q\nwanted %s\nbefore %s\nafter  %s", fmt.Sprintf(format, args...),
		c.vmid, c.req.From, c.done.From, c.req.As, c.trouble, c.req.Replace, c.done.Disks, c.done.Notes,
		c.want.describe(c.vmid), c.before.describe(c.vmid), c.after.describe(target))
}

func (c restoreCheck) refused(err error) {
	if !reflect.DeepEqual(c.before, c.after) {
		c.fail("a refusal has changed something: %v", err)
	}
	isAway := c.trouble == "down" && c.pointMayNeedBulk()
	if c.trouble != "full" && !isAway && !finalRefusal.MatchString(err.Error()) {
		c.fail("it is refused: %v", err)
	}
}

// pointMayNeedBulk reports whether the wanted point may be recorded only in the volume bulk.
func (c restoreCheck) pointMayNeedBulk() bool {
	attached := c.want.attached(c.vmid)
	if len(attached) == 0 { // after a failed qmrestore --force, an undo point has only the disks that are left over
		for source := range c.want.disks {
			if strings.HasPrefix(source, "bulk:") && ownerOf(source) == c.vmid {
				return true
			}
		}
	}
	return slices.ContainsFunc(attached, func(d pve.ConfigDisk) bool { return d.Storage == "bulk" }) &&
		!slices.ContainsFunc(attached, func(d pve.ConfigDisk) bool { return isSystem(d) && d.Storage == "vms" })
}

func (c restoreCheck) succeeded() {
	target, _ := strconv.Atoi(c.done.Guest)
	now := c.after.configs[target]
	if now.Value("memory") != c.want.configs[c.vmid].Value("memory") || now.Value("lock") != "" {
		c.fail("it has another configuration")
	}
	written, err := c.proxmox.GuestConfigs(target)
	c.must(err)
	if text := string(written[target].Text); text != c.listed(text) {
		c.fail("it has an ID that its storage does not list (block names: %v):\n%s", c.isBlock, text)
	}
	isNamed := c.req.Mirror != "" && strings.Contains(strings.Join(c.done.Notes, " "), "lxc.cap.drop:")
	if now.Kind == "ct" && !strings.Contains(string(now.Text), lxcLines) && !isNamed {
		c.fail("its lxc lines have changed")
	}
	for s, source := range c.unknownSnapshots(c.after) {
		if !c.left[s] && c.trouble != "down" {
			c.fail("%s keeps the snapshot %s, which Proxmox does not know", source, s.name)
		}
		c.left[s] = true
	}
	c.checkRestoredDisks(target)
	c.checkOtherDisks(target)
	for _, d := range now.Disks() {
		if c.after.at(target, d.Key) == "" {
			c.fail("%s does not exist", d.Key)
		}
	}
	for name, section := range snapshotsIn(now) {
		for _, d := range section.Disks() {
			v, file := c.locate(d.Source)
			f := c.attr(v, file)
			_, err := v.Do(c.t.Context(), volume.Op{Kind: volume.ReadSnapshot, File: f.File, Gen: f.Gen, Name: name, Count: 1})
			if f.File == 0 || err != nil && path.Ext(file) == ".raw" {
				c.fail("its snapshot %s has no data of %s", name, d.Key)
			}
		}
	}
}

func (c restoreCheck) checkRestoredDisks(target int) {
	inPlace := c.req.As == "" && c.req.Mirror == ""
	spared := map[string]bool{} // keys and disks
	for _, d := range c.before.attached(target) {
		had := c.before.at(target, d.Key)
		if d.Excluded && !c.done.ReplacesOther {
			spared[d.Key], spared[diskOf(had)] = true, true
			if c.after.at(target, d.Key) != had || !strings.Contains(c.after.configs[target].Value("tags"), d.Key) {
				c.fail("the excluded disk %s has not stayed", d.Key)
			}
		}
	}
	for source, had := range c.before.disks {
		spared[diskOf(had)] = spared[diskOf(had)] || inPlace && c.before.isShared(c.vmid, source) && ownerOf(source) == c.vmid
	}
	for _, d := range c.want.attached(c.vmid) {
		want, got := c.want.at(c.vmid, d.Key), c.after.at(target, d.Key)
		isShared := c.want.isShared(c.vmid, d.Source) && strings.HasSuffix(c.done.From, "-undo") || ownerOf(d.Source) != c.vmid && c.req.Mirror == ""
		isMissing := slices.ContainsFunc(c.done.Missing, func(m string) bool { return strings.HasPrefix(m, d.Key+" ") })
		_, base, _ := strings.Cut(want, " on ")
		switch {
		case got == want, spared[d.Key]:
		case d.Excluded || isShared || spared[diskOf(want)]:
			if got != "" && diskOf(got) != diskOf(want) && c.trouble != "down" {
				c.fail("%s is another disk", d.Key)
			}
		case isMissing && got == "" && c.trouble == "down" && d.Storage == "bulk":
		case isMissing && got == "" && base != "" && c.before.disks[path.Dir(path.Dir(d.Source))] != base:
		default:
			c.fail("%s has %q, want %q", d.Key, got, want)
		}
	}
}

// mayChange reports whether the restore covers a disk that the guest had before it.
func (c restoreCheck) mayChange(source string) bool {
	config, disk := c.want.configs[c.vmid], diskOf(c.before.disks[source])
	isAsWanted := ownerOf(source) == c.vmid && c.after.disks[source] == c.want.disks[source]
	switch {
	case c.done.ReplacesOther:
		return true
	case slices.ContainsFunc(config.Disks(), func(d pve.ConfigDisk) bool { return diskOf(c.want.at(c.vmid, d.Key)) == disk }):
		return true
	case len(c.want.attached(c.vmid)) == 0: // after a failed qmrestore --force, an undo point has the disks that are left over
		return isAsWanted && diskOf(c.want.disks[source]) == disk
	}
	// Such a guest has also lost its name and its UUID, so nothing tells it from another one with its number.
	return (isNameless(config) || isNameless(c.before.configs[c.vmid])) && isAsWanted && c.done.Undo != ""
}

func isNameless(c pve.GuestConfig) bool { return c.Name() == "" && c.Value("smbios1") == "" }

func (c restoreCheck) checkOtherDisks(target int) {
	for source, had := range c.before.disks {
		if c.after.disks[source] != had && (c.before.isShared(target, source) || !c.mayChange(source)) {
			c.fail("%s had %q, and has %q", source, had, c.after.disks[source])
		}
	}
	for source := range c.after.disks {
		if ownerOf(source) == target && !c.after.names(target, source) && c.req.Mirror == "" {
			c.fail("its configuration does not name %s", source)
		}
	}
	for vmid, was := range c.before.configs {
		if vmid != target && !reflect.DeepEqual(was, c.after.configs[vmid]) {
			c.fail("guest %d has changed", vmid)
		}
	}
}

type leftSnapshot struct {
	volume, name string
	file         volume.FileID
}

// unknownSnapshots returns those that a disk has, and its guest's configuration does not. The values are the disks.
func (s *lifeSite) unknownSnapshots(m moment) map[leftSnapshot]string {
	unknown := map[leftSnapshot]string{}
	for _, v := range s.volumes {
		all, err := v.Snapshots(s.t.Context(), "snap")
		s.must(err)
		for _, each := range all {
			source := m.sources[volumeFile{v.Name, each.File}] // each.Path is outdated if the disk was reassigned
			if source != "" && !strings.Contains(string(snapshotsIn(m.configs[ownerOf(source)])[each.Name].Text), source) {
				unknown[leftSnapshot{v.Name, each.Name, each.File}] = source
			}
		}
	}
	return unknown
}

var deleteAdvice = regexp.MustCompile(`trinas image delete-snapshot (\S+) (\S+) (\S+)`)

func (s *lifeSite) noteLeftSnapshots(notes []string) {
	for _, m := range deleteAdvice.FindAllStringSubmatch(strings.Join(notes, " "), -1) {
		s.left[leftSnapshot{m[1], m[2], s.attr(s.volumes[m[1]], m[3]).File}] = true
	}
}

// deleteLeftSnapshots follows that advice. Any other unknown snapshot makes qm snapshot fail.
func (l *life) deleteLeftSnapshots() {
	for s, source := range l.unknownSnapshots(l.before) {
		if _, file := l.locate(source); l.left[s] {
			l.must(l.Node(1).DeleteSnapshot(l.t.Context(), s.volume, s.name, []string{file}))
			delete(l.left, s)
		}
	}
}
