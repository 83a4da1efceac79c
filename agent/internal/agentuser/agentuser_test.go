package agentuser

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"trinas/agent/config"
	"trinas/test/need"
)

const agentID, earlierAgentID = 61001, 61002

func TestMain(m *testing.M) {
	need.PrivateMounts()
	os.Exit(m.Run())
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newHost hides some directories of this machine behind empty ones. It returns the state directory, which belongs
// to owner, and which also stands for the agent's socket.
func newHost(t *testing.T, owner int) string {
	need.Root(t, "to change owners")
	for _, dir := range []string{"/srv", "/boot", "/var/lib"} {
		if err := syscall.Mount(t.TempDir(), dir, "", syscall.MS_BIND, ""); err != nil {
			need.Unavailable(t, "no bind mounts: %v", err)
		}
		t.Cleanup(func() { must(t, syscall.Unmount(dir, 0)) })
	}
	makeDir(t, config.Default().StateDir, owner)
	return config.Default().StateDir
}

func makeDir(t *testing.T, dir string, owner int) {
	must(t, os.Mkdir(dir, 0o700))
	must(t, os.Chown(dir, owner, owner))
}

func ownerOf(t *testing.T, path string) int {
	var stat syscall.Stat_t
	must(t, syscall.Stat(path, &stat))
	return int(stat.Uid)
}

// Goal: the agent gets a directory only where it can use one, and keeps it only if the command succeeds.
func TestOffer(t *testing.T) {
	for name, c := range map[string]struct {
		dir                  string
		result               error
		agent, during, after int
	}{
		"accepted":            {"/srv/data", nil, agentID, agentID, agentID},
		"refused":             {"/srv/data", errors.New("refused"), agentID, agentID, 0},
		"the agent is root":   {"/srv/data", nil, 0, 0, 0},
		"outside its sandbox": {"/boot/data", nil, agentID, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			socket, during := newHost(t, c.agent), -1
			makeDir(t, c.dir, 0)
			err := Offer(socket, c.dir, func() error {
				during = ownerOf(t, c.dir)
				return c.result
			})
			if after := ownerOf(t, c.dir); err != c.result || during != c.during || after != c.after {
				t.Errorf("the owner is %d and then %d, want %d and %d: %v", during, after, c.during, c.after, err)
			}
		})
	}
}

// Goal: after a reinstallation with another user ID, the agent gets its pool back.
func TestOfferPool(t *testing.T) {
	const pool = "/srv/hdd/pool-hdd-0123abcd-1-89abcdef"
	socket, owner := newHost(t, agentID), -1
	makeDir(t, filepath.Dir(pool), earlierAgentID)
	makeDir(t, pool, earlierAgentID)
	must(t, OfferPool(socket, filepath.Dir(pool), func() error {
		owner = ownerOf(t, pool)
		return nil
	}))
	if owner != agentID {
		t.Errorf("the pool belongs to user %d", owner)
	}
}

// Goal: a command works on the service's files as the service's user, and on those of another configuration as root.
func TestDo(t *testing.T) {
	newHost(t, agentID)
	for configPath, want := range map[string]int{config.Path: agentID, "/srv/other.toml": 0} {
		user := -1
		must(t, Do(configPath, config.Default(), "", func() error {
			user = os.Geteuid()
			return nil
		}))
		if user != want || os.Geteuid() != 0 {
			t.Errorf("%s: the command runs as user %d and ends as %d, want %d and 0", configPath, user, os.Geteuid(), want)
		}
	}
}
