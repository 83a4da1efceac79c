package grant

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// snapshotFile passes the result of Share to the Helper. A reboot removes it, and only root can write it.
const snapshotFile = "/run/trinas-data.json"

// Share does most of an upgrade's work while the older agent still runs. Afterwards both can use the
// files. The Helper then reads only the directories that have changed since, which keeps the guests'
// pause short.
func (p Policy) Share(path string) error {
	return p.eachTreeAt(path, func(t *transfer, dir *os.File) error {
		if t.isComplete(dir) {
			return nil
		}
		t.shared, t.seen = true, loadSnapshot(p.root)
		err := t.run(dir)
		// The first pass has changed the directories. The second records them, and the third, which is
		// short, catches up with the agent.
		time.Sleep(timeResolution + timeResolution/10)
		for pass := 0; pass < 2 && err == nil; pass++ {
			err = t.run(dir)
		}
		if err != nil {
			return err
		}
		raw, _ := json.Marshal(t.seen) // it has only strings and numbers
		return os.WriteFile(p.root+snapshotFile, raw, 0o600)
	})
}

// loadSnapshot returns an empty snapshot if there is none. An old one is harmless: no directory gets its
// former change time back.
func loadSnapshot(root string) snapshot {
	seen := snapshot{}
	if raw, err := os.ReadFile(root + snapshotFile); err != nil || json.Unmarshal(raw, &seen) != nil || seen == nil {
		return snapshot{}
	}
	return seen
}

// Give gives a stopped node's directory to the user, as the Helper would.
func (p Policy) Give(path string) error {
	return p.eachTreeAt(path, func(t *transfer, dir *os.File) error {
		if t.isComplete(dir) {
			return nil
		}
		return t.complete(dir)
	})
}

// TakeBack returns a stopped node's directory to root, for a release whose agent runs as root.
func (p Policy) TakeBack(path string) error {
	return p.eachTreeAt(path, func(t *transfer, dir *os.File) error {
		t.to = User{}
		return t.complete(dir)
	})
}

func (t *transfer) complete(dir *os.File) error {
	if err := t.run(dir); err != nil {
		return err
	}
	return t.finish(dir)
}

// eachTreeAt does nothing if the directory is missing.
func (p Policy) eachTreeAt(path string, do func(*transfer, *os.File) error) error {
	if path == "" {
		return nil
	}
	dir, err := p.open(filepath.Clean(path), false)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer dir.Close()
	return p.eachTree(dir, do)
}
