package eviction

import (
	"slices"
	"sync"
	"time"

	"trinas/replica/internal/lastquorum"
	"trinas/replica/internal/status"
)

// splitNotes tracks a split brain: it records the nodes seen running on the other side of a forced
// recovery.
type splitNotes struct {
	mu sync.Mutex
	by map[string]splitNote // by name
}

// splitNote records the contacts with one such node. first and last are readings of Options.Clock.
// since is the time of the split, in nanoseconds since 1970. told is set once the split is logged.
type splitNote struct {
	first, last time.Duration
	since       int64
	told        bool
}

// splitAfter is how long an evicted node must keep connecting before a split brain is reported. A
// node that accepts its eviction stops at once.
const splitAfter = 10 * time.Second

// noteSplit records a contact with a node on the other side of a split, and logs the split once. If wait
// is true, the split is reported only after splitAfter, because the node may still stop in response
// to its removal notice.
func (gd *Guard) noteSplit(name string, since int64, wait bool) {
	s, now := &gd.split, gd.Clock()
	s.mu.Lock()
	note, known := s.by[name]
	if !known || now-note.last > splitAfter {
		note = splitNote{first: now}
		if !wait {
			note.first -= splitAfter
		}
	}
	note.last, note.since = now, since
	tell := !note.told && now-note.first >= splitAfter
	note.told = note.told || tell
	if s.by == nil {
		s.by = map[string]splitNote{}
	}
	s.by[name] = note
	s.mu.Unlock()
	if tell {
		gd.Log.Error("there are two clusters of this name: nodes that were declared lost are still running", "event", "cluster-split", "peer", name,
			"since", time.Unix(0, since).UTC().Format(time.RFC3339))
	}
}

// Split describes the split brain that this node has recently seen, or returns nil.
func (gd *Guard) Split() *status.Split {
	s, clock := &gd.split, gd.Clock()
	var nodes []string
	var since time.Time
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, note := range s.by {
		if note.told && clock-note.last <= splitAfter {
			nodes, since = append(nodes, name), lastquorum.Time(note.since)
		}
	}
	if len(nodes) == 0 {
		return nil
	}
	slices.Sort(nodes)
	return &status.Split{Nodes: nodes, Since: since}
}
