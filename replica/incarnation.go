package replica

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"sync"

	"trinas/replica/disk"
)

// A data directory that was put back from a backup, or by a snapshot of its disk, has forgotten what this node answered for since:
// votes, and entries that were acknowledged because it had them. By itself the directory looks like one that merely lags. So
// each start of a node is a life with a random number, added to a list in its directory, and the others keep the newest life that they
// have met (incarnation_handshake.go). A node that is known by a life which its list lacks was set back.
//
// A count of starts would not do: the next start uses the same number again. Nor would the log's last index, which is outgrown.

const (
	livesFile   = "lives.json"
	livesFormat = 1
	maxLives    = 1024 // that are kept by their random numbers; older ones are taken for right
	allGroups   = 0    // in lives.Lost: every group that is not in lives.Regained
)

// incarnation is one run of a node: the how-manieth in its directory, from 1 on, and its random number. The zero life is none.
type incarnation struct {
	Number uint64 `json:"number"`
	ID     uint64 `json:"id"`
}

// incarnationFile is livesFile.
type incarnationFile struct {
	Format int                    `json:"format"`
	First  uint64                 `json:"first"` // the number of IDs[0]
	IDs    []uint64               `json:"ids"`   // of this directory's lives; the last one is now. 0: one that was lost, and that is known
	Met    map[uint64]incarnation `json:"met"`   // by node: the newest life of it that this node has met

	// Lost names the groups whose member here has forgotten what it answered for, and each such loss by a random number;
	// Regained those that take part again after a loss of allGroups (group/loststate.go).
	Lost     map[uint64]uint64 `json:"lost,omitempty"`
	Regained []uint64          `json:"regained,omitempty"`
}

func (l *incarnationFile) clone() incarnationFile {
	out := *l
	out.IDs, out.Regained = slices.Clone(l.IDs), slices.Clone(l.Regained)
	out.Met, out.Lost = map[uint64]incarnation{}, map[uint64]uint64{}
	maps.Copy(out.Met, l.Met)
	maps.Copy(out.Lost, l.Lost)
	return out
}

func (l *incarnationFile) now() incarnation {
	return incarnation{Number: l.First + uint64(len(l.IDs)) - 1, ID: l.IDs[len(l.IDs)-1]}
}

// had reports whether a life that another node has met was one of this directory's.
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

// lose notes that this directory has lost a life, and those before it up to the backup that it comes from. The present one gets a number of its
// own: another node, set back itself, may still know this one by a life that was lost.
func (l *incarnationFile) lose(met incarnation, loss uint64) {
	l.IDs[len(l.IDs)-1] = 0
	switch now := l.now().Number; {
	case met.Number > now+maxLives:
		l.First, l.IDs = met.Number, []uint64{0}
	case met.Number > now:
		l.IDs = append(l.IDs, make([]uint64, met.Number-now)...)
	}
	l.Lost, l.Regained = map[uint64]uint64{allGroups: loss}, nil
	l.begin()
}

// begin adds the life that begins now.
func (l *incarnationFile) begin() {
	l.IDs = append(l.IDs, randomNumber())
	if more := len(l.IDs) - maxLives; more > 0 {
		l.IDs = slices.Delete(l.IDs, 0, more)
		l.First += uint64(more)
	}
}

// lossOf names what a group's member has lost; 0: nothing.
func (l *incarnationFile) lossOf(group uint64) uint64 {
	if loss := l.Lost[group]; loss != 0 || slices.Contains(l.Regained, group) {
		return loss
	}
	return l.Lost[allGroups]
}

func randomNumber() uint64 {
	var b [8]byte
	rand.Read(b[:])
	return max(1, binary.LittleEndian.Uint64(b[:]))
}

// incarnationStore has the lives in memory, and on the disk as they were when keep returned.
type incarnationStore struct {
	disk   disk.FS
	saving chan struct{} // held while the file is written: not a mutex, since the disk may stand still

	mu              sync.Mutex
	incarnationFile incarnationFile
}

// open reads the file and begins a new life, which is durable when open returns. Without a good file, as after a version that knew no
// lives, the node has had none: if others have met one, they will say so.
func (k *incarnationStore) open(fsys disk.FS) error {
	k.disk, k.saving = fsys, make(chan struct{}, 1)
	none := incarnationFile{Format: livesFormat, First: 1}
	k.incarnationFile = none
	raw, err := disk.ReadFile(fsys, livesFile)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return fmt.Errorf("read the runs that this node has had: %w", err)
	case json.Unmarshal(raw, &k.incarnationFile) != nil || k.incarnationFile.First == 0:
		k.incarnationFile = none
	case k.incarnationFile.Format != livesFormat:
		return fmt.Errorf("%s has format %d, this version knows %d: install the trinas version that wrote it", fsys.Path(livesFile), k.incarnationFile.Format, livesFormat)
	}
	return k.change(func(l *incarnationFile) { l.begin() })
}

// look gives what get takes from the lives.
func look[T any](k *incarnationStore, get func(*incarnationFile) T) T {
	k.mu.Lock()
	defer k.mu.Unlock()
	return get(&k.incarnationFile)
}

// change makes a change, which is durable when it returns. After an error nothing has changed.
func (k *incarnationStore) change(do func(*incarnationFile)) error {
	k.saving <- struct{}{}
	defer func() { <-k.saving }()
	next := look(k, func(l *incarnationFile) incarnationFile { return l.clone() })
	do(&next)
	raw, err := json.Marshal(next)
	if err == nil {
		err = disk.ReplaceFile(k.disk, livesFile, append(raw, '\n'))
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", k.disk.Path(livesFile), err)
	}
	k.mu.Lock()
	k.incarnationFile = next
	k.mu.Unlock()
	return nil
}

// meet notes another node's life; it is durable when meet returns without an error. Nodes that are no members any more are forgotten.
func (k *incarnationStore) meet(node uint64, now incarnation, members map[uint64]string) error {
	if look(k, func(l *incarnationFile) incarnation { return l.Met[node] }) == now {
		return nil
	}
	return k.change(func(l *incarnationFile) {
		maps.DeleteFunc(l.Met, func(id uint64, _ incarnation) bool { return members[id] == "" })
		l.Met[node] = now
	})
}
