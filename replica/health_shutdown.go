package replica

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"

	"trinas/replica/internal/call"
	"trinas/replica/internal/peers"
	"trinas/replica/internal/status"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// This file keeps a node whose host shuts down from taking the majority away from other nodes' guests.

// shutdownState is the reply to call.Shutdown, as JSON. The request has no content.
type shutdownState struct {
	// ShuttingDown means that the node's guests have stopped, and that it may go at any moment.
	ShuttingDown bool `json:"shutting_down,omitempty"`
	// Unused lists the volumes of which no image is active on the node.
	Unused []volume.ID `json:"unused,omitempty"`
}

// AnnounceShutdown tells the other nodes, from now on, that this node's guests have stopped and that they must not
// count on it. It returns the reasons why the node should not stop yet: one for each volume whose guests on other
// nodes need its vote. Call it until there are none.
//
// A node announces itself before it asks the others. So of two that go together, at least one learns of the other.
func (n *Node) AnnounceShutdown(ctx context.Context) (reasons []string) {
	n.shuttingDown.Store(true)
	states := n.askForShutdown(ctx)
	st := n.confirmedStatus(ctx)
	going := notStaying(st.Nodes, states)
	for i := range st.Volumes {
		v := &st.Volumes[i]
		var users []string
		for _, node := range st.Nodes {
			if s := states[node.ID]; node.ID != n.id && node.Connected && !s.ShuttingDown && !node.Witness && !slices.Contains(s.Unused, v.ID) {
				users = append(users, node.Name)
			}
		}
		if len(users) > 0 && status.NeedsVote(&st, v, n.id, going) {
			reasons = append(reasons, fmt.Sprintf("guests on %s use volume %s", text.List(users, "and"), v.Name))
		}
	}
	return reasons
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
	states := map[uint64]shutdownState{}
	for _, id := range slices.DeleteFunc(slices.Clone(n.peers.IDs()), func(id uint64) bool { return !n.net.Connected(id) }) {
		asking.Go(func() {
			var s shutdownState
			reply, err := n.net.Call(ctx, id, []byte{call.Shutdown})
			if !call.IsRemote(err) && (err != nil || json.Unmarshal(reply, &s) != nil) {
				return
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
func (n *Node) answerShutdown(reply []byte) ([]byte, error) {
	s := shutdownState{ShuttingDown: n.shuttingDown.Load()}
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
