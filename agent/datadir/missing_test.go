package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"trinas/test/need"

	"github.com/coreos/go-systemd/v22/unit"
	"golang.org/x/sys/unix"
)

// host is a machine's /etc, /run and /proc, and a directory for its disks.
type host struct {
	*testing.T
	root, disks string
}

func newHost(t *testing.T) host {
	h := host{t, t.TempDir(), t.TempDir()}
	h.mount("/", "ext4")
	return h
}

func (h host) write(path, text string) {
	h.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		h.Fatal(err)
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		h.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteString(text); err != nil {
		h.Fatal(err)
	}
}

func (h host) mount(at, kind string) {
	h.Helper()
	h.write(filepath.Join(h.root, "proc/self/mounts"), "disk "+strings.ReplaceAll(at, " ", `\040`)+" "+kind+" rw 0 0\n")
}

func (h host) make(dir string) string {
	h.Helper()
	if err := os.MkdirAll(dir, 0o755); err != nil {
		h.Fatal(err)
	}
	return dir
}

// unitOf is the path of a disk's mount unit, below a directory of units.
func (h host) unitOf(folder, at string) string {
	return filepath.Join(h.root, folder, unit.UnitNamePathEscape(at)+".mount")
}

// Goal: a directory is taken for the data only when every disk that is to be there is, and it is made by nobody but who may.
func TestLook(t *testing.T) {
	const generated, own = "run/systemd/generator", "etc/systemd/system"
	tests := []struct {
		name    string
		prepare func(h host) (dir string)
		mayMake bool
		want    string // of the error; "": none
	}{
		{"it is there", func(h host) string { return h.make(h.disks + "/d") }, false, ""},
		{"a typing error, or a pool that is not imported", func(h host) string { return h.disks + "/d" }, false, "does not exist: mount its disk"},
		{"the default", func(h host) string { return h.disks + "/d" }, true, ""},
		{"a disk of /etc/fstab that is not mounted", func(h host) string {
			h.write(h.unitOf(generated, h.disks+"/d"), "[Mount]\n")
			return h.make(h.disks + "/d")
		}, false, "its disk is not mounted"},
		{"a relative path to such a disk", func(h host) string {
			h.write(h.unitOf(generated, h.disks+"/d"), "[Mount]\n")
			h.Chdir(h.disks)
			return h.make("d")
		}, false, "its disk is not mounted"},
		{"also for the default", func(h host) string {
			h.write(h.unitOf(generated, h.disks+"/d"), "[Mount]\n")
			return h.disks + "/d"
		}, true, "its disk is not mounted"},
		{"a directory on a disk with a unit of the admin's", func(h host) string {
			h.write(h.unitOf(own, h.disks+"/a b"), "[Mount]\n")
			return h.make(h.disks + "/a b/trinas")
		}, false, "/a b yet: systemctl status "},
		{"it is mounted", func(h host) string {
			h.write(h.unitOf(own, h.disks+"/a b"), "[Mount]\n")
			h.mount(h.disks+"/a b", "xfs")
			return h.make(h.disks + "/a b/trinas")
		}, false, ""},
		{"it would be mounted when it is used", func(h host) string {
			h.write(h.unitOf(generated, h.disks+"/d"), "[Mount]\n")
			h.mount(h.disks+"/d", "autofs")
			return h.make(h.disks + "/d")
		}, false, "its disk is not mounted"},
		{"a link to a disk that is not mounted", func(h host) string {
			h.write(h.unitOf(generated, h.disks+"/d"), "[Mount]\n")
			if err := os.Symlink("d/trinas", h.disks+"/link"); err != nil {
				h.Fatal(err)
			}
			return h.disks + "/link"
		}, false, "its disk is not mounted"},
		{"the unit is masked", func(h host) string {
			h.make(filepath.Dir(h.unitOf(own, h.disks)))
			if err := os.Symlink("/dev/null", h.unitOf(own, h.disks)); err != nil {
				h.Fatal(err)
			}
			return h.disks
		}, false, ""},
		{"a package offers a unit", func(h host) string {
			h.write(h.unitOf("usr/lib/systemd/system", h.disks), "[Mount]\n")
			return h.disks
		}, false, ""},
		{"it is no directory that can be opened", func(h host) string {
			h.write(h.disks+"/file", "")
			return h.disks + "/file/d"
		}, true, "not a directory"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			h := newHost(t)
			dir := tt.prepare(h)
			err := look(h.root, dir, tt.mayMake)
			missing := (*Missing)(nil)
			switch {
			case tt.want == "" && err != nil:
				t.Error(err)
			case tt.want != "" && (!errors.As(err, &missing) || missing.Dir != dir || missing.Do == "" || !strings.Contains(err.Error(), tt.want)):
				t.Errorf("got %v, want %q", err, tt.want)
			}
		})
	}
}

// Goal: files that a copy has given to somebody else are named, with the command that takes them back. Method: as in the agent's unit, root
// has no right to pass over owners; the thread that has given it up ends with the test.
func TestLook_Foreign(t *testing.T) {
	need.Root(t, "to give files away")
	h := newHost(t)
	dir := h.make(h.disks + "/d")
	h.write(dir+"/identity.json", "{}")
	got := make(chan [3]error)
	go func() {
		runtime.LockOSThread()
		var errs [3]error
		head, none := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, [2]unix.CapUserData{}
		none[0].Permitted, none[0].Effective = 1<<unix.CAP_CHOWN, 1<<unix.CAP_CHOWN
		if errs[0] = unix.Capset(&head, &none[0]); errs[0] == nil {
			errs[0] = look(h.root, dir, false)
		}
		for i, path := range []string{dir + "/identity.json", dir} {
			errs[i+1] = errors.Join(os.Chmod(path, 0o700), os.Chown(path, 4711, 4711), look(h.root, dir, false))
		}
		got <- errs
	}()
	errs := <-got
	if errs[0] != nil {
		t.Error(errs[0])
	}
	for i, path := range []string{dir + "/identity.json", dir} {
		if err := errs[i+1]; err == nil || !strings.Contains(err.Error(), path+" belongs to user 4711") || !strings.Contains(err.Error(), "chown -R 0:0 "+dir) {
			t.Errorf("%s given away: %v", path, err)
		}
	}
}

// Goal: a disk that is mounted over the directory is noticed. Method: another directory at the same path is as good.
func TestLock_Covered(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "d")
	for _, d := range []string{dir, dir + "-disk"} {
		if err := os.Mkdir(d, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	lock, err := Exclusive(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Release()
	if lock.Covered(dir) {
		t.Error("covered by nothing")
	}
	if err := errors.Join(os.Rename(dir, dir+"-below"), os.Rename(dir+"-disk", dir)); err != nil {
		t.Fatal(err)
	}
	if !lock.Covered(dir) {
		t.Error("not noticed")
	}
}
