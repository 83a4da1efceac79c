package grant

import (
	"io/fs"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"trinas/agent/config"
	"trinas/replica"
	"trinas/test/need"
)

var agent = User{61001, 61002}

// machine is a file tree that stands for a host. A name that ends in a slash is a directory.
type machine struct {
	Policy
	t testing.TB
}

func newMachine(t testing.TB, names ...string) machine {
	t.Helper()
	need.Root(t, "to change owners")
	m := machine{Policy{User: agent, Config: config.Default(), Entries: replica.DataEntries(), root: t.TempDir()}, t}
	m.add(append(names, "run/", "var/lib/", "etc/shadow")...)
	return m
}

func (m machine) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m machine) add(names ...string) {
	m.t.Helper()
	for _, name := range names {
		m.must(os.MkdirAll(filepath.Dir(m.root+"/"+name), 0o700))
		if !strings.HasSuffix(name, "/") {
			m.must(os.WriteFile(m.root+"/"+name, nil, 0o600))
		}
	}
}

// given lists what the agent's user owns.
func (m machine) given() string {
	var names []string
	m.must(filepath.Walk(m.root, func(path string, info fs.FileInfo, err error) error {
		if err == nil && ownerOf(info).UID == agent.UID {
			names = append(names, strings.TrimPrefix(path, m.root+"/"))
		}
		return err
	}))
	return strings.Join(names, " ")
}

func (m machine) helper() *Helper {
	return &Helper{Policy: func() (Policy, error) { return m.Policy, nil }, Log: slog.New(slog.DiscardHandler)}
}

func (m machine) ask(r request) error {
	h := m.helper()
	defer h.finishing.Wait()
	socket, err := h.carryOut(r, func(*os.File) error { return nil })
	if socket != nil {
		socket.Close()
	}
	return err
}

func TestHelper_Directories(t *testing.T) {
	for _, c := range []struct{ path, want string }{
		{"/var/lib/trinas", "var/lib/trinas"},
		{"/srv/trinas", "srv/trinas srv/trinas/log"},
		{"/srv/trinas-2", "srv/trinas-2"},
		{"/opt/old", "opt/old opt/old/node.json opt/old/volumes opt/old/volumes/7"},
		{"/srv", ""}, {"/", ""}, {"/srv/empty", ""}, {"/srv/new", ""}, {"/srv/trinas-backup", ""}, {"/srv/public", ""},
		{"/etc/cron.d", ""}, {"/etc/trinas.d", ""}, {"/var/lib/vz/trinas", ""}, {"/srv/../etc/cron.d", ""}, {"srv/trinas", ""},
		{"/srv/trinas-link", ""}, {"/srv/trinas-link/trinas", ""}, {"/none/trinas", ""},
	} {
		m := newMachine(t, "etc/cron.d/", "var/lib/vz/", "srv/empty/", "srv/trinas/lost+found/", "srv/trinas/log/", "srv/trinas-backup/script",
			"srv/public/node.json", "opt/old/node.json", "opt/old/volumes/7", "opt/old/notes")
		m.must(os.Symlink(m.root+"/etc/cron.d", m.root+"/srv/trinas-link"))
		m.must(os.Chmod(m.root+"/srv/public", 0o777))
		err := m.ask(request{Do: "directory", Path: c.path, Create: true})
		if got := m.given(); got != c.want || (err == nil) != (c.want != "") {
			t.Errorf("%s: the agent has %q, want %q: %v", c.path, got, c.want, err)
		}
	}
}

func TestHelper_FollowsNoLinks(t *testing.T) {
	m := newMachine(t, "srv/d/node.json", "srv/d/volumes/", "etc/cron.d/", "ssd/segment")
	for name, target := range map[string]string{"cluster": "/etc", "volumes/7": "/etc/shadow", "log": "/etc/cron.d"} {
		m.must(os.Symlink(m.root+target, m.root+"/srv/d/"+name))
		m.must(os.Lchown(m.root+"/srv/d/"+name, agent.UID+1, 0))
	}
	m.must(unix.Mkfifo(m.root+"/srv/d/ballast", 0o600))
	ask := request{Do: "directory", Path: "/srv/d"}
	const own = "srv/d srv/d/node.json srv/d/volumes"
	if err := m.ask(ask); err != nil || m.given() != own {
		t.Errorf("the agent has %q: %v", m.given(), err)
	}

	m.must(os.Link(m.root+"/etc/shadow", m.root+"/srv/d/votes"))
	if err := m.ask(ask); err == nil || m.given() != own {
		t.Errorf("with a hard link the agent has %q: %v", m.given(), err)
	}

	m.must(os.Remove(m.root + "/srv/d/votes"))
	m.must(os.Remove(m.root + "/srv/d/log"))
	m.must(os.Symlink(m.root+"/ssd", m.root+"/srv/d/log"))
	if err := m.ask(ask); err != nil || m.given() != own+" ssd ssd/segment" {
		t.Errorf("with root's link to the log the agent has %q: %v", m.given(), err)
	}
}

// An older agent keeps its access during Share. The last pass finds its newest files, and reads no other directory.
func TestUpgrade(t *testing.T) {
	const top, objects = "var/lib/trinas", "var/lib/trinas/volumes/7/objects/"
	m := newMachine(t, top+"/node.json", objects+"00/a", objects+"01/b")
	m.must(m.Share("/" + top))
	info, err := os.Stat(m.root + "/" + objects + "00/a")
	if err != nil || ownerOf(info) != (User{agent.UID, 0}) || info.Mode() != 0o660 {
		t.Fatalf("a shared file has the mode %v and the owner %v: %v", info.Mode(), ownerOf(info), err)
	}
	m.add(objects+"01/new", objects+"02/new")
	m.must(os.Chown(m.root+"/"+objects+"00/a", 0, 0)) // this reveals whether its directory is read
	m.must(m.ask(request{Do: "directory", Path: "/" + top}))
	if got := m.given(); !strings.Contains(got, "01/new") || !strings.Contains(got, "02/new") || strings.Contains(got, "00/a") {
		t.Errorf("after the upgrade the agent has %q", got)
	}
	if info, err = os.Stat(m.root + "/" + top); err != nil || ownerOf(info) != agent || info.Mode().Perm() != 0o700 {
		t.Errorf("the directory has the mode %v and the owner %v: %v", info.Mode(), ownerOf(info), err)
	}

	m.must(NoteRootUse(m.root + "/" + top))
	m.add(objects + "00/by-hand")
	m.must(m.ask(request{Do: "directory", Path: "/" + top}))
	if got := m.given(); !strings.Contains(got, "00/by-hand") {
		t.Errorf("after root's run the agent has %q", got)
	}

	if err := m.TakeBack("/" + top); err != nil || m.given() != "" {
		t.Errorf("after a downgrade the user has %q: %v", m.given(), err)
	}
}

func TestOffer(t *testing.T) {
	m := newMachine(t, "srv/empty/", "srv/full/file")
	for name, want := range map[string]string{"new": "srv/new", "empty": "srv/empty", "full": ""} {
		withdraw := agent.Offer(m.root + "/srv/" + name)
		if got := m.given(); got != want {
			t.Errorf("%s: the agent has %q, want %q", name, got, want)
		}
		if withdraw(); m.given() != "" {
			t.Errorf("%s: the agent keeps %q", name, m.given())
		}
	}
}

func TestClient_Listen(t *testing.T) {
	m := newMachine(t)
	m.Config.NBD.Socket = "/run/disks"
	socket, err := net.Listen("unix", m.root+"/s")
	m.must(err)
	defer socket.Close()
	go func() { _ = m.helper().Serve(socket) }()
	client := Client(m.root + "/s")
	if _, err := client.Listen("/etc/shadow"); err == nil {
		t.Error("a socket has replaced a file that trinas.toml does not name")
	}
	l, err := client.Listen("/run/disks")
	m.must(err)
	defer l.Close()
	conn, err := net.Dial("unix", m.root+"/run/disks")
	m.must(err)
	defer conn.Close()
	if conn, err = l.Accept(); err != nil || conn.Close() != nil {
		t.Error(err)
	}
}

func TestMakeWritable(t *testing.T) {
	m := newMachine(t, "srv/trinas/", "srv/other/")
	sandbox := exec.Command("sh", "-c", `mount -o bind,ro "$0" "$0" && echo && read -r line; touch "$0/trinas/a" "$0/other/a"`, m.root+"/srv")
	sandbox.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
	proceed, _ := sandbox.StdinPipe()
	ready, _ := sandbox.StdoutPipe()
	if err := sandbox.Start(); err != nil {
		need.Unavailable(t, "no mount namespace: %v", err)
	}
	_, err := ready.Read(make([]byte, 1))
	m.must(err)
	dir, err := m.open("/srv/trinas", false)
	m.must(err)
	defer dir.Close()
	if err := makeWritable(sandbox.Process.Pid, dir); err != nil {
		t.Error(err)
	}
	proceed.Close()
	_ = sandbox.Wait() // one of the files fails
	if got, _ := filepath.Glob(m.root + "/srv/*/a"); len(got) != 1 || got[0] != m.root+"/srv/trinas/a" {
		t.Errorf("the sandbox could write %q", got)
	}
}

// Whatever the agent asks for, it gets nothing that was there before, and nothing in the system's directories.
func FuzzHelper(f *testing.F) {
	for _, path := range []string{"/etc", "/etc/cron.d", "/etc/trinas", "/srv/link", "/srv/link/trinas", "/srv/trinas/../data", "/srv/trinas", "/run/trinas-nbd.sock", "/\x00"} {
		f.Add("directory", path, true)
		f.Add("listen", path, false)
	}
	f.Fuzz(func(t *testing.T, do, path string, create bool) {
		m := newMachine(t, "etc/cron.d/", "srv/data/file", "srv/empty/", "usr/lib/")
		m.must(os.Symlink(m.root+"/etc/cron.d", m.root+"/srv/link"))
		_ = m.ask(request{Do: do, Path: path, Create: create})
		given := m.given()
		if given != "" && (!strings.Contains(filepath.Base(given), "trinas") || strings.HasPrefix(given, "etc/") || strings.HasPrefix(given, "usr/")) {
			t.Errorf("the agent has %q", given)
		}
	})
}
