package local

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strconv"

	"trinas/replica/disk"
	"trinas/replica/internal/datadir"
	"trinas/replica/volume"
)

func rebuildDir(id volume.ID) string { return fmt.Sprintf("%s/%016x", datadir.RebuildsDir, uint64(id)) }

// loadRebuilds loads the rebuilds that were in progress when the node last stopped. It must run
// before openVolumes.
func (sv *Supervisor) loadRebuilds() error {
	names, err := sv.Disk.List(datadir.RebuildsDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("look for replicas that are being rebuilt: %w", err)
	}
	for _, name := range names {
		id, err := strconv.ParseUint(name, 16, 64)
		if err != nil {
			continue
		}
		stage := rebuildDir(volume.ID(id)) + "/" + rebuildFile
		b, err := disk.ReadFile(sv.Disk, stage)
		if errors.Is(err, fs.ErrNotExist) {
			sv.clearRebuild(volume.ID(id)) // the rebuild had not begun, or had finished
			// An earlier version may have left the old copy behind after a power failure.
			if old := rebuildDir(volume.ID(id)) + "/" + rebuildOld; sv.fileExists(old) {
				sv.Log.Warn("an old copy of a replica is left over, and nothing needs it: remove it by hand", "event", "rebuild-left",
					"volume", sv.Cluster.VolumeName(volume.ID(id)), "path", sv.Disk.Path(old))
			}
			continue
		}
		r := &rebuild{}
		if err == nil {
			err = json.Unmarshal(b, r)
		}
		if err == nil && r.Stage != stageLeave && r.Stage != stageReturn {
			err = fmt.Errorf("stage %q is unknown", r.Stage)
		}
		if err != nil {
			sv.Log.Warn("the progress of an interrupted rebuild is unknown: start it again with trinas volume rebuild", "event", "rebuild-held",
				"volume", sv.Cluster.VolumeName(volume.ID(id)), "path", sv.Disk.Path(stage), "err", err)
			continue
		}
		sv.rebuilds[volume.ID(id)] = r
		sv.setFailed(volume.ID(id), errors.New(rebuildNote))
	}
	return nil
}

// fileExists reports whether a file exists. Any disk error counts as absence.
func (sv *Supervisor) fileExists(name string) bool {
	_, err := sv.Disk.Stat(name)
	return err == nil
}

// clearRebuild removes the directory of a rebuild that has no stage file. It ignores errors,
// because anything left behind is harmless.
func (sv *Supervisor) clearRebuild(id volume.ID) {
	_ = sv.Disk.Remove(rebuildDir(id) + "/" + rebuildFile + ".new")
	_ = sv.Disk.Remove(rebuildDir(id))
}

// saveRebuild makes r durable.
func (sv *Supervisor) saveRebuild(id volume.ID, r rebuild) error {
	b, err := json.Marshal(r)
	if err == nil {
		err = disk.ReplaceFile(sv.Disk, rebuildDir(id)+"/"+rebuildFile, b)
	}
	if err == nil {
		err = sv.Disk.SyncDir(".")
	}
	return err
}

// setAside moves a replica's files to rebuildOld in their pool, where they stay until the new replica is
// complete, and deletes its log. With discard, it removes the files instead. A copy that was set aside
// earlier is kept.
func (sv *Supervisor) setAside(id volume.ID, discard bool) error {
	old := rebuildDir(id) + "/" + rebuildOld
	for _, dir := range sv.Pools.Available {
		switch _, err := dir.Stat(old); {
		case err == nil || discard:
			return sv.removeReplica(id)
		case !errors.Is(err, fs.ErrNotExist):
			return err
		}
	}
	// After a crash, the stored cluster state must not ask for the old replica.
	if err := sv.Cluster.Save(); err != nil {
		return err
	}
	for _, dir := range sv.Pools.Available {
		if err := moveDurably(dir, datadir.VolumeDir(id), old); err != nil {
			return err
		}
	}
	return sv.forgetLog(id)
}

// moveDurably renames a directory, unless it is missing. It may be called again after a failure.
func moveDurably(fsys disk.FS, from, to string) error {
	if !isMissing(fsys, from) {
		if err := fsys.MkdirAll(path.Dir(to)); err != nil {
			return err
		}
		if err := fsys.Rename(from, to); err != nil {
			return err
		}
	}
	for _, dir := range []string{path.Dir(to), path.Dir(path.Dir(to)), ".", path.Dir(from)} {
		if err := fsys.SyncDir(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// isMissing reports whether a file is known not to exist.
func isMissing(fsys disk.FS, name string) bool {
	_, err := fsys.Stat(name)
	return errors.Is(err, fs.ErrNotExist)
}

// removeRebuild removes the old copy and then the stage file. Each step is durable before the next
// begins, so a crash never leaves the copy without the stage file. It may be called again after a
// failure.
func (sv *Supervisor) removeRebuild(id volume.ID) error {
	dir := rebuildDir(id)
	if _, err := sv.Disk.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return sv.Disk.SyncDir(datadir.RebuildsDir)
	}
	if err := sv.Disk.RemoveAll(dir + "/" + rebuildOld); err != nil {
		return err
	}
	if err := sv.Disk.SyncDir(dir); err != nil {
		return err
	}
	// An interrupted save may have left the ".new" file.
	for _, name := range []string{rebuildFile + ".new", rebuildFile} {
		if err := sv.Disk.Remove(dir + "/" + name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := sv.Disk.SyncDir(dir); err != nil {
		return err
	}
	if err := sv.Disk.Remove(dir); err != nil {
		return err
	}
	return sv.Disk.SyncDir(datadir.RebuildsDir)
}
