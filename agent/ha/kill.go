package ha

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"trinas/agent/pve"
	"trinas/replica"
)

// killEvery is how often the Killer looks.
const killEvery = 2 * time.Second

// PIDDir is where Proxmox keeps the process ids of its virtual machines.
const PIDDir = pve.PIDDir

// Killer kills the virtual machines that wait for a volume from which this node is cut off. HA
// considers such a node healthy, so they would hang until the network is repaired. It acts only if
// corosync has a quorum, sees enough nodes to serve the volume, and HA would start the guest on one
// of them (Cluster.restarts). A killed guest cannot start here again, because its activation fails
// at once.
type Killer struct {
	Node  string // Proxmox's name of this node
	Dir   pve.Dir
	Stuck func() []replica.Stuck
	After time.Duration // how long a volume must be stuck
	PIDs  string        // PIDDir
	Log   *slog.Logger

	// looks counts the consecutive steps in which each volume was stuck. Steps are counted instead of
	// time, so that a freeze of the whole node does not count.
	looks map[string]int
	ended map[int]int // process id by VMID, of those that were killed: one in an uninterruptible wait stays
	said  string      // the last complaint, so that it is not repeated
}

// Run looks until ctx ends.
func (k *Killer) Run(ctx context.Context) {
	tick := time.NewTicker(killEvery)
	defer tick.Stop()
	for {
		err := k.step()
		text := ""
		if err != nil {
			text = err.Error()
		}
		if text != "" && text != k.said {
			k.Log.Warn("guests whose storage is stuck on this node are left as they are", "event", "guests-left", "cause", err)
		}
		k.said = text
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// step looks once. The error says why guests that are stuck are left alone.
func (k *Killer) step() error {
	looks := map[string]int{}
	var due []replica.Stuck
	for _, s := range k.Stuck() {
		looks[s.Volume] = k.looks[s.Volume] + 1
		if time.Duration(looks[s.Volume])*killEvery >= k.After {
			due = append(due, s)
		}
	}
	if k.looks = looks; len(due) == 0 {
		return nil
	}
	quorum, err := k.Dir.Quorum()
	if err != nil {
		return err
	}
	if !quorum.Quorate {
		return errors.New("corosync has no majority either: HA fences this node itself")
	}
	cluster, err := Read(k.Dir)
	if err != nil {
		return err
	}
	var all []error
	rules := cluster.rules()
	for _, s := range due {
		if !k.others(s, quorum) {
			all = append(all, fmt.Errorf("corosync does not see a majority of the nodes that keep volume %s either: nobody could serve it", s.Volume))
			continue
		}
		for _, m := range cluster.managed() {
			if !k.waits(&m, s, cluster.Manager) {
				continue
			}
			if err := cluster.restarts(rules, &m); err != nil {
				all = append(all, fmt.Errorf("guest %d: %w", m.VMID, err))
				continue
			}
			all = append(all, k.kill(m.VMID, s))
		}
	}
	return errors.Join(all...)
}

// others reports whether corosync sees a majority of the volume's nodes besides this one. A witness
// outside the Proxmox cluster never counts, because corosync knows nothing about it.
func (k *Killer) others(s replica.Stuck, q pve.Quorum) bool {
	return s.CouldServe(func(node string) bool {
		return !strings.EqualFold(node, k.Node) && slices.ContainsFunc(q.Online, func(n string) bool { return strings.EqualFold(n, node) })
	})
}

// waits reports whether HA keeps a virtual machine running on this node, and requests wait for one
// of its disks or their directories.
func (k *Killer) waits(m *managed, s replica.Stuck, status pve.ManagerStatus) bool {
	if !strings.HasPrefix(m.Resource.SID, "vm:") || m.Resource.State != "started" || status.Services[m.Resource.SID].Node != k.Node || m.Node != k.Node {
		return false
	}
	return slices.ContainsFunc(m.disks, func(d disk) bool {
		return d.Volume == s.Volume && (s.Paths == nil || slices.ContainsFunc(s.Paths, func(p string) bool {
			return p == d.path || p != "" && p == filepath.Dir(d.path)
		}))
	})
}

// kill kills a virtual machine's process. A missing process is no error.
func (k *Killer) kill(vmid int, s replica.Stuck) error {
	pid, err := k.Dir.KillGuest(k.PIDs, vmid)
	if err != nil || pid == 0 || k.ended[vmid] == pid {
		return err
	}
	if k.ended == nil {
		k.ended = map[int]int{}
	}
	k.ended[vmid] = pid
	k.Log.Error("a guest was killed, so that HA starts it on another node: its I/O is blocked on this node",
		"event", "guest-killed", "guest", vmid, "volume", s.Volume, "reason", s.Reason)
	return nil
}
