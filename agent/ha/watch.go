package ha

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"trinas/agent/pve"
	"trinas/replica"
)

// watchEvery is how often a Watcher reads HA's configuration.
const watchEvery = 30 * time.Second

// Watcher keeps the result of Problems up to date for trinas health, which must not wait for Proxmox's
// file system. The zero value is ready to use.
type Watcher struct {
	problems atomic.Pointer[[]replica.Problem]
}

// Problems returns the latest result.
func (w *Watcher) Problems() []replica.Problem {
	if found := w.problems.Load(); found != nil {
		return *found
	}
	return nil
}

// Run watches until ctx ends. While the files cannot be read, the last result stays.
func (w *Watcher) Run(ctx context.Context, dir pve.Dir, status func() replica.Status, log *slog.Logger) {
	tick := time.NewTicker(watchEvery)
	defer tick.Stop()
	for {
		if err := w.look(dir, status()); err != nil {
			log.Debug("cannot read the configuration of Proxmox HA", "err", err)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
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
	w.problems.Store(new(Problems(c, st)))
	return nil
}
