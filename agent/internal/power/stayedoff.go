package power

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"trinas/agent/internal/problem"
	"trinas/replica"
)

// StayedOffFile has the guests for which AwaitStorage has waited in vain during this boot, as JSON. It is in the
// runtime directory of trinas-startup.service.
const StayedOffFile = "/run/trinas-startup/stayed-off.json"

// stayedOffPeriod is how long they are reported at most.
const stayedOffPeriod = 24 * time.Hour

// NoteStayedOff writes such a file, which the agent may read.
func NoteStayedOff(file string, guests []Guest) error {
	raw, err := json.Marshal(guests)
	if err != nil {
		return err
	}
	return os.WriteFile(file, raw, 0o644)
}

// StayedOff follows the guests in such a file until they start. The zero value has none.
type StayedOff struct {
	root string // of the host's files, in tests

	mu      sync.Mutex
	started map[string]bool
	off     []string
}

// ImageState is replica.Node.ImageState.
type ImageState func(ctx context.Context, volume, path string) (replica.ImageState, error)

// Update reads the file. A guest has started once it runs on this host, or one of its disks is active on any node, or is
// gone. state is nil while activations from before the boot may remain. Calls must not overlap.
func (s *StayedOff) Update(ctx context.Context, file string, state ImageState) {
	var guests []Guest
	if info, err := os.Stat(file); err == nil && time.Since(info.ModTime()) < stayedOffPeriod {
		raw, _ := os.ReadFile(file)
		_ = json.Unmarshal(raw, &guests) // a file that is being written is read at the next call
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	if s.started == nil {
		s.started = map[string]bool{}
	}
	var off []string
	for _, g := range guests {
		s.started[g.ID] = s.started[g.ID] || s.runsHere(g.ID) || state != nil && slices.ContainsFunc(g.Disks, func(d Disk) bool {
			if d.Path == "" {
				return false
			}
			image, err := state(ctx, d.Volume, d.Path)
			return len(image.Writers) > 0 || errors.Is(err, replica.ErrNoImage) || errors.Is(err, replica.ErrNoVolume)
		})
		if !s.started[g.ID] {
			off = append(off, g.ID)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.off = off
}

// runsHere looks for the control group of a VM or a container, which the agent can see from its sandbox.
func (s *StayedOff) runsHere(id string) bool {
	return slices.ContainsFunc([]string{"qemu.slice/" + id + ".scope", "lxc/" + id}, func(group string) bool {
		_, err := os.Stat(s.root + "/sys/fs/cgroup/" + group)
		return err == nil
	})
}

// Problems reports the guests that have not started yet. It never waits.
func (s *StayedOff) Problems(node string) []replica.Problem {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.off) == 0 {
		return nil
	}
	return []replica.Problem{problem.OfGuests(s.off, problem.GuestsStayedOff.Problem(replica.ProblemObject{Nodes: node},
		fmt.Sprintf("once their volumes are served, run pvenode startall on %s; for guests of HA, see ha-manager status", node),
		"guests on %s have not started after its boot, because their volumes were not served in time: %s", node, problem.NameGuests(s.off)))}
}
