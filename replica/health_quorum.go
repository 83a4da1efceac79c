package replica

import (
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/internal/datadir"
	"trinas/replica/volume"
)

// The time of a node's last contact with a majority of a group is needed once that majority is
// lost, so it must survive a restart. It is saved when a primary is lost, and periodically. The
// saved time can be too early by up to touchEvery.
const (
	touchEvery = 10 * time.Minute
)

// lastQuorumContact holds the time of the last contact with each group's majority, in nanoseconds
// since 1970. It uses the wall clock, because the times are displayed and compared between nodes.
type lastQuorumContact struct {
	mu    sync.Mutex
	at    map[uint64]int64
	lost  []uint64 // groups without a primary at the last check
	saved time.Time
	kept  int64 // the cluster group's value in at, as last saved
}

// openTouched loads the times that earlier runs saved. If the file is missing or invalid, they are
// unknown.
func (n *Node) openTouched() {
	at := map[uint64]int64{}
	if raw, err := disk.ReadFile(n.opt.Disk, datadir.LastQuorumFile); err == nil && json.Unmarshal(raw, &at) != nil {
		at = map[uint64]int64{}
	}
	n.lastQuorumContact.at, n.lastQuorumContact.saved, n.lastQuorumContact.kept = at, time.Now(), at[cluster.Group]
}

// noteQuorumContact records the current time for every group that has a primary, because a primary is in
// contact with a majority. maintain calls it a few times a second.
func (n *Node) noteQuorumContact() {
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

// saveTouched writes the times to disk. A failure is tolerated, because a time that is too early
// does little harm.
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
		err = disk.ReplaceFile(n.opt.Disk, datadir.LastQuorumFile, raw)
	}
	if err != nil {
		n.log.Debug("cannot note when a majority was last in touch", "err", err)
	}
}

// wasMajority reports whether this node has been in contact with a majority of the nodes after the
// given time. If so, it saves that fact for later runs.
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

// touch records a contact with a majority of the nodes at the given time. The contact is indirect:
// it was reported by nodes that this node was with.
func (n *Node) touch(at int64) {
	t := &n.lastQuorumContact
	t.mu.Lock()
	t.at[cluster.Group] = max(t.at[cluster.Group], at)
	t.mu.Unlock()
	n.saveTouched()
}

// quorumContactAt returns when this node was last in contact with a majority of a group, or 0 if that is
// unknown. The result is never too late. It subtracts the time that an idle primary takes to notice
// the loss of its majority: two election timeouts at its slower tick rate.
func (n *Node) quorumContactAt(id uint64) int64 {
	return max(0, n.rawQuorumContactAt(id)-int64(2*group.RestBeat*n.opt.Election))
}

// rawQuorumContactAt is like quorumContactAt without the subtraction, so its result may be too late by that amount.
func (n *Node) rawQuorumContactAt(group uint64) int64 {
	n.lastQuorumContact.mu.Lock()
	defer n.lastQuorumContact.mu.Unlock()
	return n.lastQuorumContact.at[group]
}
