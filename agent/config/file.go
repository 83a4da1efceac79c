package config

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// maxFileBytes is about twenty times the size of the example file.
const maxFileBytes = 256 << 10

// readFile returns the bytes of the configuration file. An optional one that is missing has none. A link
// that leads nowhere is not a missing file: the admin has a configuration, and the agent would ignore it.
func readFile(path string, optional bool) ([]byte, error) {
	b, err := readStart(path, maxFileBytes+1)
	if len(b) > maxFileBytes {
		return nil, fmt.Errorf("read configuration: %s is larger than %d KiB, which is the limit: give the right file, or shorten it", path, maxFileBytes>>10)
	}
	if err == nil {
		return b, nil
	}
	missing, denied := errors.Is(err, fs.ErrNotExist), errors.Is(err, fs.ErrPermission)
	switch link, target := brokenLink(path); {
	case link != "" && (missing || denied):
		return nil, fmt.Errorf("read configuration: %s is a link to %s, which is missing or out of reach (%w); "+
			"the agent cannot see /etc/pve, /home and /root: replace the link with a copy", link, target, errors.Unwrap(err))
	case missing && optional:
		return nil, nil
	case denied && filepath.Clean(path) == Path:
		return nil, fmt.Errorf("read configuration: %w: the user trinas needs access: chgrp trinas %s %s && chmod g+rX %[2]s %[3]s",
			err, filepath.Dir(Path), Path)
	}
	return nil, fmt.Errorf("read configuration: %w", err)
}

func readStart(path string, size int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, size))
}

// brokenLink returns the symbolic link on the way to a file whose target cannot be reached, or "".
func brokenLink(path string) (link, target string) {
	for ; path != filepath.Dir(path); path = filepath.Dir(path) {
		if _, err := os.Stat(path); err == nil {
			break
		}
		if target, err := os.Readlink(path); err == nil {
			return path, target
		}
	}
	return "", ""
}
