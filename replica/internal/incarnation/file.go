package incarnation

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/env"
)

const (
	incarnationsFormat = 1
	// maxIncarnations is the number of incarnations whose IDs are kept. Older incarnations are assumed to
	// be this directory's.
	maxIncarnations = 1024
	// allGroups is the key in incarnationFile.Lost that stands for every group not listed in
	// incarnationFile.Regained.
	allGroups = 0
)

// incarnation identifies one start of a node by a sequence number, counted from 1 in each data
// directory, and a random ID. The zero value means no incarnation.
type incarnation struct {
	Number uint64 `json:"number"`
	ID     uint64 `json:"id"`
}

// incarnationFile is the content of datadir.IncarnationsFile.
type incarnationFile struct {
	Format int    `json:"format"`
	First  uint64 `json:"first"` // sequence number of IDs[0]
	// IDs lists this directory's incarnations, ending with the current one. 0 stands for an
	// incarnation that is already known to be lost.
	IDs []uint64               `json:"ids"`
	Met map[uint64]incarnation `json:"met"` // newest incarnation seen of each peer

	// Lost maps each group whose local member has lost acknowledged state to a random ID for that
	// loss. Regained lists the groups that have rejoined after a loss recorded under allGroups
	// (group/loststate.go).
	Lost     map[uint64]uint64 `json:"lost,omitempty"`
	Regained []uint64          `json:"regained,omitempty"`

	// Both are by group (losttail.go). Releases up to 0.4.0 ignore and drop them.
	Tails      map[uint64]group.LostTail `json:"lost_tails,omitempty"`
	LostWrites map[uint64]LostWrites     `json:"lost_writes,omitempty"`
}

func (l *incarnationFile) clone() incarnationFile {
	out := *l
	out.IDs, out.Regained = slices.Clone(l.IDs), slices.Clone(l.Regained)
	out.Met, out.Lost = map[uint64]incarnation{}, map[uint64]uint64{}
	maps.Copy(out.Met, l.Met)
	maps.Copy(out.Lost, l.Lost)
	out.Tails, out.LostWrites = map[uint64]group.LostTail{}, map[uint64]LostWrites{}
	maps.Copy(out.Tails, l.Tails)
	maps.Copy(out.LostWrites, l.LostWrites)
	return out
}

// now returns the current incarnation.
func (l *incarnationFile) now() incarnation {
	return incarnation{Number: l.First + uint64(len(l.IDs)) - 1, ID: l.IDs[len(l.IDs)-1]}
}

// had reports whether met, an incarnation that a peer has recorded for this node, belongs to this
// directory's history.
func (l *incarnationFile) had(met incarnation) bool {
	if met.Number < l.First {
		return true
	}
	if met.Number > l.now().Number {
		return false
	}
	id := l.IDs[met.Number-l.First]
	return id == met.ID || id == 0
}

// lose records that this directory has lost the incarnation met, and all earlier ones back to the
// backup that it was restored from. It marks all groups as having lost state. The current run gets
// a new, unused sequence number, because a peer that was itself restored from a backup may still
// know this node by one of the lost incarnations.
func (l *incarnationFile) lose(met incarnation, loss uint64) {
	l.IDs[len(l.IDs)-1] = 0
	switch now := l.now().Number; {
	case met.Number > now+maxIncarnations:
		l.First, l.IDs = met.Number, []uint64{0}
	case met.Number > now:
		l.IDs = append(l.IDs, make([]uint64, met.Number-now)...)
	}
	l.Lost, l.Regained = map[uint64]uint64{allGroups: loss}, nil
	l.begin()
}

// begin appends a random ID for this run of the node, and drops the oldest ones beyond
// maxIncarnations.
func (l *incarnationFile) begin() {
	l.IDs = append(l.IDs, env.RandomID())
	if more := len(l.IDs) - maxIncarnations; more > 0 {
		l.IDs = slices.Delete(l.IDs, 0, more)
		l.First += uint64(more)
	}
}

// lossOf returns the ID of the state loss of a group's local member, or 0 if it has lost nothing.
func (l *incarnationFile) lossOf(group uint64) uint64 {
	if loss := l.Lost[group]; loss != 0 || slices.Contains(l.Regained, group) {
		return loss
	}
	return l.Lost[allGroups]
}

// store keeps the incarnationFile in memory and on disk. The copy in memory is updated
// only after a change is durable.
type store struct {
	disk disk.FS
	// saving is held while the file is written. It is not a mutex, because disk I/O may block
	// indefinitely.
	saving chan struct{}
	// lossOfThisRun is the ID of the last restore that this process has recorded, or 0.
	lossOfThisRun atomic.Uint64

	mu              sync.Mutex
	incarnationFile incarnationFile
}

// open reads the file and begins a new incarnation, which is durable when open returns.
func (k *store) open(fsys disk.FS) error {
	if err := k.load(fsys); err != nil {
		return err
	}
	return k.change(func(l *incarnationFile) { l.begin() })
}

// load reads the file. If it is corrupt or missing, as after an upgrade from a version without
// incarnations, the history starts empty. A peer that has recorded an earlier incarnation reports it
// in the handshake.
func (k *store) load(fsys disk.FS) error {
	k.disk, k.saving = fsys, make(chan struct{}, 1)
	none := incarnationFile{Format: incarnationsFormat, First: 1}
	k.incarnationFile = none
	raw, err := disk.ReadFile(fsys, datadir.IncarnationsFile)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return fmt.Errorf("read this node's incarnations: %w", err)
	case datadir.HasWrongChecksum(raw):
	case json.Unmarshal(raw, &k.incarnationFile) != nil || k.incarnationFile.First == 0:
		k.incarnationFile = none
	case k.incarnationFile.Format != incarnationsFormat:
		return fmt.Errorf("%s has format %d, this version knows %d: install the trinas version that wrote it", fsys.Path(datadir.IncarnationsFile), k.incarnationFile.Format, incarnationsFormat)
	}
	return nil
}

// read calls get with the store's lock held and returns its result.
func read[T any](k *store, get func(*incarnationFile) T) T {
	k.mu.Lock()
	defer k.mu.Unlock()
	return get(&k.incarnationFile)
}

// change applies do to the incarnationFile. The change is durable when change returns. After an
// error nothing has changed.
func (k *store) change(do func(*incarnationFile)) error {
	k.saving <- struct{}{}
	defer func() { <-k.saving }()
	next := read(k, func(l *incarnationFile) incarnationFile { return l.clone() })
	do(&next)
	raw, err := json.Marshal(next)
	if err == nil {
		err = disk.ReplaceFile(k.disk, datadir.IncarnationsFile, datadir.AddChecksum(append(raw, '\n')))
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", k.disk.Path(datadir.IncarnationsFile), err)
	}
	k.mu.Lock()
	k.incarnationFile = next
	k.mu.Unlock()
	return nil
}

// meet records a peer's current incarnation, which is durable when meet returns nil. It also drops
// the records of nodes that are no longer members.
func (k *store) meet(node uint64, now incarnation, members []uint64) error {
	if read(k, func(l *incarnationFile) incarnation { return l.Met[node] }) == now {
		return nil
	}
	return k.change(func(l *incarnationFile) {
		maps.DeleteFunc(l.Met, func(id uint64, _ incarnation) bool { return !slices.Contains(members, id) })
		l.Met[node] = now
	})
}

// MarkAllLost durably records in a new data directory that its node has lost the state of all groups.
// The node then need not rely on a peer to tell it.
func MarkAllLost(fsys disk.FS) error {
	var k store
	if err := k.open(fsys); err != nil {
		return err
	}
	return k.change(func(l *incarnationFile) { l.Lost = map[uint64]uint64{allGroups: env.RandomID()} })
}
