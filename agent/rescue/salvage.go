package rescue

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"syscall"

	"trinas/replica/disk"
	"trinas/replica/text"
	"trinas/replica/volume"
	"trinas/replica/wal"
)

// Salvage describes how a volume was read although its checkpoint or table file is damaged.
type Salvage struct {
	Damage string `json:"damage"` // what is wrong
	Source string `json:"source"` // what the table was recovered from
	// Complete means that an intact table and the log have restored everything. Otherwise files may
	// be missing, and no name, size or byte is known to be right.
	Complete bool `json:"complete"`
	// LostFound is the directory in the volume's root that holds the files and objects without a
	// name, by their IDs. Unnamed is their number.
	LostFound string `json:"lost_found,omitempty"`
	Unnamed   int    `json:"unnamed,omitempty"`
	// Missing has the paths that are known, but whose files could not be recovered. A path that
	// starts with a slash is a part of the data directory that cannot be read.
	Missing []text.Name `json:"missing,omitempty"`

	knownApplied uint64 // an index that the node has applied
}

// Incomplete reports whether the volume's table could be salvaged only in part.
func (v *Volume) Incomplete() bool { return v.Salvage != nil && !v.Salvage.Complete }

// openReplica opens the volume's replica, and salvages it if its table is damaged. found is the
// volume's directory without the overlay. log is nil if it is not read.
func (v *Volume) openReplica(id volume.ID, overlay, found disk.FS, log *wal.Group, opt volume.Options) error {
	var damage error
	if v.replica, damage = volume.Open(overlay, opt); damage == nil {
		if damage = v.checkOutdated(id, overlay, log); damage == nil {
			return nil
		}
		_ = v.replica.Close() // nothing was written to it
		v.replica = nil
	}
	if !errors.Is(damage, volume.ErrDamaged) && !errors.Is(damage, fs.ErrNotExist) && !errors.Is(damage, syscall.EIO) {
		return damage
	}
	salvaged, report, err := volume.Salvage(overlay, volume.SalvageOptions{Options: opt, ID: id, Found: found,
		CanReplay: func(index, term, through uint64) bool { return canReplay(log, index, term, through) }})
	if errors.Is(err, fs.ErrNotExist) {
		return damage
	}
	if err != nil {
		return fmt.Errorf("%w; %w", damage, err)
	}
	if errors.Is(damage, fs.ErrNotExist) {
		damage = fmt.Errorf("checkpoint %s is missing", overlay.Path(volume.CheckpointFile))
	}
	v.replica = salvaged
	v.Salvage = &Salvage{Damage: strings.TrimPrefix(damage.Error(), "open volume: "), Source: report.Source,
		Complete: report.Replayable, LostFound: report.LostFound, Unnamed: report.Unnamed, knownApplied: report.KnownApplied}
	for _, name := range report.Missing {
		v.Salvage.Missing = append(v.Salvage.Missing, text.Name(name))
	}
	return nil
}

// checkOutdated returns an error if the checkpoint is intact, but an older copy of the right one.
func (v *Volume) checkOutdated(id volume.ID, dir disk.FS, log *wal.Group) error {
	index, _ := v.replica.Applied()
	outdated := v.replica.CheckpointSuperseded()
	if log != nil {
		first, err := log.FirstIndex()
		outdated = outdated || err == nil && first > index+1
	}
	if !outdated || v.replica.Info().ID != id {
		return nil
	}
	return fmt.Errorf("%w: checkpoint %s is at entry %d, but the replica has had a newer one",
		volume.ErrDamaged, dir.Path(volume.CheckpointFile), index)
}

// canReplay reports whether the log continues the entry with this index and term, at least up to
// the index through.
func canReplay(log *wal.Group, index, term, through uint64) bool {
	if log == nil {
		return false
	}
	logged, err := log.Term(index)
	last, err2 := log.LastIndex()
	return err == nil && err2 == nil && logged == term && last >= through
}
