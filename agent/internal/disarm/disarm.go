// Package disarm keeps Proxmox HA from blocking the shutdown of a whole site, and undoes that after the boot.
//
// From pve-ha-manager 5.1.3 on, "disarm-ha ignore" releases the watchdogs, and leaves HA's guests to Proxmox's
// ordinary stop, which follows their own timeouts. HA itself would kill them after 60 s. With an older HA, the policy
// "failover" replaces "migrate", which would wait forever for a host to migrate to. Unlike "freeze", both let HA recover
// the guests of a host that does not boot again.
//
// The policy "freeze" is always replaced. With it, a disarmed LRM opens its watchdog again at the shutdown, and waits
// forever for the disarmed CRM to freeze its guests.
//
// There is no lock, which a dead host would keep. Each host records its own changes before it makes them
// (pve.Shutdown), and any host undoes them all. Both sides repeat their step until HA agrees.
//
// It must never undo a setting of the admin, and never delay a shutdown beyond its context.
//
// Floor 1.
package disarm

import (
	"context"
	"errors"
	"time"

	"trinas/agent/pve"
)

const (
	ourMode, ourPolicy = "ignore", "failover"
	blockingPolicy     = "migrate"
	freezingPolicy     = "freeze"
	commandTimeout     = 15 * time.Second
)

var errNoQuorum = errors.New("this host has no quorum (see pvecm status)")

// Host is one Proxmox host.
type Host struct {
	Dir  pve.Dir
	Name string                                                          // in lower case
	Run  func(ctx context.Context, command string, args ...string) error // as pve.Dir.Run
	Say  func(line string)
}

// settings are those of HA that a shutdown changes.
type settings struct {
	status pve.ManagerStatus
	mode   string // with the queued commands; "": armed
	policy string
}

func (h Host) settings() (s settings, err error) {
	if s.status, s.mode, err = h.Dir.RequestedDisarm(); err == nil {
		s.policy, err = h.Dir.ShutdownPolicy()
	}
	return s, err
}

// quorum fails if this host cannot change HA. A host without a cluster can. While pmxcfs starts, .members names no cluster.
func (h Host) quorum() (pve.Quorum, error) {
	q, err := h.Dir.Quorum()
	_, noCluster := h.Dir.Corosync()
	if err == nil && !q.Quorate && (noCluster == nil || len(q.Online)+len(q.Addresses) > 0) {
		err = errNoQuorum
	}
	return q, err
}

func (h Host) run(ctx context.Context, command string, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	return h.Run(ctx, command, args...)
}

// setMode arms or disarms HA. It changes from one mode to another only by way of "armed".
func (h Host) setMode(ctx context.Context, from, to string) (err error) {
	if from != "" {
		err = h.run(ctx, "ha-manager", "crm-command", "arm-ha")
	}
	if to != "" && err == nil {
		err = h.run(ctx, "ha-manager", "crm-command", "disarm-ha", to)
	}
	return err
}

func (h Host) setPolicy(ctx context.Context, policy string) error {
	return h.run(ctx, "pvesh", "set", "/cluster/options", "--ha", "shutdown_policy="+policy)
}
