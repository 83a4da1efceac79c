// Package agentuser decides which files root's commands give to the user of trinas.service, and when they act as
// that user. Package grant does the work.
//
// It must never leave a file to root that the agent needs at its next start. Floor 7.
package agentuser

import (
	"path/filepath"

	"trinas/agent/config"
	"trinas/agent/datadir"
	"trinas/agent/drill"
	"trinas/agent/internal/alert"
	"trinas/agent/internal/grant"
	"trinas/agent/internal/setup"
	"trinas/agent/internal/space"
	"trinas/agent/journal"
	"trinas/replica"
)

// Policy returns what the helper may give to the user of trinas.service.
func Policy() (grant.Policy, error) {
	user, err := grant.Lookup()
	if err != nil {
		return grant.Policy{}, err
	}
	return PolicyFor(user)
}

// PolicyFor is Policy for a user that is known.
func PolicyFor(user grant.User) (grant.Policy, error) {
	cfg, err := config.LoadFile(config.Path, true)
	return grant.Policy{User: user, Config: cfg, Entries: append(replica.DataEntries(), OwnFiles()...)}, err
}

// eachServiceDir calls do for the directories that the Helper gives to trinas.service.
func eachServiceDir(do func(grant.Policy, string) error) error {
	policy, err := Policy()
	if err != nil {
		return err
	}
	cfg, err := config.Load(config.Path, true)
	if err != nil {
		return err
	}
	if err := do(policy, cfg.DataDir); err != nil || cfg.StateDir == config.Default().StateDir {
		return err
	}
	return do(policy, cfg.StateDir)
}

// Share prepares an upgrade while an older agent runs as root.
func Share() error { return eachServiceDir(grant.Policy.Share) }

// TakeBack prepares a downgrade to a release whose agent runs as root.
func TakeBack() error {
	if err := eachServiceDir(grant.Policy.TakeBack); err != nil {
		return err
	}
	// systemd changes the owner of the unit's own directories only for a unit with a user.
	for _, dir := range []string{config.Default().StateDir, filepath.Dir(config.Socket)} {
		if err := (grant.Policy{Config: config.Config{StateDir: dir}}).TakeBack(dir); err != nil {
			return err
		}
	}
	return config.MoveChoiceBack()
}

// Do calls do as the user of trinas.service, if that is whose configuration the command has
// read. newDir, if not "", is offered to that user first.
func Do(configPath string, cfg config.Config, newDir string, do func() error) error {
	user, ok := grant.OwnerOf(config.Default().StateDir)
	if !ok || filepath.Clean(configPath) != config.Path {
		return do()
	}
	// Some files are root's if root has run the agent. do reports a directory that is in use or unusable.
	if lock, err := datadir.Exclusive(cfg.DataDir); err == nil {
		if policy, err := PolicyFor(user); err == nil {
			_ = policy.Give(cfg.DataDir)
		}
		_ = lock.Release()
	}
	return withOffer(user, newDir, func() error { return user.Do(do) })
}

// Offer calls do, which tells the agent at socket to use dir, after it has given dir to the agent's user.
func Offer(socket, dir string, do func() error) error {
	if user, ok := grant.OwnerOf(socket); ok {
		return withOffer(user, dir, do)
	}
	return do()
}

// OfferPool is Offer for the directory of a pool, which may have that pool's files already.
func OfferPool(socket, dir string, do func() error) error {
	if user, ok := grant.OwnerOf(socket); ok && dir != "" {
		if err := user.GivePool(dir); err != nil {
			return err
		}
	}
	return Offer(socket, dir, do)
}

func withOffer(user grant.User, dir string, do func() error) error {
	if dir == "" || setup.CheckPlace(dir) != nil {
		return do()
	}
	withdraw := user.Offer(dir)
	err := do()
	if err != nil {
		withdraw()
	}
	return err
}

// OwnFiles are what the agent itself keeps in the data directory, or while it is diskless in the
// state directory. debian/trinas.postrm has them too.
func OwnFiles() []string {
	return append(journal.KeptNames(), drill.StateName, alert.StateName, space.HistoryFile)
}
