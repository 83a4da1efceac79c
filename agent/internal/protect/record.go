package protect

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"time"

	"trinas/agent/image"
	"trinas/replica/volume"
)

// recordDir is a directory in the volume's root that only root can enter. A record in it is a guest
// as JSON. Records are written once, and never changed.
//
//	POINT                  the guest of the point with that ID
//	config-GUEST-RANDOM    the guest since a change of its configuration or disks, for the trash
//	restore-RANDOM         no record: a clone that is about to replace a disk
const (
	recordDir    = ".trinas-guests"
	configPrefix = "config-"
	clonePrefix  = "restore-"
)

const (
	// abandonedAfter is the age from which a file that nothing refers to is removed. Until then, the
	// node that created it may still be at work.
	abandonedAfter = time.Hour
	// removalWait is how long Proxmox waits for a configuration to be saved before it removes a disk.
	removalWait = 3 * time.Second
)

var errNoRecord = errors.New("its record is missing or damaged")

// makeRecordDir returns recordDir, and creates it if necessary.
func (v store) makeRecordDir(ctx context.Context) (volume.Attr, error) {
	dir, err := image.Find(ctx, v.node, v.id, recordDir)
	if err != nil || dir.File != 0 {
		return dir, err
	}
	op := volume.Op{Kind: volume.MkDir, File: volume.RootID, Gen: 1, Name: recordDir, Set: volume.SetAttrs{Mode: new(uint32(0o700))}}
	if _, err := v.do(ctx, op); err != nil && !errors.Is(err, syscall.EEXIST) {
		return dir, err
	}
	return image.Find(ctx, v.node, v.id, recordDir)
}

// writeRecord writes a record in one operation, so a reader finds it either empty or complete.
func (v store) writeRecord(ctx context.Context, name string, g guest) error {
	raw, err := json.Marshal(g)
	if err != nil {
		return err
	}
	if len(raw) > volume.MaxIOBytes {
		return errors.New("its configuration is too large: shorten its description or its firewall rules")
	}
	dir, err := v.makeRecordDir(ctx)
	if err != nil {
		return err
	}
	res, err := v.do(ctx, volume.Op{Kind: volume.Create, How: volume.Guarded, File: dir.File, Gen: dir.Gen, Name: name,
		Set: volume.SetAttrs{Mode: new(uint32(0o600))}})
	if err == nil {
		_, err = v.do(ctx, volume.Op{Kind: volume.Write, File: res.Obj.After.File, Gen: res.Obj.After.Gen, Data: raw})
	}
	return err
}

// readRecord refuses a file that another user than root could have written, because a configuration
// can run commands as root.
func (v store) readRecord(ctx context.Context, file volume.Attr) (g guest, err error) {
	if file.Type != volume.Regular || file.UID != 0 || file.Mode&0o022 != 0 {
		return g, errNoRecord
	}
	res, err := v.do(ctx, volume.Op{Kind: volume.Read, File: file.File, Gen: file.Gen, Count: volume.MaxIOBytes})
	if errors.Is(err, syscall.ESTALE) || err == nil && (json.Unmarshal(res.Data, &g) != nil || !guestNumber.MatchString(g.ID)) {
		err = errNoRecord
	}
	return g, err
}

// listRecords returns the files in recordDir, the oldest first.
func (v store) listRecords(ctx context.Context) ([]image.Entry, error) {
	dir, err := image.Find(ctx, v.node, v.id, recordDir)
	if err != nil || dir.Type != volume.Directory {
		return nil, err
	}
	entries, err := image.Entries(ctx, v.node, v.id, image.NewEntry(recordDir, dir), func(image.Entry) bool { return false })
	slices.SortFunc(entries, func(a, b image.Entry) int { return cmp.Compare(a.Attr.File, b.Attr.File) })
	return entries, err
}

func recordName(e image.Entry) string { return path.Base(string(e.Path)) }

func (v store) removeRecord(ctx context.Context, name string) error {
	dir, err := image.Find(ctx, v.node, v.id, recordDir)
	if err == nil && dir.File != 0 {
		_, err = v.do(ctx, volume.Op{Kind: volume.Remove, File: dir.File, Gen: dir.Gen, Name: name})
	}
	if errors.Is(err, syscall.ENOENT) {
		return nil
	}
	return err
}

// savedConfig is a record whose name begins with configPrefix.
type savedConfig struct {
	name  string
	guest guest
}

// savedConfigs reads the saved configurations of one guest or of all, the oldest first.
func (v store) savedConfigs(ctx context.Context, records []image.Entry, only string) (saved []savedConfig, err error) {
	prefix := configPrefix
	if only != "" {
		prefix += only + "-"
	}
	for _, e := range records {
		if !strings.HasPrefix(recordName(e), prefix) {
			continue
		}
		if g, err := v.readRecord(ctx, e.Attr); err == nil {
			saved = append(saved, savedConfig{recordName(e), g})
		} else if !errors.Is(err, errNoRecord) {
			return nil, err
		}
	}
	return saved, nil
}

// saveConfigs writes a record for each guest that differs from its newest one, and returns all saved
// configurations. It skips a guest that lacks a disk, so that the record of a guest that is being
// destroyed keeps all of them.
func (v store) saveConfigs(ctx context.Context, guests map[string]guest, saved []savedConfig) ([]savedConfig, error) {
	newest := map[string]guest{}
	for _, s := range saved {
		newest[s.guest.ID] = s.guest
	}
	for id, g := range guests {
		was := newest[id]
		if g.Config == nil || g.incomplete || g.changing() || reflect.DeepEqual(g.Config, was.Config) && slices.Equal(g.Disks, was.Disks) {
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
	id := guestOf(file)
	v, err := s.open(ctx, name)
	if err != nil || id == "" || s.node.TrashTime(v.id) == 0 {
		return
	}
	if err := v.saveConfigOf(ctx, id); err != nil {
		s.log.Debug("cannot save a configuration before a disk is removed", "volume", name, "guest", id, "err", err)
	}
}

func (v store) saveConfigOf(ctx context.Context, id string) error {
	inv, err := v.readInventory(id)
	if err != nil || inv.config(id) == nil {
		return err
	}
	guests, err := v.guests(ctx, inv)
	if err != nil {
		return err
	}
	records, err := v.listRecords(ctx)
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
func (v store) pruneRecords(ctx context.Context, records []image.Entry, saved []savedConfig, h history) error {
	needed, claimed := map[string]bool{}, map[volume.FileID]bool{}
	for _, points := range h.points {
		for _, p := range points {
			needed[p.ID] = true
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
			_, err := v.do(ctx, volume.Op{Kind: volume.GetAttr, File: d.File, Gen: d.Gen})
			needed[s.name] = needed[s.name] || kept[d.File] || !errors.Is(err, syscall.ESTALE) || v.inTrash(ctx, d)
		}
	}
	for _, e := range records {
		if !needed[recordName(e)] && time.Since(time.Unix(0, e.Attr.Ctime)) > abandonedAfter {
			if err := v.removeRecord(ctx, recordName(e)); err != nil {
				return err
			}
		}
	}
	return nil
}

// inTrash also returns true if that cannot be found out.
func (v store) inTrash(ctx context.Context, d disk) bool {
	h, err := v.history(ctx)
	return err != nil || h.trashed(d.File) != nil
}
