package protect

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"trinas/agent/internal/guestformat"
	"trinas/agent/internal/store"
	"trinas/replica/volume"
)

// This file saves guests' configurations for the trash. Each volume with a disk of a guest has its own records.

// removalWait is how long Proxmox waits for a configuration to be saved before it removes a disk.
const removalWait = 3 * time.Second

// savedConfig is a record whose name begins with configPrefix.
type savedConfig struct {
	name  string
	guest Guest
}

// savedConfigs reads the saved configurations of one guest or of all, the oldest first.
func (v guestVolume) savedConfigs(ctx context.Context, records []store.File, only string) (saved []savedConfig, err error) {
	prefix := configPrefix
	if only != "" {
		prefix += only + "-"
	}
	for _, e := range records {
		if !strings.HasPrefix(e.Name, prefix) {
			continue
		}
		if g, err := v.readRecord(ctx, e.Attr); err == nil {
			saved = append(saved, savedConfig{e.Name, g})
		} else if !errors.Is(err, store.ErrNoRecord) {
			return nil, err
		}
	}
	return saved, nil
}

// savedConfigsOf is savedConfigs for one guest, from a new list of the records.
func (v guestVolume) savedConfigsOf(ctx context.Context, id string) ([]savedConfig, error) {
	records, err := v.List(ctx, recordDir)
	if err != nil {
		return nil, err
	}
	return v.savedConfigs(ctx, records, id)
}

// newestNaming returns the newest of a volume's saved guests that has a file, or nil.
func newestNaming(saved []savedConfig, file fileKey) *Guest {
	for _, c := range slices.Backward(saved) {
		if c.guest.disk(file) != nil {
			return &c.guest
		}
	}
	return nil
}

// saveConfigs writes a record for each guest that differs from its newest one, and returns all saved
// configurations. It skips a guest that lacks a disk, so that the record of a guest that is being
// destroyed keeps all of them.
func (v guestVolume) saveConfigs(ctx context.Context, guests map[string]Guest, saved []savedConfig) ([]savedConfig, error) {
	newest := map[string]Guest{}
	for _, s := range saved {
		newest[s.guest.ID] = s.guest
	}
	for id, g := range guests {
		now, was := g.recordIn(v.ID), newest[id].recordIn(v.ID)
		if len(was.Snapshots) == 0 && len(now.Snapshots) > volume.MaxIOBytes/4 { // they may have been too large to be saved
			now.Snapshots = nil
		}
		if now.Config != nil && was.Config != nil { // a restore ignores the node, so a migration needs no record
			now.Config = new(*now.Config)
			now.Config.Node = was.Config.Node
		}
		if g.Config == nil || g.incomplete || g.Changing() || reflect.DeepEqual(now, was) {
			continue
		}
		name := configPrefix + id + "-" + randomName()
		if err := v.writeRecord(ctx, recordDir+"/"+name, g.recordIn(v.ID)); err != nil {
			return saved, fmt.Errorf("save the configuration of guest %s: %w", id, err)
		}
		saved = append(saved, savedConfig{name, g})
	}
	return saved, nil
}

// BeforeRemoval implements control.Protector. It catches a change that the primaries have not seen yet.
func (s *Service) BeforeRemoval(ctx context.Context, name, file string) {
	ctx, cancel := context.WithTimeout(ctx, removalWait)
	defer cancel()
	id := GuestOf(file)
	v, err := s.open(ctx, name)
	if err != nil || id == "" {
		return
	}
	if err := v.saveConfigOf(ctx, id, file); err != nil {
		s.log.Debug("cannot save a configuration before a disk is removed", "volume", name, "guest", id, "err", err)
	}
}

// saveConfigOf saves a guest in all its volumes, this one first. At their own removals it lacks a disk already.
func (v guestVolume) saveConfigOf(ctx context.Context, id, removed string) error {
	inv, err := v.readInventory(id)
	if err != nil || inv.config(id) == nil || guestformat.IsTestCopy(*inv.config(id)) {
		return err
	}
	g, err := presentGuest(ctx, inv, nil)
	if err != nil {
		return err
	}
	unmarked := v.markRemoval(ctx, g, removed)
	for _, each := range append([]store.Volume{v.Volume}, v.Others()...) {
		if err != nil || v.node.TrashTime(each.ID) == 0 || len(g.recordIn(each.ID).Disks) == 0 {
			continue
		}
		in := guestVolume{v.Service, each}
		var saved []savedConfig
		if saved, err = in.savedConfigsOf(ctx, id); err == nil {
			_, err = in.saveConfigs(ctx, map[string]Guest{id: g}, saved)
		}
	}
	return errors.Join(err, unmarked)
}
