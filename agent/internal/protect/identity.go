package protect

import (
	"regexp"
	"slices"
	"strings"

	"trinas/agent/pve"
	"trinas/replica/volume"
)

// Identity tells apart the guests that have had one number. It has what survives a migration and a
// restore, and what Proxmox generates for each new guest. It is stored in settings, and sent to a
// mirror's source, so its fields are a format.
type Identity struct {
	Kind  string          `json:"kind,omitempty"` // "" without a configuration
	UUID  string          `json:"uuid,omitempty"` // a VM's, from smbios1
	MACs  []string        `json:"macs,omitempty"`
	Name  string          `json:"name,omitempty"`
	Files []volume.FileID `json:"files,omitempty"`
}

// These keep an identity within the size of a setting.
const (
	maxIdentityMACs  = 8
	maxIdentityFiles = 16
	maxIdentityName  = 63
)

var (
	uuidOption = regexp.MustCompile(`\buuid=([0-9a-fA-F-]{36})`)
	macOption  = regexp.MustCompile(`=((?:[0-9a-fA-F]{2}:){5}[0-9a-fA-F]{2})(?:,|$)`)
)

// IdentityOf returns the identity of a guest with this configuration, which may be nil, and these disks.
func IdentityOf(c *pve.GuestConfig, files []volume.FileID) Identity {
	id := Identity{Files: files[:min(len(files), maxIdentityFiles)]}
	if c == nil {
		return id
	}
	name := c.Name()
	id.Kind, id.Name = c.Kind, strings.ToValidUTF8(name[:min(len(name), maxIdentityName)], "")
	for key, value := range c.Entries() {
		if m := uuidOption.FindStringSubmatch(value); key == "smbios1" && m != nil {
			id.UUID = strings.ToLower(m[1])
		}
		if m := macOption.FindStringSubmatch(value); networkKey.MatchString(key) && m != nil && len(id.MACs) < maxIdentityMACs {
			id.MACs = append(id.MACs, strings.ToLower(m[1]))
		}
	}
	return id
}

// IdentityIn returns the guest's identity with the files of one volume, because each numbers them on its own.
// It leaves out backing files, because guests can share a template's.
func (g Guest) IdentityIn(id volume.ID) Identity {
	var files []volume.FileID
	for _, d := range g.protected() {
		if !d.Backing && d.Volume == id {
			files = append(files, d.File)
		}
	}
	return IdentityOf(g.Config, files)
}

// name returns the guest's name as its identity has it.
func (g Guest) name() string { return IdentityOf(g.Config, nil).Name }

// isSame is Identity.Same for guests of this cluster.
func (g Guest) isSame(other Guest) bool {
	var in volume.ID // one with a common disk, or else any one with a disk
	for _, d := range slices.Concat(g.protected(), other.protected()) {
		if in == 0 || !d.Backing && g.disk(d.key()) != nil && other.disk(d.key()) != nil {
			in = d.Volume
		}
	}
	return g.IdentityIn(in).Same(other.IdentityIn(in))
}

// Same reports whether two identities can be those of one guest. The strongest evidence that both
// have decides: a common disk, the UUID, a MAC address, or the name. Without any, they are the same.
func (a Identity) Same(b Identity) bool {
	switch {
	case overlap(a.Files, b.Files):
		return true
	case a.Kind == "" && b.Kind == "":
		return true
	case a.Kind == "" || b.Kind == "": // one is a directory of disks that belong to no guest
		return len(a.Files) == 0 || len(b.Files) == 0
	case a.Kind != b.Kind:
		return false
	case a.UUID != "" && b.UUID != "":
		return a.UUID == b.UUID
	case len(a.MACs) > 0 && len(b.MACs) > 0:
		return overlap(a.MACs, b.MACs)
	}
	return a.Name == b.Name || a.Name == "" || b.Name == ""
}

// Matches is Same for evidence that cannot be guessed, and that holds between clusters.
func (a Identity) Matches(b Identity) bool {
	if a.UUID != "" && b.UUID != "" {
		return a.UUID == b.UUID
	}
	return overlap(a.MACs, b.MACs)
}

func overlap[T comparable](a, b []T) bool {
	return slices.ContainsFunc(a, func(each T) bool { return slices.Contains(b, each) })
}
