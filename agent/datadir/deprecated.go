package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Probe returns an error unless an agent could take dir now, and write to it (ProbeWrite).
//
// Deprecated: Use Exclusive and replica.ProbeDataDir.
func Probe(dir, logDir string) error {
	lock, err := Exclusive(dir)
	if err != nil {
		return err
	}
	defer lock.Release()
	return ProbeWrite(dir, logDir)
}

// ProbeWrite writes to dir and to its subdirectory logDir, which may be on another disk. It blocks while
// a disk hangs. Its files never get a name.
//
// Deprecated: Use replica.ProbeDataDir.
func ProbeWrite(dir, logDir string) error {
	err := writeIn(dir)
	if log := filepath.Join(dir, logDir); err == nil {
		err = explainLink(log, writeIn(log))
	}
	if err != nil {
		return fmt.Errorf("data directory %s cannot be written: %w", dir, err)
	}
	return nil
}

func writeIn(dir string) error {
	f, err := os.OpenFile(dir, unix.O_TMPFILE|os.O_WRONLY, 0o600)
	if errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, os.ErrNotExist) {
		return nil // the start will show whether it works
	}
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := f.WriteString("probe"); err != nil {
		return err
	}
	return f.Sync()
}
