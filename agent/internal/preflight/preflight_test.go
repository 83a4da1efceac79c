package preflight

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"trinas/agent/config"
	"trinas/agent/internal/grant"
	"trinas/replica"
	"trinas/replica/disk"
	"trinas/test/need"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// nobody is the user that tests become if they run as root.
const nobody = 65534

// asUser calls do without root's rights, with a directory that belongs to that user.
func asUser(t *testing.T, do func(top string)) {
	top, err := os.MkdirTemp("", "preflight")
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(top) })
	if os.Geteuid() != 0 {
		do(top)
		return
	}
	must(t, os.Chown(top, nobody, nobody))
	must(t, grant.User{UID: nobody, GID: nobody}.Do(func() error { do(top); return nil }))
}

// newNode creates node n1 in dir.
func newNode(t *testing.T, dir string) config.Config {
	t.Helper()
	must(t, os.MkdirAll(dir, 0o700))
	_, err := replica.Init(replica.Options{Disk: disk.OS(dir), Advertise: "127.0.0.1:7370", SegmentBytes: 16 << 20, Log: slog.New(slog.DiscardHandler)}, "home", "n1")
	must(t, err)
	c := config.Default()
	c.DataDir, c.StateDir = dir, ""
	return c
}

// expect fails unless the fault has the text. "" expects none.
func expect(t *testing.T, what string, c config.Config, scope Scope, want string) {
	t.Helper()
	fault := Run(Subject{Load: func() (config.Config, error) { return c, nil }, InUnit: true}, scope)
	if (fault == nil) != (want == "") || fault != nil && !strings.Contains(fault.Cause+"; "+fault.Next+"\n", want) {
		t.Errorf("%s: the fault is %+v, want %q", what, fault, want)
	}
}

// Goal: a valid configuration that would lose the node is a fault, but only if the node has that to lose.
func TestRun_Configuration(t *testing.T) {
	asUser(t, func(top string) {
		good, empty := newNode(t, filepath.Join(top, "data")), filepath.Join(top, "empty")
		must(t, os.Mkdir(empty, 0o700))
		for _, c := range []struct {
			what   string
			change func(*config.Config)
			scope  Scope
			want   string
		}{
			{"no change", func(*config.Config) {}, Member, ""},
			{"another name", func(c *config.Config) { c.Node = config.Node{Name: "n2", Given: true} }, Member, `set node.name to "n1"`},
			{"a foreign address", func(c *config.Config) { c.Peer.Listen = "203.0.113.77:7370" }, Member, "does not have that address"},
			{"a missing directory", func(c *config.Config) { c.DataDir += "x" }, Member, "it does not exist"},
			{"the same, and the disk is not asked", func(c *config.Config) { c.DataDir += "x" }, ConfigOnly, ""},
			{"an empty directory", func(c *config.Config) { c.DataDir = empty }, Member, "does not hold this node"},
			{"the same, for a new node", func(c *config.Config) { c.DataDir = empty }, AnyNode, ""},
			{"diskless without a state directory", func(*config.Config) {}, Diskless, "state_dir is empty"},
			{"diskless with an empty one", func(c *config.Config) { c.StateDir = empty }, Diskless, "holds no node"},
		} {
			changed := good
			c.change(&changed)
			expect(t, c.what, changed, c.scope, c.want)
		}
	})
}

// Goal: the advice names the directory that keeps the user out, also behind a link.
func TestRun_Access(t *testing.T) {
	asUser(t, func(top string) {
		parent, link := filepath.Join(top, "disk"), filepath.Join(top, "link")
		c := newNode(t, filepath.Join(parent, "a", "data"))
		linked := c
		linked.DataDir = link
		must(t, os.Symlink("disk/a/data", link), os.Chmod(parent, 0o600))
		expect(t, "a closed parent", c, Member, "may not enter "+parent+",")
		expect(t, "behind a link", linked, Member, "may not enter "+parent+",")
		must(t, os.Chmod(parent, 0o100), os.Chmod(c.DataDir, 0o500))
		expect(t, "not writable", c, Member, "chmod u+rwX "+c.DataDir+"\n")
		must(t, os.Chmod(c.DataDir, 0o700))
		expect(t, "corrected", linked, Member, "")
		must(t, os.Chmod(parent, 0o700))
	})
}

// Goal: a relative link to the log device is reported before a restart makes the node diskless.
func TestRun_RelativeLogLink(t *testing.T) {
	asUser(t, func(top string) {
		c, device := newNode(t, filepath.Join(top, "data")), filepath.Join(top, "device")
		link := filepath.Join(c.DataDir, replica.LogDir)
		must(t, os.Rename(link, device), os.Symlink("../device", link))
		expect(t, "writable, as with a drop-in", c, Member, "")
		must(t, os.Chmod(device, 0o500))
		expect(t, "read-only, as in the sandbox", c, Member, "ln -sfn "+device+" "+link)
		must(t, os.Chmod(device, 0o700))
	})
}

// Goal: root's files are no fault as long as the start gives them to the user.
func TestRun_RootsFiles(t *testing.T) {
	need.Root(t, "to create root's files")
	var top string
	asUser(t, func(dir string) { top = dir })
	c := newNode(t, filepath.Join(top, "data"))
	check := func(what, want string) {
		asUser(t, func(string) { expect(t, what, c, Member, want) })
	}
	check("all are root's", "")
	must(t, os.Chown(c.DataDir, nobody, 0))
	check("root's agent has run", "")
	must(t, os.Chown(filepath.Join(c.DataDir, "node.json"), nobody, 0), os.MkdirAll(filepath.Join(c.DataDir, "cluster"), 0o700))
	check("an interrupted upgrade has not reached the cluster's state", "")
	must(t, filepath.WalkDir(c.DataDir, func(path string, _ os.DirEntry, _ error) error { return os.Chown(path, nobody, nobody) }))
	segment := filepath.Join(c.DataDir, replica.LogDir, "0000000009.wal")
	must(t, os.WriteFile(segment, nil, 0o600))
	check("one file deep in the user's directory", segment+": permission denied")
}

// Goal: the running agent reports a mistake with its node as the object, until it is corrected.
func TestWatcher(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w Watcher
		results := make(chan error, 1)
		go w.Run(t.Context(), "n1", Subject{Load: func() (config.Config, error) { return config.Default(), <-results }}, ConfigOnly)
		for _, err := range []error{errors.New("unknown key"), nil} {
			results <- err
			synctest.Sleep(watchInterval)
			health := replica.ClusterHealth{}
			for _, p := range w.Problems() {
				health.Muted = append(health.Muted, replica.MutedProblem{Problem: p})
			}
			p, found := Reported(health, "n1")
			_, elsewhere := Reported(health, "n2")
			if found != (err != nil) || elsewhere || found && !strings.HasSuffix(p.Text, ": unknown key") {
				t.Errorf("after %v: %+v", err, health)
			}
		}
	})
}

// Goal: a peer.advertise that was copied from another node is a fault. One behind NAT is not.
func TestCheckIdentity_Advertise(t *testing.T) {
	member := replica.Membership{ID: 2, Node: "n2", Members: []replica.Member{
		{ID: 1, Name: "n1", Address: "203.0.113.1:7370"}, {ID: 2, Name: "n2", Address: "203.0.113.2:7370"}}}
	for address, isFault := range map[string]bool{"203.0.113.1:7370": true, "203.0.113.2:7370": false, "203.0.113.9:7370": false, "": false} {
		c := config.Default()
		if c.Peer.Advertise = address; (checkIdentity(c, member) != nil) != isFault {
			t.Errorf("%q: %+v", address, checkIdentity(c, member))
		}
	}
}
