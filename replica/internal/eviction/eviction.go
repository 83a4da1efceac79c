// Package eviction stops a node that was removed from its cluster, and detects a split brain.
//
// A node that was removed while it was down does not know of its removal. Two such nodes could form
// the old cluster again and serve its data. So any member that a removed node reaches notifies it
// (Farewell), and the node stops before it has voted (votedelay.go). The stop is permanent,
// because every later start finds datadir.RemovedFile. The node's data is kept.
//
// A regular removal is committed to the cluster log and is always obeyed. But nodes that were
// evicted as lost (package survive) may only have been unreachable. If they have formed a
// majority since their eviction, they keep running. Both sides have then acknowledged writes, and
// an admin must choose between them.
//
// An evicted node must never vote or serve again. Floor 3.
package eviction

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/env"
	"trinas/replica/internal/lastquorum"
	"trinas/replica/internal/local"
	"trinas/replica/internal/peers"
	"trinas/replica/internal/status"
	"trinas/replica/transport"
)

// Network is the part of the transport that a Guard uses.
type Network interface {
	Connected(to uint64) bool
	Tried(to uint64) bool
}

// Config holds what a Guard needs from the node.
type Config struct {
	*env.Env
	Cluster    *catalog.Catalog
	Peers      *peers.Table
	Replicas   *local.Table
	LastQuorum *lastquorum.Times
	Net        Network
	// Next gets the messages that Send lets through.
	Next func(to uint64, ms []transport.Message) (dropped bool)
}

// Guard sends and obeys removal notices.
type Guard struct {
	Config
	votes     voteDelay
	split     splitNotes
	judging   sync.Mutex // held while deciding whether to accept an eviction
	dismissal sync.Once
	dismissed atomic.Bool
}

// New returns a guard that holds votes back.
func New(c Config) *Guard { return &Guard{Config: c, votes: voteDelay{next: c.Next}} }

// Evicted reports whether this node has accepted that it is no longer a member.
func (gd *Guard) Evicted() bool { return gd.dismissed.Load() }

// farewell is the removal notice that is sent to a former member.
type farewell struct {
	cluster.Removal
	Fork   int64  `json:"fork,omitempty"` // the sender's cluster.State.Forked
	Teller string `json:"teller"`
}

// LostNodes returns the nodes that were evicted as lost by a forced recovery.
func LostNodes(s *cluster.State) (out []status.LostNode) {
	all := slices.Clone(s.Removed)
	for i := range s.Nodes {
		if m := &s.Nodes[i]; m.Lost != 0 {
			all = append(all, s.RemovalOf(m, m.Lost))
		}
	}
	for _, r := range all {
		if r.Lost {
			out = append(out, status.LostNode{Node: r.Name, At: lastquorum.Time(r.At), By: r.By})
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

// Check returns a *RemovedError if the data directory records that its node was removed.
func Check(fsys disk.FS, id datadir.Identity) error {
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

// Farewell returns the removal notice for a node that is not a peer, or nil if the node is not a
// former member (transport.RemovalHandler).
func (gd *Guard) Farewell(node uint64) []byte {
	s := gd.Cluster.State()
	r, ok := s.Former(node)
	if !ok {
		return nil
	}
	if r.Lost {
		gd.noteSplit(r.Name, r.At, true)
	}
	raw, err := json.Marshal(farewell{Removal: r, Fork: s.Forked, Teller: gd.Name})
	if err != nil {
		return nil
	}
	return raw
}

// Dismissed handles a peer's notice that this node is no longer a member
// (transport.RemovalHandler).
func (gd *Guard) Dismissed(by uint64, raw []byte) {
	e := &RemovedError{Node: gd.Name, Cluster: gd.ClusterName, Dir: gd.Disk.Path(".")}
	if json.Unmarshal(raw, &e.farewell) != nil || e.ID != gd.Self {
		return
	}
	if gd.hadMajoritySinceEviction(by, e.Fork) {
		gd.noteSplit(gd.Cluster.NodeName(by), e.Fork, false)
		return
	}
	gd.dismissal.Do(func() { gd.dismiss(e) })
}

// forkWait is how long a node that was declared lost waits to connect to its other peers, which may
// know that its side has formed a majority since.
const forkWait = time.Second

// hadMajoritySinceEviction reports whether the nodes that were evicted as lost at the time fork, including this one,
// have nevertheless formed a majority since then. A node that has just started may not know this,
// so it also asks its peers. teller is the node that sent the removal notice.
func (gd *Guard) hadMajoritySinceEviction(teller uint64, fork int64) bool {
	if s := gd.Cluster.State(); fork == 0 || s.Forked == fork {
		// There was no forced recovery, or this node knows of it and so was still a member
		// afterwards.
		return false
	}
	gd.judging.Lock() // called concurrently, because each lane of a connection is rejected
	defer gd.judging.Unlock()
	if gd.dismissed.Load() || gd.LastQuorum.HadMajorityAfter(fork) {
		return !gd.dismissed.Load()
	}
	ctx, cancel := context.WithTimeout(context.Background(), forkWait)
	defer cancel()
	for try := 0; ctx.Err() == nil; try++ {
		all := true
		for _, id := range gd.Peers.IDs() {
			all = all && (id == teller || gd.Net.Connected(id) || gd.Net.Tried(id))
		}
		if all || gd.Pause(ctx, try) != nil {
			break
		}
	}
	for _, r := range gd.Peers.Gather(context.Background()) {
		if r.Majority > fork {
			gd.LastQuorum.Adopt(r.Majority)
			return true
		}
	}
	return false
}

// dismiss withdraws this node from all its groups, then records the removal in datadir.RemovedFile, and
// makes the process exit.
func (gd *Guard) dismiss(e *RemovedError) {
	gd.dismissed.Store(true)
	for _, g := range gd.Replicas.List() {
		g.Resign()
		g.Status() // returns once the member has resigned
	}
	raw, err := json.Marshal(e.farewell)
	if err == nil {
		err = disk.ReplaceFile(gd.Disk, datadir.RemovedFile, raw)
	}
	if err != nil {
		gd.Log.Debug("cannot record that this node was removed; it will be told again", "err", err)
	}
	gd.Log.Error("this node was removed from its cluster and serves nothing any more", "event", "node-dismissed", "peer", e.Teller, "err", e)
	gd.Halt(e)
}
