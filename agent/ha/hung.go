package ha

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"trinas/agent/internal/problem"
	"trinas/agent/pve"
	"trinas/replica"
)

const (
	// hungAfter is how long an agent may be away before its guests count as hung. A restart takes less.
	hungAfter = 15 * time.Second
	hungEvery = 5 * time.Second
)

// HungGuests finds the guests on nodes that are online in Proxmox, but whose agent no node reaches. HA
// shows such guests as started, and does nothing for them.
type HungGuests struct {
	Dir    pve.Dir
	Status func() replica.Status
	// Images lists a volume's activated images. It may fail on a node without a replica; the nodes that
	// have one then report the guests.
	Images func(volume string) ([]replica.Image, error)
	Log    *slog.Logger

	latest
	since map[string]time.Time // when each such node was first seen
}

// Run watches until ctx ends. While Proxmox's files cannot be read, the last result stays.
func (h *HungGuests) Run(ctx context.Context) {
	every(ctx, hungEvery, func() {
		if err := h.look(time.Now()); err != nil {
			h.Log.Debug("cannot look for guests that hang", "err", err)
		}
	})
}

func (h *HungGuests) look(now time.Time) error {
	nodes, err := h.withoutAgent(now)
	if err != nil {
		return err
	}
	if len(nodes) == 0 {
		h.store(nil)
		return nil
	}
	storages, err := h.Dir.Storages()
	if err != nil {
		return err
	}
	guests, err := h.Dir.Guests()
	if err != nil {
		return err
	}
	var problems []replica.Problem
	for _, n := range nodes {
		if node, hung := n.Name, h.runningOn(n, guests, storages); len(hung) > 0 {
			problems = append(problems, problem.OfGuests(hung, problem.GuestsHang.Problem(replica.ProblemObject{Nodes: node},
				fmt.Sprintf("on %s: systemctl status trinas, and check its storage network; if that takes long, reset the node, so that HA recovers its guests", node),
				"guests hang on %s, which is online while its agent is unreachable: %s", node, nameSome(hung))))
		}
	}
	h.store(problems)
	return nil
}

// withoutAgent returns the nodes that have been online without an agent for hungAfter. It reads no file
// while all agents are connected.
func (h *HungGuests) withoutAgent(now time.Time) (nodes []replica.NodeStatus, err error) {
	st := h.Status()
	if st.Cluster.Primary == "" {
		h.since = nil
		return nil, nil // it may be this node that is cut off; it reports that itself
	}
	away := slices.DeleteFunc(slices.Clone(st.Nodes), func(n replica.NodeStatus) bool {
		return n.Connected || n.Witness || n.Joining || n.Lost || len(n.ReachedByList()) > 0
	})
	var q pve.Quorum
	if len(away) > 0 && h.Dir.Present() {
		if q, err = h.Dir.Quorum(); err != nil {
			return nil, err
		}
	}
	since := map[string]time.Time{}
	for _, n := range away {
		if slices.ContainsFunc(q.Online, n.IsOn) {
			since[n.Name] = cmp.Or(h.since[n.Name], now)
		}
	}
	h.since = since
	return slices.DeleteFunc(away, func(n replica.NodeStatus) bool { return now.Sub(cmp.Or(since[n.Name], now)) < hungAfter }), nil
}

// runningOn returns the guests of a node that have a disk active there.
func (h *HungGuests) runningOn(node replica.NodeStatus, guests []pve.Guest, storages []pve.Storage) (running []string) {
	type image struct{ volume, path string }
	active := map[image]bool{}
	for _, s := range storages {
		images, _ := h.Images(s.Volume) // see the field
		for _, i := range images {
			active[image{s.Volume, i.Path}] = slices.Contains(i.Writers, node.Name)
		}
	}
	for _, g := range guests {
		if node.IsOn(g.Node) && slices.ContainsFunc(disksOf(g, storages), func(d disk) bool { return active[image{d.Volume, d.path}] }) {
			running = append(running, g.SID)
		}
	}
	return running
}
