package disarm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"trinas/agent/internal/timing"
	"trinas/agent/pve"
)

const (
	// settleTime outlasts a command with which another host undoes an earlier shutdown. It also outlasts a round of
	// HA (10 s), after which each host knows a new policy.
	settleTime = commandTimeout + time.Second
	// disarmTimeout has time for three rounds. A migration, a fence or a host with an older HA delays the disarming.
	disarmTimeout = 35 * time.Second
	// SuspendTimeout is enough for Suspend to try both ways.
	SuspendTimeout = disarmTimeout + commandTimeout + settleTime
)

// Outcome says how HA treats the shutdown.
type Outcome string

// The outcomes.
const (
	Unused   Outcome = "unused"   // it has no guests
	Disarmed Outcome = "disarmed" // it ignores its guests
	Stops    Outcome = "stops"    // it is armed, and stops its guests
	Unknown  Outcome = "unknown"  // it may block the shutdown, or reset the host
)

// Suspend prepares HA for the shutdown of this host and of others, all of which are off by due. It returns when ctx
// ends, even if the cluster file system hangs.
func (h Host) Suspend(ctx context.Context, others []string, due time.Time) (Outcome, error) {
	s := suspension{Host: h, record: pve.Shutdown{Began: time.Now(), Due: due}, others: others}
	var outcome Outcome
	done := make(chan error, 1)
	go func() {
		var err error
		outcome, err = s.await(ctx)
		done <- err
	}()
	select {
	case err := <-done:
		return outcome, err
	case <-ctx.Done():
		return Unknown, errors.New("HA or /etc/pve has not answered in time")
	}
}

// suspension is the state of one Suspend.
type suspension struct {
	Host
	record       pve.Shutdown
	others       []string
	cannotDisarm bool
	policySeen   time.Time // since when the policy has let guests stop
	freezeSeen   time.Time // when the policy was last "freeze"
}

func (s *suspension) await(ctx context.Context) (Outcome, error) {
	if resources, err := s.Dir.Resources(); err == nil && len(resources) == 0 {
		return Unused, nil
	}
	s.Say("preparing HA for the shutdown")
	for said := ""; ; {
		if _, err := s.quorum(); err != nil {
			return Unknown, err // the guests need the seconds that the watchdog leaves
		}
		outcome, err := s.step(ctx)
		if err != nil && err.Error() != said && ctx.Err() == nil {
			said = err.Error()
			s.Say(said)
		}
		if outcome != Unknown && time.Since(s.record.Began) >= settleTime {
			return outcome, nil
		}
		if timing.Sleep(ctx, time.Second) != nil {
			return Unknown, ctx.Err()
		}
	}
}

func (s *suspension) step(ctx context.Context) (Outcome, error) {
	if err := s.save(); err != nil {
		return Unknown, err
	}
	now, err := s.settings()
	if err != nil {
		return Unknown, err
	}
	if now.policy == freezingPolicy {
		s.freezeSeen, s.policySeen = time.Now(), time.Time{}
		return Unknown, s.replacePolicy(ctx, now.policy)
	}
	if now.policy == blockingPolicy {
		s.policySeen = time.Time{}
	} else if s.policySeen.IsZero() {
		s.policySeen = time.Now()
	}
	switch d := now.status.Disarm; {
	case now.mode == ourMode && d != nil && d.Mode == ourMode && d.State == "disarmed" && time.Since(s.freezeSeen) >= settleTime:
		return Disarmed, nil
	case !s.cannotDisarm && time.Since(s.record.Began) < disarmTimeout:
		return Unknown, s.disarm(ctx, now.mode)
	case now.policy == blockingPolicy:
		return Unknown, s.replacePolicy(ctx, now.policy)
	case time.Since(s.policySeen) >= settleTime:
		return Stops, nil
	}
	return Unknown, nil
}

func (s *suspension) replacePolicy(ctx context.Context, policy string) error {
	s.record.PolicyBefore = policy
	if err := s.save(); err != nil {
		return err
	}
	return s.setPolicy(ctx, ourPolicy)
}

// disarm also replaces an admin's mode "freeze", in which nothing would stop HA's guests.
func (s *suspension) disarm(ctx context.Context, mode string) error {
	if mode == ourMode {
		return nil
	}
	s.record.Disarmed, s.record.DisarmBefore = true, cmp.Or(s.record.DisarmBefore, mode)
	if err := s.save(); err != nil {
		return err
	}
	if err := s.setMode(ctx, mode, ourMode); err != nil {
		s.cannotDisarm = true
		return fmt.Errorf("HA stays armed, as it does before Proxmox VE 9.2, and will stop its guests itself: %w", err)
	}
	return nil
}

// save writes the records that are missing or outdated. They keep what an earlier shutdown has left to undo.
func (s *suspension) save() error {
	stored, _ := s.Dir.Shutdowns() // a damaged record must not keep HA armed
	for _, host := range s.others {
		if old := stored[strings.ToLower(host)]; old.Due.Before(s.record.Began) {
			old.Began, old.Due = s.record.Began, s.record.Due
			if err := s.Dir.SetShutdown(host, old); err != nil {
				return err
			}
		}
	}
	old := stored[s.Name]
	if s.record = withChanges(s.record, old); old.Due.Equal(s.record.Due) && withChanges(old, s.record) == old {
		return nil
	}
	return s.Dir.SetShutdown(s.Name, s.record)
}

// withChanges adds the changes of another record.
func withChanges(s, other pve.Shutdown) pve.Shutdown {
	s.Disarmed = s.Disarmed || other.Disarmed
	s.DisarmBefore, s.PolicyBefore = cmp.Or(s.DisarmBefore, other.DisarmBefore), cmp.Or(s.PolicyBefore, other.PolicyBefore)
	return s
}

// masterTimeout outlasts the round that HA's master completes before it ends.
const masterTimeout = 15 * time.Second

// AwaitMaster keeps this host's vote until a master that also shuts down has released its lock, which needs the quorum.
// The next boot would otherwise have no master for two minutes.
func (h Host) AwaitMaster(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, masterTimeout)
	defer cancel()
	for {
		records, _ := h.Dir.Shutdowns() // no error may hold the shutdown up
		status, _ := h.Dir.ManagerStatus()
		_, err := h.quorum()
		if err != nil || time.Now().After(records[strings.ToLower(status.Master)].Due) || !h.Dir.HasHAMaster() || timing.Sleep(ctx, time.Second/2) != nil {
			return
		}
	}
}
