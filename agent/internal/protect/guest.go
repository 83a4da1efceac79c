package protect

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"trinas/agent/image"
	"trinas/agent/pve"
	"trinas/replica"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// Guest is a guest's configuration and its disks in all volumes, at one moment. A mirror's source takes
// a digest of its JSON. record.go stores it.
type Guest struct {
	ID     string           `json:"guest"`
	Config *pve.GuestConfig `json:"config,omitempty"` // without snapshots; nil without Proxmox
	Disks  []Disk           `json:"disks"`

	// Volumes has those of its protected disks, that of its system disk first. It is not stored.
	Volumes     []volume.ID `json:"-"`
	Unprotected string      `json:"-"` // why a point would not hold the whole guest
	LeftOut     []string    `json:"-"` // the keys of the disks that the admin has excluded

	snapshots  []byte   // the part of its configuration that describes Proxmox's snapshots
	lock       string   // Proxmox's
	lacking    []string // the volume IDs in its configuration whose files do not exist
	incomplete bool     // it lacks a disk, or a volume does not answer
	lacksDisk  bool     // one of lacking is attached
	standalone bool     // it is no guest, but the standalone disks of its number
}

// Disk is one of a guest's files. Its fields are a format.
type Disk struct {
	Path text.Name     `json:"path"`
	File volume.FileID `json:"file"`
	Gen  uint32        `json:"gen"`
	// Source is its volume ID in the configuration; "" for a backing file, or without Proxmox.
	Source   string    `json:"source,omitempty"`
	Unused   bool      `json:"unused,omitempty"`   // it is detached, so only the trash keeps it
	Backing  bool      `json:"backing,omitempty"`  // a qcow2 image refers to it by its name
	Excluded bool      `json:"excluded,omitempty"` // the admin has excluded it, so only the trash keeps it
	Volume   volume.ID `json:"volume,omitempty"`
	// Base is the file at basePath. Releases up to 0.6.0 omit it.
	Base volume.FileID `json:"base,omitempty"`
}

func (d Disk) place() place { return place{d.Volume, string(d.Path)} }

// owner returns the number that the disk belongs to in Proxmox.
func (d Disk) owner() string { return path.Base(path.Dir(string(d.Path))) }

// isBase reports whether it is a template's disk.
func (d Disk) isBase() bool { return strings.HasPrefix(path.Base(string(d.Path)), "base-") }

// markKind returns the kind of mark that gives the disk its identity.
func (d Disk) markKind() markKind {
	if d.isBase() {
		return copiesBase
	}
	return continues
}

// basePath returns the template's disk that a linked qcow2 clone reads from, or "". A raw clone needs none.
func (d Disk) basePath() string {
	_, volname, _ := strings.Cut(d.Source, ":")
	if path.Ext(string(d.Path)) == ".qcow2" {
		return pve.Layout{Dirs: map[string]string{"images": path.Dir(path.Dir(string(d.Path)))}}.BasePath(volname)
	}
	return ""
}

// fileKey names a file in the cluster. Each volume numbers its files on its own.
type fileKey struct {
	volume volume.ID
	file   volume.FileID
}

func (d Disk) key() fileKey { return fileKey{d.Volume, d.File} }

func (d Disk) isProtected() bool { return !d.Unused && !d.Excluded }

// protected returns the disks that a point holds.
func (g Guest) protected() []Disk {
	return slices.DeleteFunc(slices.Clone(g.Disks), func(d Disk) bool { return !d.isProtected() })
}

// disk returns the guest's disk that is this file, or nil.
func (g Guest) disk(file fileKey) *Disk {
	if at := slices.IndexFunc(g.Disks, func(d Disk) bool { return d.key() == file }); at >= 0 {
		return &g.Disks[at]
	}
	return nil
}

// diskNamed returns the guest's disk with a volume ID, or nil.
func (g Guest) diskNamed(source string) *Disk {
	if at := slices.IndexFunc(g.Disks, func(d Disk) bool { return d.Source == source }); at >= 0 {
		return &g.Disks[at]
	}
	return nil
}

// chainOf returns the files of the disk that d is a part of, from the top. Backing files follow their image.
func (g Guest) chainOf(d Disk) []Disk {
	from := slices.IndexFunc(g.Disks, func(other Disk) bool { return other.key() == d.key() })
	to := from + 1
	for from > 0 && g.Disks[from].Backing {
		from--
	}
	for to < len(g.Disks) && g.Disks[to].Backing {
		to++
	}
	return g.Disks[from:to]
}

// add adds a disk, unless the guest has that file already.
func (g *Guest) add(d Disk) (added bool) {
	if g.disk(d.key()) != nil {
		return false
	}
	limit := volume.MaxTogether
	if g.standalone {
		limit = maxStandalone
	}
	if g.Disks = append(g.Disks, d); len(g.Disks) > limit && len(g.protected()) > limit {
		g.Unprotected = fmt.Sprintf("it has more than %d disk files", limit)
	}
	return true
}

// hasSameDisks reports whether a point of the guest as it was before is still valid. Standalone disks and
// those of other numbers may have come or gone.
func (g Guest) hasSameDisks(before Guest) bool {
	isOthers := func(d Disk) bool { return d.owner() != g.ID }
	return g.standalone && before.standalone || slices.Equal(slices.DeleteFunc(g.protected(), isOthers), slices.DeleteFunc(before.protected(), isOthers))
}

func pathOf(d Disk) string { return string(d.Path) }

// Parts returns the protected disks by their volumes. name gives the path that a disk's snapshot records.
func (g Guest) Parts(name func(Disk) string) (parts []replica.SnapshotPart) {
	for _, d := range g.protected() {
		at := slices.IndexFunc(parts, func(p replica.SnapshotPart) bool { return p.Volume == d.Volume })
		if at < 0 {
			at, parts = len(parts), append(parts, replica.SnapshotPart{Volume: d.Volume})
		}
		parts[at].Files = append(parts[at].Files, volume.FileRef{File: d.File, Gen: d.Gen, Path: name(d)})
	}
	return parts
}

// Changing reports whether Proxmox or a restore is exchanging the guest's disks.
func (g Guest) Changing() bool {
	return g.lock == "create" || g.lock == "destroyed" || g.lock == "rollback" || g.lock == "clone"
}

// isOverwritten reports whether Proxmox is restoring a backup to the guest's number. For a vzdump file, it replaces a VM's
// configuration by one line, and so drops its own lock (restore_vma_archive in qemu-server).
func (g Guest) isOverwritten() bool {
	return g.lock == "create" || g.Config != nil && string(g.Config.Text) == "memory: 128\n"
}

// storages returns those that have the guest's attached disks.
func (g Guest) storages() (storages []string) {
	if g.Config == nil {
		return nil
	}
	for _, d := range g.Config.Disks() {
		if d.Storage != "" && !d.Unused() && !d.CDROM && !slices.Contains(storages, d.Storage) {
			storages = append(storages, d.Storage)
		}
	}
	return storages
}

// GuestOf returns the number of the guest whose directory has file, or "".
func GuestOf(file string) string {
	if id := path.Base(path.Dir(file)); guestNumber.MatchString(id) && strings.HasPrefix(file, image.Folder+"/") {
		return id
	}
	return ""
}

// CompareGuests orders guests' numbers.
func CompareGuests(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b)) }
