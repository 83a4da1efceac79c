package replica

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"trinas/replica/internal/quorum"
	"trinas/replica/volume"
)

// blockedRequests tracks the files for which local requests are waiting because they found no
// primary. A request that names a file in a directory is recorded under the directory. A request
// whose client was told to retry later counts for another waitingKept, because the client does
// retry. The callers bound the number of waiting requests, and maxSentAway bounds the rejected ones
// in each volume.
type blockedRequests struct {
	mu sync.Mutex
	by map[volume.ID]map[volume.FileID]*waiter
}

type waiter struct {
	requests int
	// sentAway is when the last request ended without being executed, on the node's clock. It is 0
	// if none did.
	sentAway time.Duration
}

const (
	waitingKept = 10 * time.Second // twice the Linux client's delay after NFS3ERR_JUKEBOX
	maxSentAway = 4096
)

func (w *blockedRequests) enter(vol volume.ID, file volume.FileID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.by == nil {
		w.by = map[volume.ID]map[volume.FileID]*waiter{}
	}
	if w.by[vol] == nil {
		w.by[vol] = map[volume.FileID]*waiter{}
	}
	if w.by[vol][file] == nil {
		w.by[vol][file] = new(waiter)
	}
	w.by[vol][file].requests++
}

// leave undoes enter, after the request was executed (carriedOut) or rejected.
func (w *blockedRequests) leave(vol volume.ID, file volume.FileID, carriedOut bool, now time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	files := w.by[vol]
	f := files[file]
	f.requests--
	switch {
	case carriedOut:
		f.sentAway = 0
	case len(files) <= maxSentAway:
		f.sentAway = max(now, 1)
	}
	w.drop(vol, file, now)
}

// drop forgets a file if no request waits for it any longer.
func (w *blockedRequests) drop(vol volume.ID, file volume.FileID, now time.Duration) {
	f := w.by[vol][file]
	if f.requests > 0 || f.sentAway > 0 && now-f.sentAway < waitingKept {
		return
	}
	if delete(w.by[vol], file); len(w.by[vol]) == 0 {
		delete(w.by, vol)
	}
}

// files returns the files of a volume that requests wait for, in ascending order.
func (w *blockedRequests) files(vol volume.ID, now time.Duration) []volume.FileID {
	w.mu.Lock()
	defer w.mu.Unlock()
	for id := range w.by[vol] {
		w.drop(vol, id, now)
	}
	return slices.Sorted(maps.Keys(w.by[vol]))
}

// Stuck describes a volume that this node is cut off from (Service.CutOff) while local requests
// wait for it.
type Stuck struct {
	Volume   string
	Reason   string
	Replicas []string // the volume's voters; a majority of them could serve it
	// Paths are the files that requests wait for, relative to the volume's root. For a request that
	// names a file in a directory, the path is that of the directory, and "" for the root. Paths is
	// nil if this node has no replica in which to look them up.
	Paths []string
}

// CouldServe reports whether the nodes for which up returns true are a majority of Replicas.
func (s Stuck) CouldServe(up func(node string) bool) bool {
	count := 0
	for _, node := range s.Replicas {
		if up(node) {
			count++
		}
	}
	return count >= quorum.Majority(len(s.Replicas))
}

// Stuck returns the volumes that are stuck on this node, sorted by name. It never blocks.
func (n *Node) Stuck() []Stuck {
	state := n.cluster.State()
	var out []Stuck
	for i := range state.Volumes {
		v := &state.Volumes[i]
		files := n.blockedRequests.files(v.ID, n.opt.Clock())
		if len(files) == 0 {
			continue
		}
		var s Service
		if n.checkService(&s, v); !s.CutOff {
			continue
		}
		stuck := Stuck{Volume: v.Name, Reason: s.Reason, Replicas: n.cluster.NodeNames(n.reachOf(uint64(v.ID)).voters)}
		if g := n.group(uint64(v.ID)); g != nil && g.Volume != nil {
			paths := g.Volume.Paths(files...)
			stuck.Paths = []string{}
			for _, id := range files {
				if path, there := paths[id]; there {
					stuck.Paths = append(stuck.Paths, path)
				}
			}
		}
		out = append(out, stuck)
	}
	slices.SortFunc(out, func(a, b Stuck) int { return strings.Compare(a.Volume, b.Volume) })
	return out
}
