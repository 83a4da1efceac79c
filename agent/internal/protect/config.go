package protect

import (
	"crypto/rand"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"trinas/agent/control"
	"trinas/agent/internal/guestformat"
	"trinas/agent/pve"
)

// This file turns a saved configuration into the one of the restored guest.

var networkKey = regexp.MustCompile(`^net[0-9]+$`)

// restoreConfig sets the configuration, the notes and the missing disks of out. current is the whole
// configuration that it replaces, or nil. The result's Node is "" if the guest does not exist now.
func (r *restoration) restoreConfig(current *pve.GuestConfig, out *control.Restored) {
	for _, d := range r.saved.lost {
		if d.Source == "" { // the configuration names the others
			out.Missing = append(out.Missing, string(d.Path))
		}
	}
	if r.saved.Config == nil {
		return
	}
	var present []string // the disks that the guest has now, on any storage
	if current != nil {
		for _, d := range current.Disks() {
			if !d.CDROM && !slices.Contains(r.current.lacking, d.Source) {
				present = append(present, d.Source)
			}
		}
	}
	disks := map[string]pve.ConfigDisk{}
	for _, d := range r.saved.Config.Disks() {
		disks[d.Key] = d
	}
	var attached, unused []string
	saved := *r.saved.Config
	if r.isCopy {
		saved = guestformat.WithColons(saved)
	}
	c := saved.Edited(func(key, value string) string {
		d, isDisk := disks[key]
		if !isDisk {
			value, note := r.restoredValue(key, value)
			if note != "" {
				out.Notes = append(out.Notes, note)
			}
			return value
		}
		source := r.restoredSource(d, present)
		switch {
		case source == "" && !d.Unused():
			out.Notes = append(out.Notes, fmt.Sprintf("The restored guest lacks %s (%s).", key, guestformat.WithoutSecret(d.Source)))
			if r.saved.hasLost(d.Source) || d.Storage != "" && !d.NoBackup && !d.Excluded {
				out.Missing = append(out.Missing, fmt.Sprintf("%s (%s)", key, guestformat.WithoutSecret(d.Source)))
			}
			return ""
		case d.Unused():
			unused = append(unused, source)
			return ""
		}
		attached = append(attached, source)
		return strings.Replace(value, d.Source, source, 1)
	})
	n := 0
	for _, source := range slices.Concat(unused, present) {
		if strings.Contains(source, ":") && !strings.HasPrefix(source, "/") && !slices.Contains(attached, source) {
			c, attached, n = c.With("unused"+strconv.Itoa(n), source), append(attached, source), n+1
		}
	}
	c.VMID, _ = strconv.Atoi(r.target)
	if c.Node = ""; current != nil {
		c.Node = current.Node
	}
	if !r.isCopy {
		var notes []string
		c, notes = r.withSnapshots(c)
		out.Notes = append(out.Notes, notes...)
	}
	out.Config = &c
}

// restoredSource returns what a disk is called in the restored guest, or "" if the guest cannot have
// it. A copy must not share a disk or a directory of the host with its original.
func (r *restoration) restoredSource(d pve.ConfigDisk, present []string) string {
	restored := d.CloudInit() || r.stepOf(d.Source) != nil
	switch {
	case r.saved.hasLost(d.Source): // another file may have its name by now
	case restored && r.isCopy:
		base := path.Dir(path.Dir(d.Volname)) // of a linked clone; "." otherwise
		if !strings.Contains(d.Volname, "/") {
			return d.Storage + ":" + path.Base(r.renamed(d.Volname)) // a cloud-init drive on block storage
		}
		return d.Storage + ":" + path.Join(base, r.renamed(d.Volname))
	case restored, d.CDROM, !r.isCopy && (d.Storage == "" || slices.Contains(present, d.Source)):
		return d.Source
	}
	return ""
}

// restoredValue returns the value of a key that is no disk, or "" to remove it.
func (r *restoration) restoredValue(key, value string) (restored, note string) {
	switch {
	case key == "vmgenid" && value != "0": // a new one tells the guest that it went back in time
		return newUUID(), ""
	case r.isCopy:
		return copiedValue(key, value)
	}
	return value, ""
}

// newUUID returns a random UUID (RFC 9562, version 4).
func newUUID() string {
	var b [16]byte
	rand.Read(b[:]) // it cannot fail
	b[6], b[8] = b[6]&0x0f|0x40, b[8]&0x3f|0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}
