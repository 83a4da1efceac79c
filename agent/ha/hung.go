package ha

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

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
	for _, node := range nodes {
		if hung := h.runningOn(node, guests, storages); len(hung) > 0 {
			problems = append(problems, replica.Problem{Severity: replica.Critical, Check: "guests-hang", Object: replica.ProblemObject{Nodes: node},
				Text: fmt.Sprintf("guests hang on %s, which is online while its agent is unreachable: %s", node, nameSome(hung)), Guests: strings.Join(hung, " "),
				Next: fmt.Sprintf("on %s: systemctl status trinas, and check its storage network; if that takes long, reset the node, so that HA recovers its guests", node)})
		}
	}
	h.store(problems)
	return nil
}

// withoutAgent returns the nodes that have been online without an agent for hungAfter. It reads no file
// while all agents are connected.
func (h *HungGuests) withoutAgent(now time.Time) (nodes []string, err error) {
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
		if slices.ContainsFunc(q.Online, func(name string) bool { return strings.EqualFold(name, n.Name) }) {
			since[n.Name] = cmp.Or(h.since[n.Name], now)
		}
	}
	h.since = since
	return slices.DeleteFunc(slices.Sorted(maps.Keys(since)), func(node string) bool { return now.Sub(since[node]) < hungAfter }), nil
}

// runningOn returns the guests of a node that have a disk active there.
func (h *HungGuests) runningOn(node string, guests []pve.Guest, storages []pve.Storage) (running []string) {
	type image struct{ volume, path string }
	active := map[image]bool{}
	for _, s := range storages {
		images, _ := h.Images(s.Volume) // see the field
		for _, i := range images {
			active[image{s.Volume, i.Path}] = slices.Contains(i.Writers, node)
		}
	}
	for _, g := range guests {
		if strings.EqualFold(g.Node, node) && slices.ContainsFunc(disksOf(g, storages), func(d disk) bool { return active[image{d.Volume, d.path}] }) {
			running = append(running, g.SID)
		}
	}
	return running
}
