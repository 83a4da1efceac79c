package setup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"trinas/agent/config"
	"trinas/agent/datadir"
	"trinas/agent/mounts"
	"trinas/replica"
	"trinas/replica/disk"
)

// This file recognizes a node on its data disk, after its host was reinstalled.

// searchTimeout bounds FindNodeDirs, because any disk may hang.
const searchTimeout = 3 * time.Second

// FindNodeDirs returns the directories, other than the data directory, that hold a node: mount points of local disks,
// and their subdirectories trinas. It misses those that this process may not enter.
func (h Host) FindNodeDirs() (dirs []string) {
	all, _ := mounts.Read(h.Machine.Root) // nothing is found then
	all = slices.DeleteFunc(all, func(m mounts.Mount) bool { return !slices.Contains([]string{"ext4", "xfs", "zfs", "btrfs"}, m.Type) })
	found := make(chan []string, len(all))
	for _, m := range all {
		go func() {
			found <- slices.DeleteFunc([]string{m.Dir, filepath.Join(m.Dir, "trinas")}, func(dir string) bool {
				return dir == filepath.Clean(h.Config.DataDir) || !hasIdentity(dir)
			})
		}()
	}
	timeout := time.After(searchTimeout)
	for range all {
		select {
		case more := <-found:
			dirs = append(dirs, more...)
		case <-timeout:
			return slices.Compact(slices.Sorted(slices.Values(dirs)))
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(dirs)))
}

func hasIdentity(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, replica.IdentityFile))
	return err == nil
}

// FindOwnNode returns the directories of FindNodeDirs whose node has this host's name, and is still a member as far
// as it knows.
func (h Host) FindOwnNode() []string {
	return slices.DeleteFunc(h.FindNodeDirs(), func(dir string) bool {
		m, err := replica.Inspect(disk.OS(dir))
		return err != nil || m.Removed != nil || !strings.EqualFold(m.Node, h.Config.Node.Name)
	})
}

// ResumeAdvice is the next step for a directory that holds a node.
func ResumeAdvice(dir string) string {
	return "if this host was reinstalled, continue as that node with trinas node resume " + dir
}

// CheckResume returns the node in dir, or why this host cannot continue as it.
func (h Host) CheckResume(dir string) (replica.Membership, error) {
	if err := errors.Join(h.checkPath(dir), datadir.LookForDisk(dir)); err != nil {
		return replica.Membership{}, fmt.Errorf("data directory %s: %w", dir, err)
	}
	m, err := replica.Inspect(disk.OS(dir))
	switch {
	case errors.Is(err, replica.ErrNoIdentity):
		return m, fmt.Errorf("%s holds no node: mount the node's data disk there; if that is lost too, run trinas node replace %s on another node",
			dir, h.Config.Node.Name)
	case errors.Is(err, fs.ErrPermission):
		return m, fmt.Errorf("%w: run this as root", err)
	case err != nil:
		return m, err
	case m.Removed != nil:
		return m, m.Removed
	case !strings.EqualFold(m.Node, h.Config.Node.Name):
		return m, fmt.Errorf("%s holds node %s of cluster %s, and this host is %s: if it takes that node's place, give it that host name, "+
			"or set node.name = %[2]q in trinas.toml", dir, m.Node, m.Cluster, h.Config.Node.Name)
	}
	return m, nil
}

// Choose durably makes dir the data directory. An agent that waits for a cluster follows within a second.
func (h Host) Choose(dir string) error {
	choice, err := config.LoadChoice(h.ConfigFile)
	if err != nil {
		return err
	}
	return config.Choice{File: choice.File, DataDir: dir, InsteadOf: choice.InsteadOf}.Save()
}
