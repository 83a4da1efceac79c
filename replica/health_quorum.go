package replica

import (
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/group"

	"trinas/replica/disk"
	"trinas/replica/volume"
)

// When a node was last in touch with a majority of a group is asked when that majority is lost.
// So it outlives the process: it is saved when a primary is lost and now and then, and can be too early by touchEvery.
const (
	touchFile  = "touched.json"
	touchEvery = 10 * time.Minute
)

// lastQuorumContact holds nanoseconds since 1970, by group. They are people's time: compared with other nodes', and shown.
type lastQuorumContact struct {
	mu    sync.Mutex
	at    map[uint64]int64
	lost  []uint64 // groups without a primary, as of the last look
	saved time.Time
	kept  int64 // at of the cluster group, as it was saved
}

// openTouched reads what earlier runs knew. Without a good file nothing is known.
func (n *Node) openTouched() {
	at := map[uint64]int64{}
	if raw, err := disk.ReadFile(n.opt.Disk, touchFile); err == nil && json.Unmarshal(raw, &at) != nil {
		at = map[uint64]int64{}
	}
	n.lastQuorumContact.at, n.lastQuorumContact.saved, n.lastQuorumContact.kept = at, time.Now(), at[cluster.Group]
}

// noteTouched is told by maintain, a few times a second, to look which groups have a primary. That one is in touch with a majority.
func (n *Node) noteTouched() {
	now := time.Now()
	t := &n.lastQuorumContact
	t.mu.Lock()
	var lost []uint64
	for _, g := range n.groupList() {
		if g.Leader() != 0 {
			t.at[g.ID] = now.UnixNano()
		} else {
			lost = append(lost, g.ID)
		}
	}
	news := slices.ContainsFunc(lost, func(id uint64) bool {
		return !slices.Contains(t.lost, id) && t.at[id] > t.saved.UnixNano()
	})
	t.lost = lost
	due := news || now.Sub(t.saved) >= touchEvery
	t.mu.Unlock()
	if due {
		n.saveTouched()
	}
}

// saveTouched is not needed to succeed: a time that is too early misleads nobody much.
func (n *Node) saveTouched() {
	s := n.cluster.State()
	t := &n.lastQuorumContact
	t.mu.Lock()
	maps.DeleteFunc(t.at, func(id uint64, _ int64) bool {
		return id != cluster.Group && s.Format != 0 && s.VolumeByID(volume.ID(id)) == nil
	})
	raw, err := json.Marshal(t.at)
	t.saved, t.kept = time.Now(), t.at[cluster.Group]
	t.mu.Unlock()
	if err == nil {
		err = disk.ReplaceFile(n.opt.Disk, touchFile, raw)
	}
	if err != nil {
		n.log.Debug("cannot note when a majority was last in touch", "err", err)
	}
}

// wasMajority reports whether this node has been in touch with a majority of the nodes after a time, and sees to it that a later run
// knows that, too.
func (n *Node) wasMajority(after int64) bool {
	t := &n.lastQuorumContact
	t.mu.Lock()
	was, save := t.at[cluster.Group] > after, t.kept <= after
	t.mu.Unlock()
	if was && save {
		n.saveTouched()
	}
	return was
}

// touch notes that this node was with others that have been in touch with a majority of the nodes at a time.
func (n *Node) touch(at int64) {
	t := &n.lastQuorumContact
	t.mu.Lock()
	t.at[cluster.Group] = max(t.at[cluster.Group], at)
	t.mu.Unlock()
	n.saveTouched()
}

// touchedAt is when this node was last in touch with a majority of a group; 0: not known. It is never too late: a primary at rest that has lost its
// majority notices that after two election time-outs of its slower ticks.
func (n *Node) touchedAt(id uint64) int64 {
	return max(0, n.seemedAt(id)-int64(2*group.RestBeat*n.opt.Election))
}

// seemedAt is the same, and may be too late by that.
func (n *Node) seemedAt(group uint64) int64 {
	n.lastQuorumContact.mu.Lock()
	defer n.lastQuorumContact.mu.Unlock()
	return n.lastQuorumContact.at[group]
}
