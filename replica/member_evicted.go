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
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/lastquorum"
	"trinas/replica/transport"
)

// datadir.RemovedFile records that this node was removed from its cluster.
//
// A node that was removed while it was down does not know of its removal. Two such nodes could form
// the old cluster again and serve its data. So any member that a removed node reaches notifies it
// (Farewell), and the node stops before it has voted (member_votehold.go). The stop is permanent,
// because every later start finds this file. The node's data is kept.
//
// A regular removal is committed to the cluster log and is always obeyed. But nodes that were
// evicted as lost (member_survive.go) may only have been unreachable. If they have formed a
// majority since their eviction, they keep running. Both sides have then acknowledged writes, and
// an admin must choose between them.

// farewell is the removal notice that is sent to a former member.
type farewell struct {
	cluster.Removal
	Fork   int64  `json:"fork,omitempty"` // the sender's cluster.State.Forked
	Teller string `json:"teller"`
}

// lostNodes returns the nodes that were evicted as lost by a forced recovery.
func lostNodes(s *cluster.State) (out []LostNode) {
	all := slices.Clone(s.Removed)
	for i := range s.Nodes {
		if m := &s.Nodes[i]; m.Lost != 0 {
			all = append(all, s.RemovalOf(m, m.Lost))
		}
	}
	for _, r := range all {
		if r.Lost {
			out = append(out, LostNode{Node: r.Name, At: lastquorum.Time(r.At), By: r.By})
		}
	}
	return out
}

// RemovedError reports that this node is no longer a member of its cluster.
type RemovedError struct {
	Node, Cluster, Dir string
	farewell
}

func (e *RemovedError) Error() string { return e.What() + ". " + e.Next() }

// What describes the removal.
func (e *RemovedError) What() string {
	text := fmt.Sprintf("node %s was removed from cluster %s", e.Node, e.Cluster)
	if e.At != 0 {
		text += " on " + time.Unix(0, e.At).Format("2006-01-02 15:04:05 MST")
	}
	if e.By != "" {
		text += " through node " + e.By
	}
	if e.Lost {
		text += ", because it was declared lost"
	}
	return text + fmt.Sprintf(" (node %s says so), and serves nothing", e.Teller)
}

// Next describes the admin's options.
func (e *RemovedError) Next() string {
	return fmt.Sprintf("Its data are still in %s: trinas rescue reads them. To bring it back, with new copies of the volumes: "+
		"systemctl stop trinas.socket trinas.service, then trinas wipe, systemctl start trinas, and the line that trinas token prints on %s", e.Dir, e.Teller)
}

// wasRemoved returns a *RemovedError if the data directory records that its node was removed.
func wasRemoved(fsys disk.FS, id datadir.Identity) error {
	raw, err := disk.ReadFile(fsys, datadir.RemovedFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	e := &RemovedError{Node: id.Name, Cluster: id.ClusterName, Dir: fsys.Path(".")}
	if err == nil {
		err = json.Unmarshal(raw, &e.farewell)
	}
	if err != nil {
		return fmt.Errorf("read %s, which says that this node was removed from its cluster: %w", fsys.Path(datadir.RemovedFile), err)
	}
	return e
}

var _ transport.RemovalHandler = (*Node)(nil)

// Farewell returns the removal notice for a node that is not a peer, or nil if the node is not a
// former member (transport.RemovalHandler).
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

// Dismissed handles a peer's notice that this node is no longer a member
// (transport.RemovalHandler).
func (n *Node) Dismissed(by uint64, raw []byte) {
	e := &RemovedError{Node: n.identity.Name, Cluster: n.identity.ClusterName, Dir: n.opt.Disk.Path(".")}
	if json.Unmarshal(raw, &e.farewell) != nil || e.ID != n.id {
		return
	}
	if n.hadMajoritySinceEviction(by, e.Fork) {
		n.split.meet(n, n.cluster.NodeName(by), e.Fork, false)
		return
	}
	n.dismissal.Do(func() { n.dismiss(e) })
}

// forkWait is how long a node that was declared lost waits to connect to its other peers, which may
// know that its side has formed a majority since.
const forkWait = time.Second

// hadMajoritySinceEviction reports whether the nodes that were evicted as lost at the time fork, including this one,
// have nevertheless formed a majority since then. A node that has just started may not know this,
// so it also asks its peers. teller is the node that sent the removal notice.
func (n *Node) hadMajoritySinceEviction(teller uint64, fork int64) bool {
	if s := n.cluster.State(); fork == 0 || s.Forked == fork {
		// There was no forced recovery, or this node knows of it and so was still a member
		// afterwards.
		return false
	}
	n.judging.Lock() // called concurrently, because each lane of a connection is rejected
	defer n.judging.Unlock()
	if n.dismissed.Load() || n.lastQuorum.HadMajorityAfter(fork) {
		return !n.dismissed.Load()
	}
	ctx, cancel := context.WithTimeout(context.Background(), forkWait)
	defer cancel()
	for try := 0; ctx.Err() == nil; try++ {
		all := true
		for _, id := range n.peers.IDs() {
			all = all && (id == teller || n.net.Connected(id) || n.net.Tried(id))
		}
		if all || n.env.Pause(ctx, try) != nil {
			break
		}
	}
	for _, r := range n.peers.Gather(context.Background()) {
		if r.Majority > fork {
			n.lastQuorum.Adopt(r.Majority)
			return true
		}
	}
	return false
}

// dismiss withdraws this node from all its groups, then records the removal in datadir.RemovedFile, and
// makes the process exit.
func (n *Node) dismiss(e *RemovedError) {
	n.dismissed.Store(true)
	for _, g := range n.replicas.List() {
		g.Resign()
		g.Status() // returns once the member has resigned
	}
	raw, err := json.Marshal(e.farewell)
	if err == nil {
		err = disk.ReplaceFile(n.opt.Disk, datadir.RemovedFile, raw)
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

// meet records a contact with a node on the other side of a split, and logs the split once. If wait
// is true, the split is reported only after splitAfter, because the node may still stop in response
// to its removal notice.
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

// now returns the recently seen nodes on the other side of a split, and the time of the split.
func (s *splitNotes) now(clock time.Duration) (nodes []string, since time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, note := range s.by {
		if note.told && clock-note.last <= splitAfter {
			nodes, since = append(nodes, name), lastquorum.Time(note.since)
		}
	}
	slices.Sort(nodes)
	return nodes, since
}
