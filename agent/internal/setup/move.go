package setup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/datadir"
	"trinas/agent/internal/filesystem"
	"trinas/replica"
	"trinas/replica/disk"
)

// Move is a request to move a stopped node to another data directory.
//
// replica/internal/datadir/move.go keeps the two directories from both being usable. The config.Choice
// records the steps, so that the same request completes an interrupted move:
//
//	Choice                          old directory        the agent
//	DataDir: old, MovingTo: new     usable               starts in the old directory
//	DataDir: old, MovingTo: new     retired              waits, and names the command to repeat
//	DataDir: new, MovedFrom: old    retired, or partial  starts in the new directory
type Move struct {
	To string // an absolute path
	// OwnFiles names the agent's files in a data directory, which move with the node.
	OwnFiles []string
	Progress func(doneBytes, totalBytes int64)
}

// Moved is the result of a move.
type Moved struct {
	control.Storage
	From     string   `json:"from"`
	Warnings []string `json:"warnings"`
	Pools    []string `json:"pools,omitempty"` // the named pools, which stay where they are
}

// MoveData copies the node to m.To, switches to the copy once it is durable, and deletes the
// original. Until the switch, an error leaves the node as it was.
func (h Host) MoveData(ctx context.Context, m Move) (Moved, error) {
	m.To = filepath.Clean(m.To)
	choice, err := config.LoadChoice(h.ConfigFile)
	if err != nil {
		return Moved{}, err
	}
	out := Moved{From: choice.MovedFrom, Warnings: []string{}}
	if resumed := choice.MovedFrom != "" && m.To == choice.DataDir; !resumed {
		if choice, err = m.deleteOriginal(choice); err != nil {
			return Moved{}, err
		}
		out.From = choice.DataDir
		if h.hasLogDevice(out.From) && !h.hasLogDevice(m.To) {
			out.Warnings = append(out.Warnings, fmt.Sprintf("the log had a file system of its own, and now shares that of %s: "+
				"to separate it again, see trinas-filesystems(7)", m.To))
		}
		if choice, err = h.relocate(ctx, m, choice); err != nil {
			return Moved{}, err
		}
	}
	if _, err := m.deleteOriginal(choice); err != nil {
		return Moved{}, err
	}
	member, _ := replica.Inspect(disk.OS(m.To)) // it only adds to the report
	for _, p := range member.Pools {
		out.Pools = append(out.Pools, p.Name)
	}
	out.Storage = h.storage(m.To)
	out.Warnings = append(out.Warnings, storageWarnings(out.Storage, member.Witness)...)
	if choice.Redirects() && choice.InsteadOf != h.DefaultDir {
		out.Warnings = append(out.Warnings, overrideWarning(choice, h.ConfigFile))
	}
	return out, nil
}

func (h Host) hasLogDevice(dir string) bool {
	data, _ := h.Machine.MountOf(dir)
	log, _ := h.Machine.MountOf(filepath.Join(dir, replica.LogDir))
	return data.Dir != log.Dir
}

// relocate takes the node from choice.DataDir to m.To, and returns the choice that records it.
func (h Host) relocate(ctx context.Context, m Move, choice config.Choice) (config.Choice, error) {
	from := choice.DataDir
	if err := datadir.Look(from, true); err != nil {
		return choice, err
	}
	lock, err := lockStopped(from)
	if err != nil {
		return choice, err
	}
	defer lock.Release()
	var target *datadir.Lock
	switch {
	case !replica.Retired(disk.OS(from)):
		target, err = h.copyNode(ctx, m, choice)
	case m.To == choice.MovingTo:
		target, err = lockStopped(m.To)
	default:
		err = fmt.Errorf("the node in %s was being moved to another directory: %s", from, finishMove(choice))
	}
	if err != nil {
		return choice, err
	}
	defer target.Release()
	choice = config.Choice{File: choice.File, DataDir: m.To, InsteadOf: choice.InsteadOf, MovedFrom: from}
	if err = replica.SwitchNode(disk.OS(from), disk.OS(m.To)); err == nil {
		err = choice.Save()
	}
	if err != nil {
		return choice, fmt.Errorf("switch to %s: %w; then repeat this command", m.To, err)
	}
	return choice, nil
}

func lockStopped(dir string) (*datadir.Lock, error) {
	lock, err := datadir.Exclusive(dir)
	switch {
	case errors.Is(err, datadir.ErrInUse):
		return nil, fmt.Errorf("%w: run trinas node ok-to-stop, and then systemctl stop trinas.socket trinas.service", err)
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("data directory %s does not exist: mount its disk", dir)
	case errors.Is(err, fs.ErrPermission):
		return nil, fmt.Errorf("%w: run this as root", err)
	}
	return lock, err
}

// copyNode makes the copy, and returns the lock on its directory. After an error nothing is left.
func (h Host) copyNode(ctx context.Context, m Move, choice config.Choice) (*datadir.Lock, error) {
	from := choice.DataDir
	member, err := replica.Inspect(disk.OS(from))
	if errors.Is(err, replica.ErrNoIdentity) {
		return nil, fmt.Errorf("%s holds no node, so there is nothing to move: give --data-dir to trinas init or trinas join", from)
	}
	if err := h.checkTarget(from, m.To, member.Pools); err != nil {
		return nil, fmt.Errorf("cannot move to %s: %w", m.To, err)
	}
	claimed, err := claim(m.To)
	if err != nil {
		return nil, err
	}
	moving := choice
	moving.MovingTo, choice.MovingTo = m.To, ""
	if err := moving.Save(); err != nil {
		claimed.abandon()
		return nil, err
	}
	err = replica.CopyNode(ctx, disk.OS(from), disk.OS(m.To), m.OwnFiles, m.Progress)
	if err == nil {
		return claimed.lock, nil
	}
	claimed.abandon()
	_ = choice.Save() // MovingTo has no effect while the old directory is usable
	if ctx.Err() != nil {
		return nil, fmt.Errorf("the copy to %s was interrupted, and the node stays in %s: start the agent, or repeat this command", m.To, from)
	}
	return nil, fmt.Errorf("copy to %s: %w; the node stays in %s: start the agent, or fix the cause and repeat this command", m.To, err, from)
}

func (h Host) checkTarget(from, to string, pools []replica.PoolPlace) error {
	if fsType := h.storage(to).FileSystem; inMemory(fsType) {
		return fmt.Errorf("it is in memory (%s), so a reboot would lose the data: choose a disk", fsType)
	} else if !filesystem.Remote(fsType) {
		switch from, to := resolve(from), resolve(to); {
		case from == to:
			return errors.New("the node's data is there already")
		case within(to, from) || within(from, to):
			return fmt.Errorf("it overlaps with the data directory %s: choose a separate directory", from)
		}
		for _, p := range pools { // whose paths are not resolved, because their disks may hang
			if to := resolve(to); to == p.Path || within(to, p.Path) || within(p.Path, to) {
				return fmt.Errorf("it overlaps with pool %s in %s: choose another disk", p.Name, p.Path)
			}
		}
	}
	return h.checkNewDir(to)
}

// deleteOriginal deletes what is left in choice.MovedFrom, if anything, and returns the choice
// without it. Files that do not belong to trinas stay.
func (m Move) deleteOriginal(choice config.Choice) (config.Choice, error) {
	if choice.MovedFrom == "" {
		return choice, nil
	}
	if err := m.wipeRetired(choice.MovedFrom); err != nil {
		return choice, fmt.Errorf("the node has moved to %s, and its agent can start, but the original was not deleted: %w; "+
			"repeat trinas node move-data %[1]s", choice.DataDir, err)
	}
	choice.MovedFrom = ""
	return choice, choice.Save()
}

func (m Move) wipeRetired(dir string) error {
	lock, err := datadir.Exclusive(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer lock.Release()
	old := disk.OS(dir)
	if !replica.Retired(old) {
		// Apart from an interrupted deletion, the directory may have got a new node or another disk.
		if _, err := replica.Inspect(old); !errors.Is(err, replica.ErrNoIdentity) {
			return nil
		}
		if left, err := replica.Leftovers(old); !left {
			return err
		}
	}
	for _, name := range m.OwnFiles {
		if err := old.RemoveAll(name); err != nil {
			return err
		}
	}
	return replica.Wipe(old)
}
