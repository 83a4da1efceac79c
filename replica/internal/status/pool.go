package status

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// PoolStatus describes one storage pool of a node.
type PoolStatus struct {
	Name string `json:"name"`
	Path string `json:"path"`
	// TotalBytes is the size of its file system, and FreeBytes its free space beyond the reserve. Both are
	// 0 while it is unavailable.
	TotalBytes uint64 `json:"total_bytes"`
	FreeBytes  uint64 `json:"free_bytes"`
	// Unavailable says why the pool cannot be used. Its replicas are then out of service.
	Unavailable string `json:"unavailable,omitempty"`
	// Lack says why its replicas accept no new data.
	Lack string `json:"lack,omitempty"`
	// ReadErrors is NodeStatus.ReadErrors for the pool's disk.
	ReadErrors int `json:"read_errors,omitempty"`
	// Slow completes the sentence "Its disk ..." while other nodes serve the pool's guests if they can. Stalled
	// says that the disk gives no answer at the moment.
	Slow    string `json:"slow,omitempty"`
	Stalled bool   `json:"stalled,omitempty"`
	// RequestMs is the time that the disk has lately taken for a request. It is 0 for an idle or fast one.
	RequestMs int64 `json:"request_ms,omitempty"`
	// MovesTo names the pool whose old directory this is, during trinas pool move. Release 0.6.0 does not report it.
	MovesTo string `json:"moves_to,omitempty"`
}

// OldDiskTimeout is how long a pool's move waits for its unavailable old disk, before the remaining replicas are
// rebuilt from the other nodes.
const OldDiskTimeout = 10 * time.Minute

// PoolMove describes a replica that is in another pool than its volume's.
type PoolMove struct {
	To         string `json:"to"`
	DoneBytes  uint64 `json:"done_bytes"`
	TotalBytes uint64 `json:"total_bytes"` // 0 before the copy has begun
	// Waits says what the move waits for. Failure says why its last attempt has failed.
	Waits   string `json:"waits,omitempty"`
	Failure string `json:"failure,omitempty"`
	// Stuck says that the copy has not gained on the guests' writes for some minutes.
	Stuck bool `json:"stuck,omitempty"`
}

// MoveWaits is the error of a move between pools that only has to wait.
type MoveWaits string

func (w MoveWaits) Error() string { return string(w) }

// PoolList returns the content of Pools, or nil.
func (n NodeStatus) PoolList() []PoolStatus {
	if n.Pools == nil {
		return nil
	}
	return *n.Pools
}

// Pool returns one of the node's pools. The name "" means the default pool.
func (n NodeStatus) Pool(name string) (p PoolStatus, has bool) { return FindPool(n.PoolList(), name) }

// FindPool returns the pool of that name. The name "" means the default pool.
func FindPool(pools []PoolStatus, name string) (p PoolStatus, has bool) {
	name = cmp.Or(name, cluster.DefaultPool)
	if i := slices.IndexFunc(pools, func(p PoolStatus) bool { return p.Name == name }); i >= 0 {
		return pools[i], true
	}
	return p, false
}

// lackIn returns why the sender's replicas in a pool accept no new data. "" means the default pool.
func (r *Report) lackIn(pool string) string {
	if pool == "" {
		return r.Lack // which older nodes report too
	}
	p, _ := FindPool(r.Pools, pool)
	return p.Lack
}

// isFull reports whether the pool of a replica accepts no new data.
func (st *Status) isFull(r ReplicaStatus) bool {
	n := st.node(r.Node)
	p, _ := n.Pool(r.Pool)
	return r.Pool == "" && n.full || p.Lack != ""
}

// hasReadErrors reports whether the disk of a replica has had read errors.
func (st *Status) hasReadErrors(r ReplicaStatus) bool {
	n := st.node(r.Node)
	p, _ := n.Pool(r.Pool)
	return r.Pool == "" && n.ReadErrors > 0 || p.ReadErrors > 0
}

// isInUnavailablePool reports whether the pool of a replica is reported as unavailable.
func (st *Status) isInUnavailablePool(r ReplicaStatus) bool {
	p, _ := st.node(r.Node).Pool(r.Pool)
	return p.Unavailable != ""
}

// NextToChangePool returns the node whose replica of a volume is the next to move to a pool, or "". Every
// node derives the same order, so they move one at a time. A running copy continues. Otherwise a replica in
// a full pool comes first, because the volume cannot spare another one until that has space.
func NextToChangePool(st *Status, id volume.ID, pool string) (node string) {
	left := slices.DeleteFunc(slices.Clone(st.volume(id).Replicas), func(r ReplicaStatus) bool {
		_, has := st.node(r.Node).Pool(pool)
		return !has || r.State == Failed || cmp.Or(r.Pool, cluster.DefaultPool) == pool
	})
	isCopying := func(r ReplicaStatus) bool {
		return r.PoolMove != nil && r.PoolMove.To == pool && r.PoolMove.DoneBytes > 0 && r.PoolMove.Waits == ""
	}
	if i := slices.IndexFunc(left, isCopying); i >= 0 {
		return left[i].Node
	}
	if len(left) == 0 {
		return ""
	}
	return left[max(slices.IndexFunc(left, st.isFull), 0)].Node
}

// addPools reports the problems of a node's pools. Most of the default pool's are the node's own.
func (l *Problems) addPools(n *NodeStatus) {
	for _, p := range n.PoolList() {
		object := Object{Nodes: n.Name, Pool: p.Name}
		if p.Slow != "" {
			l.Add(DiskSlow, object, "check that disk (journalctl -k, smartctl) and what else uses it, and replace it if it stays slow; "+
				"other nodes serve its guests if they can", "the disk of pool %s on %s %s", p.Name, n.Name, p.Slow)
		}
		if p.Name == cluster.DefaultPool {
			continue
		}
		refill := fmt.Sprintf("mount an empty one at %s and run trinas pool rebuild %s on %s", p.Path, p.Name, n.Name)
		if p.MovesTo != "" {
			refill = fmt.Sprintf("wait %s: the node then rebuilds its replicas in pool %s, or trinas events says why it cannot",
				text.ExactDuration(OldDiskTimeout), p.MovesTo)
		} else if back := n.moveBackAdvice(p.Name); back != "" {
			refill += ", or " + back
		}
		switch {
		case p.Unavailable != "":
			l.Add(PoolFailed, object, "repair or mount its disk; if that is lost, "+refill,
				"pool %s on %s is unavailable, and its replicas are out of service: %s", p.Name, n.Name, p.Unavailable)
		case p.Lack != "":
			l.Add(PoolFull, object, NextFreeInPool, "pool %s on %s accepts no new data: %s", p.Name, n.Name, p.Lack)
		}
		if p.ReadErrors > 0 {
			l.Add(DiskErrors, object, "check it with smartctl, and run trinas verify VOLUME --repair for each of its volumes; "+
				"to replace it, unmount it (umount --lazy), "+refill,
				"the disk of pool %s on %s has read errors: %s since the agent started", p.Name, n.Name, unreadableSectors(p.ReadErrors))
		}
	}
}

// moveBackAdvice says how to reverse the move of a pool to another disk, or returns "" if that is not possible.
func (n NodeStatus) moveBackAdvice(pool string) string {
	for _, old := range n.PoolList() {
		if old.MovesTo == pool && old.Unavailable == "" {
			return fmt.Sprintf("return to the old disk with trinas pool move %s %s on %s", pool, old.Path, n.Name)
		}
	}
	return ""
}

// addMissingPool reports the nodes that could take the place of a volume's lost replica, if none of them has
// the volume's pool.
func (l *Problems) addMissingPool(st *Status, v *VolumeStatus) {
	isLeaving := func(r ReplicaStatus) bool { return st.node(r.Node).Leaving && r.Role != RoleWitness }
	if v.Pool() == cluster.DefaultPool || len(v.Leaving) > 0 || !slices.ContainsFunc(v.Replicas, isLeaving) {
		return
	}
	var lacking []string
	for _, n := range st.Nodes {
		if len(n.PoolList()) == 0 || n.Leaving || slices.Contains(v.DataNodes(), n.Name) {
			continue
		}
		if _, has := n.Pool(v.Pool()); has {
			return
		}
		lacking = append(lacking, n.Name)
	}
	if len(lacking) > 0 {
		l.Add(PoolMissing, Object{Volume: v.Name, Pool: v.Pool()},
			fmt.Sprintf("mount a disk, and run trinas pool add %s DIRECTORY on %s; with the replaced node's disk, only the changes are copied", v.Pool(), lacking[0]),
			"volume %s cannot get a new replica, because pool %s is missing on %s", v.Name, v.Pool(), text.List(lacking, "and"))
	}
}

// addPoolMove reports a replica whose move to another pool has failed, or makes no progress.
func (l *Problems) addPoolMove(st *Status, v *VolumeStatus, r ReplicaStatus) {
	if m := r.PoolMove; m != nil && m.Stuck {
		l.Add(PoolMoveStuck, Object{Nodes: r.Node, Volume: v.Name},
			"limit the writes of its guests for a while (trinas top shows them), or raise resync.rate on that node; the move then continues",
			"the replica of volume %s on %s does not get to pool %s, because its guests write faster than it is copied", v.Name, r.Node, m.To)
	}
	if m := r.PoolMove; m != nil && m.Failure != "" {
		n := st.node(r.Node)
		from, _ := n.Pool(r.Pool)
		cancel := fmt.Sprintf("cancel it with trinas volume set %s --pool %s", v.Name, cmp.Or(from.MovesTo, r.Pool, cluster.DefaultPool))
		if from.MovesTo == m.To {
			if to, _ := n.Pool(m.To); to.Unavailable != "" || from.Unavailable != "" {
				return // addPools reports the cause
			}
			cancel = n.moveBackAdvice(m.To)
		}
		l.Add(PoolMoveFailed, Object{Nodes: r.Node, Volume: v.Name}, "fix that cause, and it continues within a minute; or "+cancel,
			"the replica of volume %s on %s cannot move to pool %s: %s", v.Name, r.Node, m.To, m.Failure)
	}
}
