package config

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/pelletier/go-toml/v2"
)

// Choice is the data directory that a command has chosen in place of data_dir. It has a file of its
// own, because the configuration file belongs to the admin and to dpkg. That file is not in a data
// directory, so it outlives the disk that a node has left. debian/trinas.postrm reads it too.
//
// The agent can write it, so root must not trust the directories that it names.
type Choice struct {
	DataDir string `toml:"data_dir"`
	// InsteadOf is the value of data_dir that DataDir replaces. The choice applies only while the
	// configuration file has this value, so an edit there always takes effect.
	InsteadOf string `toml:"instead_of"`

	// These record a move of the data in progress: before the switch, and after it.
	MovingTo  string `toml:"moving_to,omitempty"`
	MovedFrom string `toml:"moved_from,omitempty"`

	File string `toml:"-"`
}

const choiceHeader = `# Written by trinas prepare, init, join and node move-data. The node uses data_dir from this
# file for as long as data_dir in the configuration file has the value of instead_of.
`

// LoadChoice returns the choice that applies to the configuration file at path, which may be
// missing. If none applies, DataDir and InsteadOf are both that file's data_dir.
func LoadChoice(path string) (Choice, error) {
	c, err := LoadFile(path, true)
	if err != nil {
		return Choice{}, err
	}
	return readChoice(path, c.DataDir)
}

// choiceFiles returns where the choice for a configuration file is kept, and where releases up to 0.3.0
// kept it. The machine's own agent cannot write to /etc.
func choiceFiles(path string) (file, former string) {
	beside := strings.TrimSuffix(path, ".toml") + ".auto.toml"
	if filepath.Clean(path) == Path {
		return filepath.Join(Default().StateDir, filepath.Base(beside)), beside
	}
	return beside, beside
}

// maxChoiceBytes is more than the longest paths need.
const maxChoiceBytes = 64 << 10

// readSmall does not wait for a FIFO, or read a device without end.
func readSmall(path string) ([]byte, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
		return nil, err
	}
	return io.ReadAll(io.LimitReader(f, maxChoiceBytes))
}

func readChoice(path, configured string) (Choice, error) {
	file, former := choiceFiles(path)
	return readChoiceIn(file, former, path, configured)
}

// sourceOf returns which of the two files of choiceFiles is read.
func sourceOf(file, former string) string {
	if _, err := os.Lstat(file); errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
		return former
	}
	return file
}

// Source returns the file that the choice is read from. That is not File while only the record of a
// release up to 0.3.0 exists.
func (c Choice) Source() string {
	if file, former := choiceFiles(Path); c.File == file {
		return sourceOf(file, former)
	}
	return c.File
}

func readChoiceIn(file, former, path, configured string) (Choice, error) {
	none, from := Choice{DataDir: configured, InsteadOf: configured, File: file}, sourceOf(file, former)
	b, err := readSmall(from)
	if errors.Is(err, fs.ErrNotExist) {
		return none, nil
	}
	if err != nil {
		return none, fmt.Errorf("read configuration: %w", err)
	}
	if b, err = DecodeText(b); err != nil {
		return none, fmt.Errorf("%s%w", from, err)
	}
	c := Choice{File: none.File}
	if toml.Unmarshal(b, &c) != nil || !filepath.IsAbs(c.DataDir) || !filepath.IsAbs(c.InsteadOf) {
		return none, fmt.Errorf("%s is damaged: remove it, and set data_dir in %s to this node's data directory", from, path)
	}
	if filepath.Clean(c.InsteadOf) != filepath.Clean(configured) {
		return none, nil
	}
	return c, nil
}

// Redirects reports whether the node uses another directory than the configuration file names.
func (c Choice) Redirects() bool { return filepath.Clean(c.DataDir) != filepath.Clean(c.InsteadOf) }

// Save replaces the choice's file atomically, or removes it if there is nothing to record. It
// returns once that is durable.
func (c Choice) Save() error {
	dir := filepath.Dir(c.File)
	err := os.MkdirAll(dir, 0o755)
	switch {
	case err != nil:
	case c.Redirects() || c.MovingTo != "" || c.MovedFrom != "" || c.hidesFormer():
		err = c.replaceFile()
	default:
		if err = os.Remove(c.File); errors.Is(err, fs.ErrNotExist) {
			return nil
		}
	}
	if err == nil {
		err = syncDir(dir)
	}
	if err != nil {
		return fmt.Errorf("record the data directory: %w: make %s writable, and free some space there", err, dir)
	}
	return nil
}

// hidesFormer reports whether an older release's record would apply again without this one.
func (c Choice) hidesFormer() bool {
	file, former := choiceFiles(Path)
	_, err := os.Lstat(former)
	return c.File == file && err == nil
}

// MoveChoiceBack puts the machine's choice where releases up to 0.3.0 read it.
func MoveChoiceBack() error {
	c, err := LoadChoice(Path)
	if err != nil {
		return err
	}
	file, former := choiceFiles(Path)
	c.File = former
	if err := c.Save(); err != nil {
		return err
	}
	if err := os.Remove(file); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (c Choice) replaceFile() error {
	b, err := toml.Marshal(c)
	if err != nil {
		return err
	}
	_ = os.Remove(c.File + ".new") // it may be a link
	f, err := os.OpenFile(c.File+".new", os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	defer f.Close()
	if _, err := f.WriteString(choiceHeader + string(b)); err != nil {
		return err
	}
	// Every command that reads the configuration needs this file, whatever the agent's umask is.
	if err := f.Chmod(0o644); err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return err
	}
	return os.Rename(f.Name(), c.File)
}

func syncDir(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	return f.Sync()
}
