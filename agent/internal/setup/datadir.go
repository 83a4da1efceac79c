package setup

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"unicode"
	"unicode/utf8"

	"golang.org/x/sys/unix"

	"trinas/agent/config"
	"trinas/agent/datadir"
	"trinas/agent/internal/filesystem"
	"trinas/replica"
	"trinas/replica/disk"
)

// chooseDataDir sets p.DataDir. The first of these decides: --data-dir, a directory that this host
// has configured or chosen earlier, the member's directory, and the default.
func (h Host) chooseDataDir(r Request, p *Plan) error {
	if err := h.checkNotPreparing(); err != nil {
		return err
	}
	p.DataDir = h.Config.DataDir
	switch {
	case r.DataDir != "":
		return h.requestedDir(r.DataDir, p)
	case r.Inherited.DataDir != "" && !r.Witness && h.ConfigFile != "" && h.Config.DataDir == h.DefaultDir:
		return h.inheritedDir(r.Inherited, p)
	}
	return nil
}

func (h Host) requestedDir(dir string, p *Plan) error {
	if dir = filepath.Clean(dir); dir == filepath.Clean(h.Config.DataDir) {
		return nil
	}
	if h.ConfigFile == "" {
		return fmt.Errorf("--data-dir %s contradicts the agent, which was started with the data directory %s: "+
			"leave out --data-dir, or start the agent without one", dir, h.Config.DataDir)
	}
	if err := h.checkNewDir(dir); err != nil {
		return fmt.Errorf("--data-dir %s: %w", dir, err)
	}
	choice, err := config.LoadChoice(h.ConfigFile)
	if err != nil {
		return err
	}
	if choice.DataDir = dir; choice.Redirects() && choice.InsteadOf != h.DefaultDir {
		p.warnings = append(p.warnings, overrideWarning(choice, h.ConfigFile))
	}
	p.DataDir = dir
	return nil
}

func overrideWarning(c config.Choice, configFile string) string {
	return fmt.Sprintf("data_dir = %q in %s is overridden by %s: set it to %q, so that both agree", c.InsteadOf, configFile, c.File, c.DataDir)
}

// inheritedDir takes the member's directory, unless its disk is missing on this host.
func (h Host) inheritedDir(member replica.JoinSettings, p *Plan) error {
	dir := filepath.Clean(member.DataDir)
	if dir == h.Config.DataDir {
		return nil
	}
	err := h.checkNewDir(dir)
	onRoot := h.storage(dir).OnRoot
	if (err != nil || onRoot) && !h.storage(h.Config.DataDir).OnRoot {
		return nil // this host has its data disk at the default directory
	}
	if onRoot && member.OwnDisk {
		err = errors.New("here it would be on the root file system, because this node is not prepared yet: run trinas prepare")
	}
	if err != nil {
		return fmt.Errorf("the cluster's data directory is %s: %w, or name another directory with trinas join --data-dir", dir, err)
	}
	p.DataDir = dir
	return nil
}

// sandboxed lists the directories that systemd/trinas.service hides, replaces with temporary ones
// or makes read-only, and those that a reboot empties.
func sandboxed() []string {
	return []string{"/boot", "/dev", "/efi", "/etc", "/home", "/proc", "/root", "/run", "/sys", "/tmp", "/usr", "/var/tmp"}
}

func checkSandbox(dir string) error {
	for _, top := range sandboxed() {
		if within(dir, top) || within(resolve(dir), top) {
			return fmt.Errorf("trinas.service cannot keep data in %s: mount the disk elsewhere, such as at /srv/trinas", top)
		}
	}
	return nil
}

// CheckPlace returns why trinas.service cannot have a data directory at that path.
func CheckPlace(dir string) error { return cmp.Or(checkSandbox(dir), datadir.LookForDisk(dir)) }

// grant calls h.Grant, if there is one and the directory's disk is mounted.
func (h Host) grant(dir string, create bool) error {
	if h.Grant == nil || datadir.LookForDisk(dir) != nil {
		return nil
	}
	return h.Grant(dir, create)
}

// RenewAccess gets access to a log device that was mounted in the data directory after the agent's start.
func (h Host) RenewAccess() error {
	if err := h.grant(h.Config.DataDir, false); err != nil {
		return fmt.Errorf("data directory %s: %w", h.Config.DataDir, err)
	}
	return nil
}

// checkPath returns why the agent cannot keep data at a path, whatever is there.
func (h Host) checkPath(dir string) error {
	if !filepath.IsAbs(dir) || !utf8.ValidString(dir) || strings.ContainsFunc(dir, unicode.IsControl) {
		return errors.New("it must be an absolute path in UTF-8, without control characters: choose another")
	}
	if m, ok := h.Machine.MountOf(dir); ok && filesystem.Remote(m.Type) {
		return fmt.Errorf("it is on %s: choose a disk of this node", m.Type)
	}
	if err := checkSandbox(dir); err != nil && h.ConfigFile == config.Path {
		return err
	}
	return nil
}

// checkNewDir returns why dir cannot become the data directory or a pool. It may be missing, but not its
// parent, which could be a disk that is not mounted.
func (h Host) checkNewDir(dir string) error {
	if err := h.checkPath(dir); err != nil {
		return err
	}
	info, err := os.Stat(dir)
	if errors.Is(err, syscall.ENOTDIR) || err == nil && !info.IsDir() {
		return errors.New("it is not a directory: choose another")
	}
	if err == nil {
		if refused := h.grant(dir, false); refused != nil && len(entriesOf(dir)) > 0 {
			return cmp.Or(checkEmpty(dir), refused)
		} else if _, err := os.ReadDir(dir); refused != nil && errors.Is(err, fs.ErrPermission) {
			return fmt.Errorf("%w; if it holds a node, and this host was reinstalled, run trinas node resume %s instead", refused, dir)
		} else if refused != nil {
			return refused
		}
		info, err = os.Stat(dir)
	}
	if missing := (*datadir.Missing)(nil); errors.As(datadir.Look(dir, true), &missing) {
		return fmt.Errorf("%s: %s", missing.Cause, missing.Do)
	}
	if err == nil && int(info.Sys().(*syscall.Stat_t).Uid) != os.Geteuid() {
		return cmp.Or(checkEmpty(dir), fmt.Errorf("it belongs to another user: run chown %d on it", os.Geteuid()))
	}
	if err == nil {
		return checkEmpty(dir)
	}
	if _, err := os.Stat(filepath.Dir(dir)); err != nil {
		return fmt.Errorf("%s does not exist: mount the data disk there", filepath.Dir(dir))
	}
	return nil
}

// checkEmpty refuses a directory with other content than a new file system or an interrupted
// attempt leaves. trinas uses common names there, such as log, and deletes them in a wipe.
func checkEmpty(dir string) error {
	if m, _ := replica.Inspect(disk.OS(dir)); m.Node != "" {
		return fmt.Errorf("it holds node %s of cluster %s: %s; otherwise see trinas wipe --help", m.Node, m.Cluster, ResumeAdvice(dir))
	}
	if hasIdentity(dir) { // of another user
		return fmt.Errorf("it holds a node: %s; otherwise see trinas wipe --help", ResumeAdvice(dir))
	}
	if left, err := replica.Leftovers(disk.OS(dir)); left || err != nil {
		return err
	}
	names := entriesOf(dir)
	if slices.Equal(names, []string{replica.LogDir}) { // the mount point of a log device
		if info, err := os.Stat(filepath.Join(dir, replica.LogDir)); err == nil && info.IsDir() {
			names = entriesOf(filepath.Join(dir, replica.LogDir))
		}
	}
	if len(names) > 0 {
		return fmt.Errorf("it is not empty (it has %q): choose a new directory, such as %s", names[0], filepath.Join(dir, "trinas"))
	}
	return nil
}

// entriesOf lists a directory without the entries that file systems create.
func entriesOf(dir string) []string {
	names, _ := disk.OS(dir).List(".") // creating files there reports the error
	return slices.DeleteFunc(names, func(name string) bool { return name == "lost+found" || name == ".zfs" })
}

// claimedDir is a new data directory that this process has locked.
type claimedDir struct {
	path    string
	created bool
	lock    *datadir.Lock
}

// claim creates dir if it is missing, locks it, and tests that it can hold sparse files.
func claim(dir string) (*claimedDir, error) {
	c := &claimedDir{path: dir}
	err := os.Mkdir(dir, 0o700)
	if c.created = err == nil; c.created {
		err = disk.OS(filepath.Dir(dir)).SyncDir(".")
	}
	if err == nil || errors.Is(err, fs.ErrExist) {
		c.lock, err = datadir.Exclusive(dir)
	}
	if err == nil {
		err = punchHole(dir)
	}
	if err != nil {
		c.abandon()
		return nil, fmt.Errorf("%w: choose an unused directory on a writable ext4, XFS, ZFS or btrfs", err)
	}
	return c, nil
}

func punchHole(dir string) error {
	f, err := os.CreateTemp(dir, ".probe-")
	if err != nil {
		return err
	}
	defer f.Close()
	if err := os.Remove(f.Name()); err != nil {
		return err
	}
	if err := unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 0, disk.BlockBytes); err != nil {
		return fmt.Errorf("%s cannot hold sparse files: %w", dir, err)
	}
	return nil
}

// abandon undoes claim. A directory that is not empty stays.
func (c *claimedDir) abandon() {
	if c.created {
		_ = os.Remove(c.path)
	}
	if c.lock != nil {
		_ = c.lock.Release() // closing a directory loses nothing
	}
}

// Adopt makes dir, which Plan has chosen, this host's data directory: it creates, locks and durably
// records it. That comes before the node gets its identity, so that no crash leaves an identity
// that the agent cannot find. undo reverts all of it.
func (h Host) Adopt(dir string) (lock *datadir.Lock, undo func() error, err error) {
	before, err := config.LoadChoice(h.ConfigFile)
	if err != nil {
		return nil, nil, err
	}
	if err := h.grant(dir, true); err != nil {
		return nil, nil, fmt.Errorf("data directory %s: %w", dir, err)
	}
	claimed, err := claim(dir)
	if err != nil {
		return nil, nil, err
	}
	undo = func() error {
		err := before.Save()
		claimed.abandon()
		return err
	}
	if err := (config.Choice{File: before.File, DataDir: dir, InsteadOf: before.InsteadOf}).Save(); err != nil {
		_ = undo() // it fails for the same reason
		return nil, nil, err
	}
	return claimed.lock, undo, nil
}

// Look is datadir.Look for the host's data directory. It also recognizes an interrupted move, and
// names the file that has chosen a missing directory.
func (h Host) Look() error {
	dir := h.Config.DataDir
	if err := h.grant(dir, dir == h.DefaultDir); err != nil {
		return &datadir.Missing{Dir: dir, Cause: "the agent cannot get access to it", Do: err.Error()}
	}
	err := datadir.Look(dir, dir == h.DefaultDir)
	if err == nil && !replica.Retired(disk.OS(dir)) {
		return nil
	}
	var choice config.Choice
	if h.ConfigFile != "" {
		choice, _ = config.LoadChoice(h.ConfigFile) // it only improves the message
	}
	if err == nil {
		return &datadir.Missing{Dir: dir, Cause: "the node was being moved to another directory", Do: finishMove(choice)}
	}
	if missing := (*datadir.Missing)(nil); errors.As(err, &missing) && choice.DataDir == dir && choice.Redirects() {
		missing.Do += fmt.Sprintf(" (%s names this directory)", choice.Source())
	}
	return err
}

// finishMove says what to do about a retired data directory.
func finishMove(c config.Choice) string {
	if c.MovingTo == "" {
		return "set data_dir in trinas.toml to that directory, and restart the agent"
	}
	return "stop the agent, and complete the move with trinas node move-data " + c.MovingTo
}
