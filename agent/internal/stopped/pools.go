package stopped

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"time"

	"trinas/agent/internal/filesystem"
	"trinas/replica"
	"trinas/replica/disk"
)

// This file is the part of a wipe that deletes a node's named pools.

const (
	// wipePoolWait is how long a pool's disk may take for its first answer. A hard disk may have to spin up.
	wipePoolWait = 30 * time.Second
	// wipedSuffix ends the name of a pool's subdirectory during its deletion. After an interruption the
	// agent then finds no pool, instead of replicas that lack files.
	wipedSuffix = ".wiped"
)

// Pool is a pool in the result of a wipe.
type Pool struct {
	Name  string `json:"name"`
	Dir   string `json:"dir"`
	Error string `json:"error,omitempty"` // why it is left
}

// poolsText continues the description of what a wipe deletes.
func poolsText(pools []replica.PoolPlace) (text string) {
	for _, p := range pools {
		text += fmt.Sprintf(", and pool %s in %s", p.Name, filepath.Join(p.Path, p.Dir))
	}
	return text
}

// wipePools deletes the pools' subdirectories. One that fails does not stop the wipe, because its disk may
// be gone permanently.
func wipePools(pools []replica.PoolPlace) (results []Pool) {
	for _, p := range pools {
		result := Pool{Name: p.Name, Dir: filepath.Join(p.Path, p.Dir)}
		if err := wipePool(p); err != nil {
			result.Error = err.Error()
		}
		results = append(results, result)
	}
	return results
}

func wipePool(p replica.PoolPlace) error {
	if !replica.IsPoolDir(p.Dir) || filepath.Base(p.Dir) != p.Dir {
		return errors.New("that is not the name of a pool's directory")
	}
	parent, wiped := disk.OS(p.Path), p.Dir+wipedSuffix
	err := filesystem.LookForPool(parent, p.Dir, wipePoolWait)
	if err == nil {
		err = cmp.Or(parent.Rename(p.Dir, wiped), parent.SyncDir("."))
	} else if errors.Is(err, fs.ErrNotExist) && filesystem.LookForPool(parent, wiped, wipePoolWait) == nil {
		err = nil
	}
	if err != nil {
		return err
	}
	if err := cmp.Or(parent.RemoveAll(wiped), parent.SyncDir(".")); err != nil {
		return fmt.Errorf("it is now named %s: %w", wiped, err)
	}
	return nil
}

// keepPools returns the results for pools that may belong to another node than the wiped data.
func keepPools(pools []replica.PoolPlace) (results []Pool) {
	for _, p := range pools {
		results = append(results, Pool{p.Name, filepath.Join(p.Path, p.Dir), "only the state directory names it"})
	}
	return results
}
