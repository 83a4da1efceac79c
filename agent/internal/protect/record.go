package protect

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"time"

	"trinas/agent/internal/store"
	"trinas/replica/volume"
)

// recordDir is a directory in the volume's root that only root can enter. A record in it is a guest
// as JSON. Records are written once, and never changed.
//
//	POINT                  the guest of the point with that ID
//	config-GUEST-RANDOM    the guest since a change of its configuration or disks, for the trash
//	removed-POINT          no guest: the time at which the guest of that point, its last, was destroyed
//	restore-RANDOM no record: a clone that is about to replace a disk
const (
	recordDir     = ".trinas-guests"
	configPrefix  = "config-"
	removedPrefix = "removed-"
	clonePrefix   = "restore-"
)

const (
	// abandonedAfter is the age from which a file that nothing refers to is removed. Until then, the
	// node that created it may still be at work.
	abandonedAfter = time.Hour
	// removalWait is how long Proxmox waits for a configuration to be saved before it removes a disk.
	removalWait = 3 * time.Second
)

func (v guestVolume) writeRecord(ctx context.Context, name string, g Guest) error {
	err := v.Write(ctx, recordDir+"/"+name, g)
	if errors.Is(err, store.ErrTooLarge) {
		return errors.New("its configuration is too large: shorten its description or its firewall rules")
	}
	return err
}

func (v guestVolume) readRecord(ctx context.Context, file volume.Attr) (g Guest, err error) {
	if err = v.ReadFile(ctx, file, &g); err == nil && !guestNumber.MatchString(g.ID) {
		err = store.ErrNoRecord
	}
	return g, err
}

func (v guestVolume) removeRecord(ctx context.Context, name string) error {
	return v.Remove(ctx, recordDir+"/"+name)
}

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

// saveConfigs writes a record for each guest that differs from its newest one, and returns all saved
// configurations. It skips a guest that lacks a disk, so that the record of a guest that is being
// destroyed keeps all of them.
func (v guestVolume) saveConfigs(ctx context.Context, guests map[string]Guest, saved []savedConfig) ([]savedConfig, error) {
	newest := map[string]Guest{}
	for _, s := range saved {
		newest[s.guest.ID] = s.guest
	}
	for id, g := range guests {
		was := newest[id]
		if g.Config == nil || g.incomplete || g.Changing() || reflect.DeepEqual(g.Config, was.Config) && slices.Equal(g.Disks, was.Disks) {
			continue
		}
		name := configPrefix + id + "-" + randomName()
		if err := v.writeRecord(ctx, name, g); err != nil {
			return saved, fmt.Errorf("save the configuration of guest %s: %w", id, err)
		}
		saved = append(saved, savedConfig{name, g})
	}
	return saved, nil
}

// BeforeRemoval implements control.Protector. It catches a change that the primary has not seen yet.
func (s *Service) BeforeRemoval(ctx context.Context, name, file string) {
	ctx, cancel := context.WithTimeout(ctx, removalWait)
	defer cancel()
	id := GuestOf(file)
	v, err := s.open(ctx, name)
	if err != nil || id == "" || s.node.TrashTime(v.ID) == 0 {
		return
	}
	if err := v.saveConfigOf(ctx, id); err != nil {
		s.log.Debug("cannot save a configuration before a disk is removed", "volume", name, "guest", id, "err", err)
	}
}

func (v guestVolume) saveConfigOf(ctx context.Context, id string) error {
	inv, err := v.readInventory(id)
	if err != nil || inv.config(id) == nil {
		return err
	}
	guests, err := v.guests(ctx, inv)
	if err != nil {
		return err
	}
	records, err := v.List(ctx, recordDir)
	if err != nil {
		return err
	}
	saved, err := v.savedConfigs(ctx, records, id)
	if err == nil {
		_, err = v.saveConfigs(ctx, guests, saved)
	}
	return err
}

// pruneRecords removes the files that nothing needs. A saved configuration is needed while it is the
// newest one that names a disk which exists or is in the trash.
func (v guestVolume) pruneRecords(ctx context.Context, records []store.File, saved []savedConfig, h history) error {
	needed, claimed := map[string]bool{}, map[volume.FileID]bool{}
	for _, points := range h.points {
		for _, p := range points {
			needed[p.ID], needed[removedPrefix+p.ID] = true, true
		}
	}
	kept := map[volume.FileID]bool{}
	for _, s := range h.trash {
		kept[s.File] = true
	}
	for _, s := range slices.Backward(saved) {
		for _, d := range s.guest.Disks {
			if claimed[d.File] {
				continue
			}
			claimed[d.File] = true
			// The trash was listed earlier, so a disk that is gone may have entered it since.
			_, err := v.Do(ctx, volume.Op{Kind: volume.GetAttr, File: d.File, Gen: d.Gen})
			needed[s.name] = needed[s.name] || kept[d.File] || !errors.Is(err, syscall.ESTALE) || v.inTrash(ctx, d)
		}
	}
	for _, e := range records {
		if !needed[e.Name] && e.Age() > abandonedAfter && v.node.ClockIsSteady() {
			if err := v.removeRecord(ctx, e.Name); err != nil {
				return err
			}
		}
	}
	return nil
}

// inTrash also returns true if that cannot be found out.
func (v guestVolume) inTrash(ctx context.Context, d Disk) bool {
	h, err := v.history(ctx)
	return err != nil || h.trashed(d.File) != nil
}
