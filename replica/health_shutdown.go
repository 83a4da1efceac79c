package replica

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/internal/call"
	"trinas/replica/internal/peers"
	"trinas/replica/internal/status"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// This file keeps a node whose host shuts down from taking the majority away from other nodes' guests. Hosts that
// shut down together all stay until the last one's guests and HA have ended. That keeps Proxmox's quorum, and leaves
// every replica complete.

const (
	// shutdownSilence is how long a node whose guests were stopping is awaited without an answer. Its agent may be
	// busy or restarting.
	shutdownSilence = 30 * time.Second
	// shutdownSpread is how long after another node's shutdown this one's counts as part of the same.
	shutdownSpread = 5 * time.Minute
)

// shutdowns is a node's knowledge of its own shutdown and those of others.
type shutdowns struct {
	announced atomic.Bool // AnnounceShutdown was called

	mu     sync.Mutex
	others map[uint64]shutdownNews
}

// shutdownNews is the latest sign of another node's shutdown.
type shutdownNews struct {
	at             time.Time
	guestsStopping bool // or else they have stopped
}

func (s *shutdowns) note(id uint64, news shutdownNews) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.others == nil {
		s.others = map[uint64]shutdownNews{}
	}
	if !news.guestsStopping || news.at.After(s.others[id].at) { // a slow answer does not undo later news
		s.others[id] = news
	}
}

func (s *shutdowns) of(id uint64) shutdownNews {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.others[id]
}

// shutdownState is the reply to call.Shutdown, as JSON. The request has no content.
type shutdownState struct {
	// Begun means that the host's shutdown has begun. Releases up to 0.6.0 neither send nor read it.
	Begun bool `json:"begun,omitempty"`
	// ShuttingDown means that the node's guests have stopped, and that it may go at any moment.
	ShuttingDown bool `json:"shutting_down,omitempty"`
	// Unused lists the volumes of which no image is active on the node.
	Unused []volume.ID `json:"unused,omitempty"`
}

// AnnounceShutdown tells the other nodes, from now on, that this node's guests have stopped and that they must not
// count on it. It returns the reasons why the node should not stop yet: guests on other nodes need its vote,
// or other hosts shut down too (Options.HostShutdown) and have not come this far. Call it until there are none.
//
// A node announces itself before it asks the others. So of two that go together, at least one learns of the other.
func (n *Node) AnnounceShutdown(ctx context.Context) (reasons []string) {
	n.shutdowns.announced.Store(true)
	states := n.askForShutdown(ctx)
	st := n.confirmedStatus(ctx)
	going := notStaying(st.Nodes, states)
	// The cluster's majority stands in for Proxmox's quorum, which a host that begins late still needs.
	keepsQuorum := status.NeedsVote(&st, nil, n.id, going) &&
		slices.ContainsFunc(going, func(id uint64) bool { return time.Since(n.shutdowns.of(id).at) < shutdownSpread })
	for i := range st.Volumes {
		v := &st.Volumes[i]
		var users []string
		for _, node := range st.Nodes {
			if s := states[node.ID]; node.ID != n.id && node.Connected && !s.ShuttingDown && !node.Witness && !slices.Contains(s.Unused, v.ID) {
				users = append(users, node.Name)
			}
		}
		if len(users) > 0 && (keepsQuorum || status.NeedsVote(&st, v, n.id, going)) {
			reasons = append(reasons, fmt.Sprintf("guests on %s use volume %s", text.List(users, "and"), v.Name))
		}
	}
	return append(reasons, n.unfinishedHosts(st.Nodes, states)...)
}

// unfinishedHosts returns a reason to wait for each other host that takes part in the shutdown, and may have guests.
func (n *Node) unfinishedHosts(nodes []NodeStatus, states map[uint64]shutdownState) (reasons []string) {
	_, othersFollow := n.hostShutdown()
	for _, node := range nodes {
		s, answered := states[node.ID]
		switch last := n.shutdowns.of(node.ID); {
		case node.ID == n.id || s.ShuttingDown:
		case s.Begun, !answered && last.guestsStopping && time.Since(last.at) < shutdownSilence:
			reasons = append(reasons, node.Name+" is still stopping its guests or HA")
		case answered && othersFollow && !node.Witness:
			reasons = append(reasons, node.Name+" has not announced its shutdown yet")
		}
	}
	return reasons
}

func (n *Node) hostShutdown() (begun, othersFollow bool) {
	if n.opt.HostShutdown == nil {
		return false, false
	}
	return n.opt.HostShutdown()
}

// notStaying returns the nodes that have not answered that they stay, and so this one too. One that has missed the
// question may still look healthy in the status.
func notStaying(nodes []NodeStatus, states map[uint64]shutdownState) (ids []uint64) {
	for _, node := range nodes {
		if s, answered := states[node.ID]; !answered || s.ShuttingDown {
			ids = append(ids, node.ID)
		}
	}
	return ids
}

// askForShutdown returns the state of each other node that answers. An older release refuses the call. It is taken to
// stay and to use all volumes.
func (n *Node) askForShutdown(ctx context.Context) map[uint64]shutdownState {
	ctx, cancel := context.WithTimeout(ctx, peers.PatientWait)
	defer cancel()
	var mu sync.Mutex
	var asking sync.WaitGroup
	states, asked := map[uint64]shutdownState{}, time.Now()
	for _, id := range slices.DeleteFunc(slices.Clone(n.peers.IDs()), func(id uint64) bool { return !n.net.Connected(id) }) {
		asking.Go(func() {
			var s shutdownState
			reply, err := n.net.Call(ctx, id, []byte{call.Shutdown})
			if !call.IsRemote(err) && (err != nil || json.Unmarshal(reply, &s) != nil) {
				return
			}
			if s.Begun && !s.ShuttingDown {
				n.shutdowns.note(id, shutdownNews{at: asked, guestsStopping: true})
			}
			mu.Lock()
			defer mu.Unlock()
			states[id] = s
		})
	}
	asking.Wait()
	return states
}

// answerShutdown answers call.Shutdown. A volume without a replica here counts as used.
func (n *Node) answerShutdown(from uint64, reply []byte) ([]byte, error) {
	n.shutdowns.note(from, shutdownNews{at: time.Now()}) // only a node whose guests have stopped asks
	begun, _ := n.hostShutdown()
	s := shutdownState{Begun: begun, ShuttingDown: n.shutdowns.announced.Load()}
	for _, v := range n.cluster.State().Volumes {
		g := n.replicas.OfVolume(v.ID)
		isUsed := func(i volume.Image) bool { // Active also lists images that were removed
			return slices.Contains(i.Writers, uint16(n.id)) && g.Volume.Path(i.File) != ""
		}
		if g != nil && !slices.ContainsFunc(n.images.Active(v.ID), isUsed) {
			s.Unused = append(s.Unused, v.ID)
		}
	}
	raw, err := json.Marshal(s)
	return append(reply, raw...), err
}
