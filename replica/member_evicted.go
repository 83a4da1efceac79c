package replica

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"time"

	"trinas/replica/cluster"

	"trinas/replica/disk"
	"trinas/replica/transport"
)

// A node that was removed while it was off does not know it, and two such would form the cluster of before, and serve what was in it. So
// any member that one of them reaches tells it so (Farewell), and it stops before it has voted (member_votehold.go), for good: removedFile says so to each
// later start. Its data stay.
//
// The removal of a node is a fact of the cluster's log, and obeyed. But nodes that were left out as lost (member_survive.go) may live, and only have
// been out of touch. If they have been a majority since, they go on: both sides have acknowledged writes then, and people have to choose.
const removedFile = "removed.json"

// farewell is what a former member is told.
type farewell struct {
	cluster.Removal
	Fork   int64  `json:"fork,omitempty"` // cluster.State.Forked of who tells
	Teller string `json:"teller"`
}

// lostNodes are those that the others went on without.
func lostNodes(s *cluster.State) (out []LostNode) {
	all := slices.Clone(s.Removed)
	for i := range s.Nodes {
		if m := &s.Nodes[i]; m.Lost != 0 {
			all = append(all, s.RemovalOf(m, m.Lost))
		}
	}
	for _, r := range all {
		if r.Lost {
			out = append(out, LostNode{Node: r.Name, At: moment(r.At), By: r.By})
		}
	}
	return out
}

// RemovedError says that this node is no member of its cluster any more.
type RemovedError struct {
	Node, Cluster, Dir string
	farewell
}

func (e *RemovedError) Error() string { return e.What() + ". " + e.Next() }

// What says what has happened.
func (e *RemovedError) What() string {
	text := fmt.Sprintf("node %s was removed from cluster %s", e.Node, e.Cluster)
	if e.At != 0 {
		text += " on " + time.Unix(0, e.At).Format("2006-01-02 15:04:05 MST")
	}
	if e.By != "" {
		text += " through node " + e.By
	}
	if e.Lost {
		text += ", since it was taken for lost"
	}
	return text + fmt.Sprintf(" (node %s says so), and serves nothing", e.Teller)
}

// Next says what can be done.
func (e *RemovedError) Next() string {
	return fmt.Sprintf("Its data are still in %s: trinas rescue reads them. To bring it back, with new copies of the volumes: "+
		"systemctl stop trinas.socket trinas.service, then trinas wipe, systemctl start trinas, and the line that trinas token prints on %s", e.Dir, e.Teller)
}

// wasRemoved gives a *RemovedError when the node of a data directory has heard that it was removed.
func wasRemoved(fsys disk.FS, id identity) error {
	raw, err := disk.ReadFile(fsys, removedFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	e := &RemovedError{Node: id.Name, Cluster: id.ClusterName, Dir: fsys.Path(".")}
	if err == nil {
		err = json.Unmarshal(raw, &e.farewell)
	}
	if err != nil {
		return fmt.Errorf("read %s, which says that this node was removed from its cluster: %w", fsys.Path(removedFile), err)
	}
	return e
}

var _ transport.RemovalHandler = (*Node)(nil)

// Farewell tells a node that is no peer why (transport.Doorkeeper).
func (n *Node) Farewell(node uint64) []byte {
	s := n.cluster.State()
	r, ok := s.Former(node)
	if !ok {
		return nil
	}
	if r.Lost {
		n.split.meet(n, r.Name, r.At, true)
	}
	raw, err := json.Marshal(farewell{Removal: r, Fork: s.Forked, Teller: n.identity.Name})
	if err != nil {
		return nil
	}
	return raw
}

// Dismissed is told by another node that this one is no member any more (transport.Doorkeeper).
func (n *Node) Dismissed(by uint64, raw []byte) {
	e := &RemovedError{Node: n.identity.Name, Cluster: n.identity.ClusterName, Dir: n.opt.Disk.Path(".")}
	if json.Unmarshal(raw, &e.farewell) != nil || e.ID != n.id {
		return
	}
	if n.livesOn(by, e.Fork) {
		n.split.meet(n, n.nameOf(by), e.Fork, false)
		return
	}
	n.dismissal.Do(func() { n.dismiss(e) })
}

// forkWait is how long a node that was told that it is lost waits for others that may know better.
const forkWait = time.Second

// livesOn reports whether nodes that were left out as lost at a time, this one among them, were a majority all the same since. A node that has
// just started may not know that, but who was with it does.
func (n *Node) livesOn(teller uint64, fork int64) bool {
	if s := n.cluster.State(); fork == 0 || s.Forked == fork {
		return false // this node knows that others were left out: it was a member after that
	}
	n.judging.Lock() // each lane is turned away
	defer n.judging.Unlock()
	if n.dismissed.Load() || n.wasMajority(fork) {
		return !n.dismissed.Load()
	}
	ctx, cancel := context.WithTimeout(context.Background(), forkWait)
	defer cancel()
	for try := 0; ctx.Err() == nil; try++ {
		all := true
		for id := range n.peers() {
			all = all && (id == teller || n.net.Connected(id) || n.net.Tried(id))
		}
		if all || n.pause(ctx, nil, try) != nil {
			break
		}
	}
	for _, r := range n.gatherReports(context.Background(), leaderWait, leaderWait) {
		if r.Majority > fork {
			n.touch(r.Majority)
			return true
		}
	}
	return false
}

// dismiss stops all that this node takes part in, then remembers that, and has the process end.
func (n *Node) dismiss(e *RemovedError) {
	n.dismissed.Store(true)
	for _, g := range n.groupList() {
		g.Resign()
		g.Status() // returns when it has
	}
	raw, err := json.Marshal(e.farewell)
	if err == nil {
		err = disk.ReplaceFile(n.opt.Disk, removedFile, raw)
	}
	if err != nil {
		n.log.Debug("cannot note that this node was removed; it will be told again", "err", err)
	}
	n.log.Error("this node was removed from its cluster and serves nothing any more", "event", "node-dismissed", "peer", e.Teller, "err", e)
	n.doneOnce.Do(func() {
		n.err = e
		close(n.done)
	})
}

// splitNotes remembers nodes that live although others were to go on without them.
type splitNotes struct {
	mu sync.Mutex
	by map[string]splitNote // by name
}

// splitNote has times of the node's clock, but for since: nanoseconds since 1970.
type splitNote struct {
	first, last time.Duration
	since       int64
	told        bool
}

// splitAfter is how long a node that was left out must go on connecting: one that heeds what it is told stops at once.
const splitAfter = 10 * time.Second

// meet notes a node of the other cluster. wait: it may have stopped after it was told.
func (s *splitNotes) meet(n *Node, name string, since int64, wait bool) {
	now := n.opt.Clock()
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
		n.log.Error("there are two clusters of this name: nodes that were declared lost are still running", "event", "cluster-split", "peer", name,
			"since", time.Unix(0, since).UTC().Format(time.RFC3339))
	}
}

// now gives the nodes of the other cluster that were met lately, and since when there are two.
func (s *splitNotes) now(clock time.Duration) (nodes []string, since time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, note := range s.by {
		if note.told && clock-note.last <= splitAfter {
			nodes, since = append(nodes, name), moment(note.since)
		}
	}
	slices.Sort(nodes)
	return nodes, since
}
