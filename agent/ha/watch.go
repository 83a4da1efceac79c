package ha

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"trinas/agent/internal/problem"
	"trinas/agent/pve"
	"trinas/replica"
)

// watchEvery is how often a Watcher reads HA's configuration.
const watchEvery = 30 * time.Second

// latest holds a watcher's result for trinas health, which must not wait for Proxmox's file system.
type latest struct {
	problems atomic.Pointer[[]replica.Problem]
}

func (l *latest) store(problems []replica.Problem) { l.problems.Store(&problems) }

// Problems returns the latest result.
func (l *latest) Problems() []replica.Problem {
	if found := l.problems.Load(); found != nil {
		return *found
	}
	return nil
}

// every calls look at once, and then at each interval until ctx ends.
func every(ctx context.Context, interval time.Duration, look func()) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		look()
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// Watcher keeps the result of Problems up to date. The zero value is ready to use.
type Watcher struct{ latest }

// Run watches until ctx ends. While the files cannot be read, the last result stays.
func (w *Watcher) Run(ctx context.Context, dir pve.Dir, status func() replica.Status, log *slog.Logger) {
	every(ctx, watchEvery, func() {
		if err := w.look(dir, status()); err != nil {
			log.Debug("cannot read the configuration of Proxmox HA", "err", err)
		}
	})
}

func (w *Watcher) look(dir pve.Dir, st replica.Status) error {
	if !dir.Present() || len(st.Nodes) == 0 {
		return nil
	}
	// Most clusters have every storage on every node. They are spared reading each guest's configuration.
	c, err := readShared(dir)
	if err != nil {
		return err
	}
	everything := unit{guests: []managed{{}}}
	for _, s := range c.Storages {
		everything.guests[0].disks = append(everything.guests[0].disks, disk{Storage: s})
	}
	if len(c.Resources) > 0 && slices.ContainsFunc(c.members(), func(node string) bool { return !everything.hasStorageOn(node, st) }) {
		if c.Guests, err = dir.Guests(); err != nil {
			return err
		}
	}
	w.store(append(Problems(c, st), suspendedProblems(dir)...))
	return nil
}

// suspendedProblems reports the changes of trinas shutdown until trinas-ha.service has undone them.
func suspendedProblems(dir pve.Dir) []replica.Problem {
	records, _ := dir.Shutdowns() // that service logs the error
	for _, r := range records {
		if r.Disarmed || r.PolicyBefore != "" {
			return []replica.Problem{problem.HASuspended.Problem(replica.ProblemObject{},
				"this ends a few minutes after the hosts have booted with a quorum; otherwise see systemctl status trinas-ha and ha-manager status",
				"HA still has the settings of trinas shutdown, so it may neither recover nor migrate guests")}
		}
	}
	return nil
}
