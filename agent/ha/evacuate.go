package ha

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"trinas/agent/pve"
	"trinas/replica"
)

const (
	evacuateEvery = 2 * time.Second // five times in a round of HA's, which may end a mode and begin another
	// evacuateAgain is when HA is told again, if it has not done it. It takes note every 10 s.
	evacuateAgain  = time.Minute
	commandTimeout = time.Minute
)

// Evacuator puts this node into HA's maintenance mode while its replica is out of service or its
// log's disk is slow. Its guests then migrate away, and the other nodes serve them meanwhile. Once
// the node has been healthy for Return, the Evacuator ends the mode, unless an admin has begun it
// or taken it over (follow).
type Evacuator struct {
	Node    string // Proxmox's name of this node
	Dir     pve.Dir
	Look    func() replica.Summary
	After   time.Duration // how long the node must be degraded: a log that is slow for a moment is nobody's business
	Return  time.Duration // how long it must then have been well
	Command string        // ha-manager, or what stands for it
	Log     *slog.Logger

	// Status, if set, returns the state of all agents. Guests are then sent only where one serves them.
	Status func() replica.Status

	bad, well time.Time // since when; zero: it is not
	tried     time.Time // when HA was told something last
	told      bool      // the log has been told of this evacuation
	said      string    // the last complaint since something worked, so that it is not repeated
}

// Run looks until ctx ends.
func (e *Evacuator) Run(ctx context.Context) {
	tick := time.NewTicker(evacuateEvery)
	defer tick.Stop()
	for {
		if e.Dir.Present() {
			e.complain(ctx, e.step(ctx, time.Now()))
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

func (e *Evacuator) complain(ctx context.Context, err error) {
	if err != nil && ctx.Err() == nil && err.Error() != e.said {
		e.Log.Warn("this node's maintenance mode cannot be changed; retrying", "event", "ha-evacuate-failed", "cause", err)
		e.said = err.Error()
	}
}

// step looks once.
func (e *Evacuator) step(ctx context.Context, now time.Time) error {
	s := e.Look()
	var reasons []string
	if len(s.Failed) > 0 {
		reasons = append(reasons, "replicas out of service: "+strings.Join(s.Failed, ", "))
	}
	if s.LogSlow {
		reasons = append(reasons, "the disk of the log is slow")
	}
	since(&e.bad, len(reasons) > 0, now)
	since(&e.well, len(reasons) == 0 && len(s.Resyncs) == 0 && len(s.Alone) == 0, now)
	// A node that reaches no majority is not degraded but cut off, and has nobody to serve its guests.
	away := !e.bad.IsZero() && now.Sub(e.bad) >= e.After && !s.Minority && len(s.Alone) == 0
	back := !e.well.IsZero() && now.Sub(e.well) >= e.Return
	note, err := e.follow()
	if err != nil {
		return err
	}
	e.told = e.told && note != pve.NotEvacuated
	if !away && note == pve.NotEvacuated || now.Sub(e.tried) < evacuateAgain {
		return nil
	}
	if note == pve.EvacuationAsked {
		if err := e.giveUp(); err != nil {
			return err
		}
	}
	switch {
	case away:
		return e.evacuate(ctx, now, strings.Join(reasons, "; "))
	case back && note == pve.Evacuated:
		return e.comeBack(ctx, now)
	}
	return nil
}

// follow updates the notes of all nodes, and returns this node's. HA does not record who began a
// maintenance mode. A note therefore claims the mode from when HA has accepted the command of
// trinas until the mode ends, or until someone repeats the command to keep it. Every agent updates
// all notes, because a node's own agent may be down.
func (e *Evacuator) follow() (own pve.Evacuation, err error) {
	notes, err := e.Dir.Evacuations() // first: HA had taken the command before a note says so
	if err != nil {
		return own, err
	}
	for node, note := range notes {
		again, err := e.Dir.MaintenanceQueued(node) // before the status: HA empties the queue, then says what it did
		if err != nil {
			return own, err
		}
		status, err := e.Dir.ManagerStatus()
		if err != nil {
			return own, err
		}
		was := note
		switch asked := status.MaintenanceAsked(node); {
		case len(status.Nodes) == 0: // HA says nothing
		case was == pve.EvacuationAsked && asked:
			note = pve.Evacuated
		case was == pve.Evacuated && (again || !asked):
			note = pve.NotEvacuated
		}
		if note != was {
			if err := e.Dir.SetEvacuation(node, note); err != nil {
				return own, err
			}
			if note == pve.NotEvacuated {
				e.Log.Info("trinas no longer controls a node's maintenance mode", "event", "ha-left", "evacuated", node, "ended", !again)
			}
		}
		if strings.EqualFold(node, e.Node) {
			own = note
		}
	}
	return own, nil
}

// since records when a condition began to hold, or the zero time while it does not.
func since(start *time.Time, holds bool, now time.Time) {
	if !holds {
		*start = time.Time{}
	} else if start.IsZero() {
		*start = now
	}
}

// evacuate begins the maintenance mode. It does nothing unless HA reports this node as online:
// otherwise the mode has begun, or HA is not in use. It never claims a mode that an admin has
// requested.
func (e *Evacuator) evacuate(ctx context.Context, now time.Time, reason string) error {
	queued, err := e.Dir.MaintenanceQueued(e.Node)
	if err != nil || queued {
		return err
	}
	status, err := e.Dir.ManagerStatus()
	if err != nil || status.Nodes[e.Node] != pve.NodeOnline || status.MaintenanceAsked(e.Node) {
		return err
	}
	if mode := status.Disarmed(); mode != "" {
		return errors.New(Disarmed(mode))
	}
	e.tried = now // reading all guests' configurations is too costly to repeat at every step
	if err := e.checkTargets(); err != nil {
		return fmt.Errorf("%s keeps its guests: %w", e.Node, err)
	}
	// Write the note first. Without it, nobody would ever end the mode.
	if err := e.Dir.SetEvacuation(e.Node, pve.EvacuationAsked); err != nil {
		return err
	}
	if err := e.maintenance(ctx, "enable"); err != nil {
		return errors.Join(err, e.giveUp())
	}
	if e.said = ""; !e.told {
		e.told = true
		e.Log.Warn("HA is told to move this node's guests away", "event", "ha-evacuated", "reason", reason)
	}
	return nil
}

// checkTargets returns an error unless other nodes can run this node's guests.
func (e *Evacuator) checkTargets() error {
	c, err := Read(e.Dir)
	if err != nil {
		return err
	}
	if e.Status == nil {
		return c.canEmpty(e.Node, nil)
	}
	return c.canEmpty(e.Node, new(e.Status()))
}

// giveUp removes the note of a command that HA will never carry out. Otherwise trinas would claim a
// mode that an admin begins later.
func (e *Evacuator) giveUp() error {
	queued, err := e.Dir.MaintenanceQueued(e.Node)
	if err != nil || queued {
		return err
	}
	return e.Dir.SetEvacuation(e.Node, pve.NotEvacuated)
}

func (e *Evacuator) comeBack(ctx context.Context, now time.Time) error {
	e.tried = now
	if err := e.maintenance(ctx, "disable"); err != nil {
		return err
	}
	if err := e.Dir.SetEvacuation(e.Node, pve.NotEvacuated); err != nil {
		return err
	}
	e.said, e.told = "", false
	e.Log.Info("HA is told that this node can have guests again", "event", "ha-returned")
	return nil
}

func (e *Evacuator) maintenance(ctx context.Context, word string) error {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	return e.Dir.Run(ctx, e.Command, "crm-command", "node-maintenance", word, e.Node)
}

// NodeName returns Proxmox's name of a trinas node, which may differ in case. It returns "" if
// Proxmox has no such node.
func NodeName(dir pve.Dir, name string) string {
	nodes, err := dir.Nodes()
	if i := slices.IndexFunc(nodes, func(n string) bool { return strings.EqualFold(n, name) }); err == nil && i >= 0 {
		return nodes[i]
	}
	return ""
}

// LocalNode is NodeName for the node on this host. It follows a host that was renamed.
func LocalNode(dir pve.Dir, name string) string {
	return cmp.Or(NodeName(dir, pve.HostName()), NodeName(dir, name))
}
