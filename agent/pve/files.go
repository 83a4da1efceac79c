package pve

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"

	"github.com/go-git/go-billy/v5"
	"github.com/go-git/go-billy/v5/osfs"
	"github.com/go-git/go-billy/v5/util"

	"trinas/agent/internal/program"
)

// files has the operations that trinas performs on the cluster file system, either directly (mounted) or
// through another process (proxy). Names are relative to the mount point. The error for a missing file
// matches fs.ErrNotExist.
type files interface {
	// read returns a whole file.
	read(name string) ([]byte, error)
	// list returns the sorted names in a directory. Those of directories end with a slash.
	list(name string) ([]string, error)
	// write atomically replaces a file in priv/trinas, which only root can read.
	write(name string, data []byte) error
	// remove removes a file.
	remove(name string) error
	// run runs one of Proxmox's commands. Its error includes the command's output.
	run(ctx context.Context, command string, args ...string) error
	// kill is Dir.KillGuest.
	kill(pidDir string, vmid int) (pid int, err error)
}

// maxFileBytes limits the size of a file that is read. pmxcfs stores no larger one.
const maxFileBytes = 1 << 20

// mounted accesses the cluster file system directly. No name or symbolic link can lead outside of it. A call
// can hang in the kernel, where no signal interrupts it.
type mounted struct{ billy.Filesystem }

func mountedAt(dir string) mounted { return mounted{osfs.New(dir, osfs.WithBoundOS())} }

func (m mounted) read(name string) ([]byte, error) {
	file, err := m.Open(name)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	b, err := io.ReadAll(io.LimitReader(file, maxFileBytes+1))
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", file.Name(), err)
	}
	if len(b) > maxFileBytes {
		return nil, fmt.Errorf("read %s: it has more than %d bytes", file.Name(), maxFileBytes)
	}
	return b, nil
}

func (m mounted) list(name string) ([]string, error) {
	entries, err := m.ReadDir(name)
	if err != nil {
		return nil, err
	}
	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = e.Name()
		if e.IsDir() {
			names[i] += "/"
		}
	}
	return names, nil
}

func (m mounted) write(name string, data []byte) error {
	if err := m.private(); err != nil {
		return err
	}
	next := name + "." + rand.Text() + ".new" // several agents may write the same file at once
	if err := util.WriteFile(m, next, data, 0o600); err != nil {
		_ = m.Remove(next) // it may not exist
		return fmt.Errorf("%w (without quorum of the Proxmox cluster nothing can be written: pvecm status)", err)
	}
	if err := m.Rename(next, name); err != nil {
		return errors.Join(err, m.Remove(next))
	}
	return nil
}

// private creates the directory for trinas's files. It fails if a user other than root could read them.
func (m mounted) private() error {
	info, err := m.Stat("priv")
	if err != nil {
		return fmt.Errorf("root's part of the Proxmox cluster: %w", err)
	}
	if mode := info.Mode().Perm(); mode&0o077 != 0 {
		return fmt.Errorf("%s has mode %04o and must be accessible to root only: trinas writes nothing there", m.Join(m.Root(), "priv"), mode)
	}
	if err := m.MkdirAll(ours, 0o700); err != nil {
		return fmt.Errorf("create the directory for invitations: %w", err)
	}
	return nil
}

func (m mounted) remove(name string) error { return m.Remove(name) }

func (m mounted) run(ctx context.Context, command string, args ...string) error {
	_, err := program.Output(ctx, command, args...)
	return err
}
