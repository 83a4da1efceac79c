package incarnation

import (
	"maps"
	"slices"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/internal/env"
	"trinas/replica/text"
	"trinas/replica/volume"
	"trinas/replica/wal"
)

// This file stores the tails that the log has discarded, so that a restart does not lift the
// restriction on a member's vote (group/losttail.go). It also stores the cases in which acknowledged
// writes may be lost.

const (
	// maxLostFiles bounds the files that are recorded for one group.
	maxLostFiles = 8
	// LostWritesReported is how long possibly lost writes are reported.
	LostWritesReported = 7 * 24 * time.Hour
)

// LostWrites records that a group has continued without entries that may have been acknowledged.
type LostWrites struct {
	Time  time.Time   `json:"time"`
	Files []text.Name `json:"files,omitempty"` // those that are known to be affected
}

// RecordLostTail durably records a lost tail of the log of node self. It must precede Open.
func RecordLostTail(fsys disk.FS, self uint64, lost wal.LostTail) error {
	var k store
	if err := k.load(fsys); err != nil {
		return err
	}
	return k.change(func(l *incarnationFile) {
		for id, records := range lost.Groups {
			t := l.Tails[id] // an earlier loss may not have ended yet
			if records.Term > t.Term || records.Term == t.Term && records.Index > t.Index {
				t.Term, t.Index = records.Term, records.Index
			}
			t.Unknown = t.Unknown || lost.Unknown
			t.Vote = t.Vote || lost.Unknown || records.Vote
			t.HasData = t.HasData || lost.Unknown || len(records.Data) > 0
			t.WasDurable = t.WasDurable || lost.WasDurable
			t.MayHaveLed = t.MayHaveLed || records.SavedVote == self
			t.Expired = false
			for _, entry := range records.Data {
				if file, ok := volume.FileWrittenBy(entry); ok && len(t.Files) < maxLostFiles && !slices.Contains(t.Files, file) {
					t.Files = append(t.Files, file)
				}
			}
			l.Tails[id] = t
		}
	})
}

// LostTailOf returns the lost tail of this node's member of a group, or nil if there is none.
func (t *Tracker) LostTailOf(id uint64) *group.LostTail {
	return read(&t.store, func(l *incarnationFile) *group.LostTail {
		if tail, ok := l.Tails[id]; ok {
			return &tail
		}
		return nil
	})
}

// tailOutcome is the progress of a member with a lost tail. Later stages have higher values.
type tailOutcome int

const (
	tailExpired tailOutcome = iota + 1
	tailRecovered
	tailWritesLost
)

// LostTailExpired is group.Config.LostTailExpired for one group. It does not wait for the disk.
func (t *Tracker) LostTailExpired(id uint64) { t.noteOutcome(id, tailExpired) }

// LostTailEnded is group.Config.LostTailEnded for one group. It does not wait for the disk.
func (t *Tracker) LostTailEnded(id uint64, writesLost bool) {
	if writesLost {
		t.noteOutcome(id, tailWritesLost)
	} else {
		t.noteOutcome(id, tailRecovered)
	}
}

func (t *Tracker) noteOutcome(id uint64, o tailOutcome) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.tailOutcomes[id] = max(t.tailOutcomes[id], o)
	env.Signal(t.tailChanged)
}

// SaveTailOutcomes records the progress of the members with lost tails, until the node stops.
func (t *Tracker) SaveTailOutcomes() {
	var again <-chan time.Time
	for {
		select {
		case <-t.tailChanged:
		case <-again:
		case <-t.Closing():
			return
		}
		if again = nil; t.saveTailOutcomes() != nil {
			again = time.After(time.Second)
		}
	}
}

func (t *Tracker) saveTailOutcomes() error {
	t.mu.Lock()
	outcomes := maps.Clone(t.tailOutcomes)
	t.mu.Unlock()
	lost := map[uint64]LostWrites{}
	for id, o := range outcomes {
		if o == tailWritesLost {
			lost[id] = LostWrites{Time: t.WallClock(), Files: t.namesOfLostFiles(id)}
		}
	}
	err := t.store.change(func(l *incarnationFile) {
		for id, o := range outcomes {
			if tail, ok := l.Tails[id]; ok && o == tailExpired {
				tail.Expired = true
				l.Tails[id] = tail
			} else {
				delete(l.Tails, id)
			}
		}
		maps.DeleteFunc(l.LostWrites, func(_ uint64, w LostWrites) bool { return t.isOutdated(w) })
		maps.Copy(l.LostWrites, lost)
	})
	if err != nil {
		t.Log.Debug("cannot record which groups have recovered from a lost tail; retrying", "err", err)
		return err
	}
	t.mu.Lock()
	maps.DeleteFunc(t.tailOutcomes, func(id uint64, o tailOutcome) bool { return outcomes[id] == o })
	t.mu.Unlock()
	for id, w := range lost {
		name := "cluster"
		if id != cluster.Group {
			name = t.Cluster.VolumeName(volume.ID(id))
		}
		t.Log.Error("the last writes before this node stopped may be lost: its log has discarded them, and the primary may lack them",
			"event", "writes-maybe-lost", "volume", name, "files", w.Files)
	}
	return nil
}

func (t *Tracker) namesOfLostFiles(id uint64) (names []text.Name) {
	tail, g := t.LostTailOf(id), t.Replicas.Get(id)
	if tail == nil || g == nil || g.Volume == nil {
		return nil
	}
	for _, path := range g.Volume.Paths(tail.Files...) {
		names = append(names, text.Name(path))
	}
	slices.Sort(names)
	return names
}

func (t *Tracker) isOutdated(w LostWrites) bool {
	return t.WallClock().Sub(w.Time) > LostWritesReported
}

// LostWrites returns the groups that may have lost acknowledged writes within LostWritesReported.
func (t *Tracker) LostWrites() map[uint64]LostWrites {
	all := read(&t.store, func(l *incarnationFile) map[uint64]LostWrites { return maps.Clone(l.LostWrites) })
	maps.DeleteFunc(all, func(_ uint64, w LostWrites) bool { return t.isOutdated(w) })
	return all
}
