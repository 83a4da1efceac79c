package protect

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"trinas/agent/internal/store"
	"trinas/agent/pve"
	"trinas/replica"
	"trinas/replica/volume"
)

// Records are in two directories of a volume's root that only root can enter. They are written once, and
// never changed.
//
//	POINT                the guest of the point with that ID, in the point's home
//	config-GUEST-RANDOM  the guest since a change of its configuration or disks, for the trash
//	removed-POINT        no guest: the time at which the guest of that point, its last, was destroyed
//	restore-RANDOM       no record: a clone that is about to replace a disk
//	kept-FILE-POINT      no record: a disk with snapshots that a restore has replaced, for its undo point
//
// Releases up to 0.5.0 remove what they do not know from recordDir. So pointsDir has the files of the points
// that they cannot list, and the kept disks.
const (
	recordDir = ".trinas-guests"
	pointsDir = ".trinas-points"

	configPrefix  = "config-"
	removedPrefix = "removed-"
	clonePrefix   = "restore-"
	keptPrefix    = "kept-"
)

// abandonedAfter is the age from which a file that nothing refers to is removed. Until then, the node that
// created it may still be at work.
const abandonedAfter = time.Hour

// recordOf returns the path of a point's record.
func recordOf(id string) string {
	if p, _ := parsePoint(id); p.isComposite || p.Manual {
		return pointsDir + "/" + id
	}
	return recordDir + "/" + id
}

func removalOf(id string) string { return path.Dir(recordOf(id)) + "/" + removedPrefix + id }

// record is a Guest as one volume stores it. Releases up to 0.5.0 know only the first three fields, and take
// all of Disks for files of that volume.
type record struct {
	ID        string           `json:"guest"`
	Config    *pve.GuestConfig `json:"config,omitempty"`
	Disks     []Disk           `json:"disks"`
	Elsewhere []Disk           `json:"elsewhere,omitempty"` // the disks in other volumes
	Snapshots []byte           `json:"snapshots,omitempty"`
	// LeftOut has the disks of a guest that are not in its point. Releases up to 0.6.0 omit and ignore it.
	LeftOut []Disk `json:"left_out,omitempty"`
}

func (g Guest) recordIn(id volume.ID) record {
	r := record{ID: g.ID, Config: g.Config, Snapshots: g.snapshots}
	for _, d := range g.Disks {
		if d.Volume == id {
			d.Volume = 0
			r.Disks = append(r.Disks, d)
		} else {
			r.Elsewhere = append(r.Elsewhere, d)
		}
	}
	return r
}

// pointRecordIn is recordIn for a point.
func (g Guest) pointRecordIn(id volume.ID) record {
	leftOut := slices.DeleteFunc(slices.Clone(g.Disks), Disk.isProtected)
	g.Disks = g.protected()
	r := g.recordIn(id)
	r.LeftOut = leftOut
	return r
}

func (v guestVolume) writeRecord(ctx context.Context, file string, r record) error {
	err := v.Write(ctx, file, r)
	if r.Snapshots = nil; errors.Is(err, store.ErrTooLarge) {
		err = v.Write(ctx, file, r)
	}
	if errors.Is(err, store.ErrTooLarge) {
		return errors.New("its configuration is too large: shorten its description or its firewall rules")
	}
	return err
}

func (v guestVolume) readRecord(ctx context.Context, file volume.Attr) (Guest, error) {
	var r record
	err := v.ReadFile(ctx, file, &r)
	if err == nil && !guestNumber.MatchString(r.ID) {
		err = store.ErrNoRecord
	}
	for i := range r.Disks {
		r.Disks[i].Volume = v.ID
	}
	return Guest{ID: r.ID, Config: r.Config, Disks: slices.Concat(r.Disks, r.Elsewhere, r.LeftOut), snapshots: r.Snapshots}, err
}

func (v guestVolume) readRecordAt(ctx context.Context, file string) (Guest, error) {
	attr, err := v.Find(ctx, file)
	if err != nil {
		return Guest{}, err
	}
	return v.readRecord(ctx, attr)
}

// pruneRecords removes the files that nothing needs. records is the list of recordDir that saved is from.
func (v guestVolume) pruneRecords(ctx context.Context, records []store.File, saved []savedConfig, h history) error {
	needed := v.neededConfigs(ctx, saved, h)
	isAbandoned := func(f store.File) bool {
		_, point, _ := strings.Cut(f.Name, replica.PointPrefix)
		age := time.Since(time.Unix(0, f.Ctime)).Abs() // a kept disk has an old mtime
		return !needed[f.Name] && !h.has(v.ID, replica.PointPrefix+point) && age > abandonedAfter && v.node.ClockIsSteady()
	}
	for _, f := range records {
		if isAbandoned(f) {
			if err := v.Remove(ctx, recordDir+"/"+f.Name); err != nil {
				return err
			}
		}
	}
	others, err := v.List(ctx, pointsDir)
	for _, f := range others {
		switch {
		case err != nil || !isAbandoned(f):
		case strings.HasPrefix(f.Name, keptPrefix):
			err = removeKept(ctx, v.Volume, pointsDir+"/"+f.Name)
		default:
			err = v.Remove(ctx, pointsDir+"/"+f.Name)
		}
	}
	return cmp.Or(err, v.pruneMarks(ctx))
}

// removeKept removes a kept disk with Proxmox's snapshots, if there is one at that path.
func removeKept(ctx context.Context, v store.Volume, file string) error {
	attr, err := v.Find(ctx, file)
	if err != nil || attr.File == 0 {
		return err
	}
	if attr.Nlink == 1 { // otherwise its restore was interrupted, and the guest still has it
		if err := v.Node.DeleteSnapshots(ctx, v.Name, file); err != nil {
			return err
		}
	}
	return v.Remove(ctx, file)
}

// neededConfigs returns the names of the saved configurations that are the newest to name a disk of the volume
// which exists or is in the trash.
func (v guestVolume) neededConfigs(ctx context.Context, saved []savedConfig, h history) map[string]bool {
	needed, claimed, trashed := map[string]bool{}, map[fileKey]bool{}, map[fileKey]bool{}
	for _, s := range h.trash {
		trashed[keyOf(s)] = true
	}
	for _, s := range slices.Backward(saved) {
		for _, d := range s.guest.Disks {
			if d.Volume != v.ID || claimed[d.key()] {
				continue
			}
			claimed[d.key()] = true
			// The trash was listed earlier, so a disk that is gone may have entered it since.
			_, err := v.Do(ctx, volume.Op{Kind: volume.GetAttr, File: d.File, Gen: d.Gen})
			needed[s.name] = needed[s.name] || trashed[d.key()] || !errors.Is(err, syscall.ESTALE) || v.inTrash(ctx, d)
		}
	}
	return needed
}

// inTrash also returns true if that cannot be found out.
func (v guestVolume) inTrash(ctx context.Context, d Disk) bool {
	trash, err := v.Snapshots(ctx, volume.TrashPrefix)
	return err != nil || slices.ContainsFunc(trash, func(s store.Snapshot) bool { return s.File == d.File })
}
