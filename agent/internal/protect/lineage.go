package protect

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"

	"trinas/agent/internal/store"
	"trinas/replica/volume"
)

// A disk's identity is its file, because Proxmox reuses paths. Marks record what a file's number cannot tell. They
// are empty files in marksDir, named KIND-GUEST-FILE-GEN-ORIGIN. Without a mark, two files are different disks, and a
// restore keeps both.
const marksDir = ".trinas-disks"

type markKind string

const (
	// continues: a restore has made the file the same disk as the file ORIGIN.
	continues markKind = "continues"
	// copiesBase: the file has the content of ORIGIN, a template's disk, which never changes.
	copiesBase markKind = "base"
	// removedAttached: Proxmox removed the file while the guest had it, as qmrestore --force does. Its successor
	// with the same key and path is the same disk. That ends when the guest loses a disk in that volume, or is restored.
	removedAttached markKind = "attached"
	// missedVolume: a restore could not remove the guest's removedAttached marks from the volume ORIGIN, so they do not
	// count until a later one has. FILE is the root directory.
	missedVolume markKind = "missed"
	// overwritten: Proxmox removed the file to restore a backup over the guest. Unlike removedAttached, this mark lasts.
	overwritten markKind = "overwritten"
	// removedDetached: the guest had given the file up, as after a move.
	removedDetached markKind = "detached"
)

type mark struct {
	kind  markKind
	guest string
	fileKey
	gen    uint32
	origin volume.FileID
}

func (m mark) name() string {
	return fmt.Sprintf("%s-%s-%d-%d-%d", m.kind, m.guest, m.file, m.gen, m.origin)
}

// lineage is a list of marks. Those of one volume are in the order of their creation.
type lineage []mark

// originOf returns the identity of a file. guest is ignored for copiesBase.
func (l lineage) originOf(kind markKind, guest string, file fileKey) fileKey {
	origin := file
	for _, m := range l {
		if m.kind == kind && m.fileKey == file && (m.guest == guest || kind == copiesBase) {
			origin.file = m.origin
		}
	}
	return origin
}

func (l lineage) has(kind markKind, file fileKey) bool {
	return slices.ContainsFunc(l, func(m mark) bool { return m.kind == kind && m.fileKey == file })
}

// missed returns the volume that a mark of the kind missedVolume is about.
func (m mark) missed() volume.ID { return volume.ID(m.origin) }

// expectingSuccessor returns the files whose successor in a guest is the same disk: see removedAttached.
func (l lineage) expectingSuccessor(guest string) (files []fileKey) {
	isMissed := map[volume.ID]bool{}
	for _, m := range l {
		if m.kind == missedVolume && m.guest == guest {
			isMissed[m.missed()] = true
		}
	}
	for _, m := range l {
		if m.kind == removedAttached && m.guest == guest && !isMissed[m.volume] {
			files = append(files, m.fileKey)
		}
	}
	return files
}

func readMarks(ctx context.Context, v store.Volume) (all lineage, err error) {
	files, err := v.List(ctx, marksDir)
	for _, f := range files {
		m := mark{fileKey: fileKey{volume: v.ID}}
		if _, err := fmt.Sscan(strings.ReplaceAll(f.Name, "-", " "), &m.kind, &m.guest, &m.file, &m.gen, &m.origin); err == nil && f.UID == 0 {
			all = append(all, m)
		}
	}
	return all, err
}

func writeMark(ctx context.Context, v store.Volume, m mark) error {
	dir, err := v.MakeDir(ctx, marksDir)
	if err == nil {
		_, err = v.Do(ctx, volume.Op{Kind: volume.Create, File: dir.File, Gen: dir.Gen, Name: m.name()})
	}
	return err
}

func removeMarks(ctx context.Context, v store.Volume, isStale func(mark) bool) error {
	all, err := readMarks(ctx, v)
	for _, m := range all {
		if err == nil && isStale(m) {
			err = v.Remove(ctx, marksDir+"/"+m.name())
		}
	}
	return err
}

// endSuccession removes a guest's marks of the kind removedAttached.
func endSuccession(ctx context.Context, v store.Volume, guest string) error {
	return removeMarks(ctx, v, func(m mark) bool { return m.kind == removedAttached && m.guest == guest })
}

// endSuccessions calls endSuccession in each volume that a restore has searched, and records those that it misses.
// It ignores errors, because the restore is complete.
func (r *restoration) endSuccessions(ctx context.Context) {
	hasEnded := map[volume.ID]bool{}
	for _, v := range r.client.Volumes() {
		err := r.history.unknown[v.ID]
		if r.history.order[v.ID] != nil || v.ID == r.ID {
			err = v.Briefly(ctx, func(ctx context.Context) error { return endSuccession(ctx, v, r.target) })
			hasEnded[v.ID] = err == nil
		}
		if err != nil {
			_ = r.Briefly(ctx, func(ctx context.Context) error { return r.markMissed(ctx, v.ID) })
		}
	}
	for _, m := range r.marks {
		if m.kind == missedVolume && m.guest == r.target && hasEnded[m.missed()] {
			v, _ := r.client.ByID(m.volume)
			_ = v.Briefly(ctx, func(ctx context.Context) error { return v.Remove(ctx, marksDir+"/"+m.name()) })
		}
	}
}

func (r *restoration) markMissed(ctx context.Context, missed volume.ID) error {
	root, err := r.Find(ctx, "")
	if err != nil {
		return err
	}
	return writeMark(ctx, r.Volume, mark{missedVolume, r.target, fileKey{r.ID, root.File}, root.Gen, volume.FileID(missed)})
}

// markRemoval records how a guest is about to lose a file.
func (v guestVolume) markRemoval(ctx context.Context, g Guest, file string) error {
	attr, err := v.Find(ctx, file)
	if err != nil || attr.File == 0 {
		return err
	}
	m := mark{kind: removedAttached, guest: g.ID, fileKey: fileKey{v.ID, attr.File}, gen: attr.Gen}
	switch d := g.disk(m.fileKey); {
	case g.isOverwritten():
		err = writeMark(ctx, v.Volume, mark{kind: overwritten, guest: g.ID, fileKey: m.fileKey, gen: m.gen})
	case (d == nil || d.Unused) && !g.Changing() && !g.lacksDisk:
		m.kind, err = removedDetached, endSuccession(ctx, v.Volume, g.ID)
	}
	return errors.Join(err, writeMark(ctx, v.Volume, m))
}

// pruneMarks removes the marks of files that are gone, and have no snapshot.
func (v guestVolume) pruneMarks(ctx context.Context) error {
	all, err := readMarks(ctx, v.Volume)
	gone := map[fileKey]bool{}
	for _, m := range all {
		if _, err := v.Do(ctx, volume.Op{Kind: volume.GetAttr, File: m.file, Gen: m.gen}); errors.Is(err, syscall.ESTALE) {
			gone[m.fileKey] = true
		}
	}
	if len(gone) == 0 {
		return err
	}
	snapshots, err := v.Snapshots(ctx, "") // only now, because a removal creates one
	if err != nil {
		return err
	}
	for _, s := range snapshots {
		delete(gone, keyOf(s))
	}
	return removeMarks(ctx, v.Volume, func(m mark) bool { return gone[m.fileKey] })
}
