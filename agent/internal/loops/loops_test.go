package loops

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/volume"
)

// testHost has the volumes vms and bulk mounted, and a NAS. It is node 1, with a real replica of vms.
type testHost struct {
	Host
	t           *testing.T
	volume      *volume.Volume
	node        uint16
	index       uint64
	attachments int
}

func newTestHost(t *testing.T) *testHost {
	h := &testHost{Root: t.TempDir(), Addresses: []string{"127.0.0.1:2049"}, t: t, node: 1, index: 1}
	h.put("proc/self/mounts", "/dev/sda1 / ext4 rw 0 0\n127.0.0.1:/vms /mnt/my\\040vms nfs wsize=524288,port=2049 0 0\n"+
		"127.0.0.1:/bulk /mnt/bulk nfs port=2049 0 0\n192.0.2.9:/vms /mnt/nas nfs wsize=65536 0 0")
	fsys := disk.NewMem(1).FS()
	h.must(volume.Make(fsys, volume.Info{ID: 7, Name: "vms"}, nil))
	v, err := volume.Open(fsys, volume.Options{})
	h.must(err)
	t.Cleanup(func() { v.Close() })
	h.volume = v
	return h
}

func (h *testHost) must(err error) {
	if h.t.Helper(); err != nil {
		h.t.Fatal(err)
	}
}

func (h *testHost) put(name, text string) {
	h.must(os.MkdirAll(filepath.Join(h.Root, path.Dir(name)), 0o700))
	h.must(os.WriteFile(filepath.Join(h.Root, name), []byte(text+"\n"), 0o600))
}

func (h *testHost) attach(file string) {
	h.attachments++
	h.put("sys/block/loop0/diskseq", fmt.Sprint(h.attachments))
	h.put("sys/block/loop0/loop/backing_file", file)
}

func (h *testHost) Name() string              { return "n1" }
func (h *testHost) Exports() []replica.Export { return []replica.Export{{ID: 7, Name: "vms"}} }

func (h *testHost) Do(_ context.Context, _ volume.ID, op *volume.Op, res *volume.Result) (err error) {
	if op.Node = h.node; !op.Kind.Mutates() {
		*res, err = h.volume.Query(op)
		return err
	}
	entry, err := op.Encode(nil)
	h.must(err)
	h.index++
	*res, err = h.volume.Apply(h.index, 1, entry)
	return err
}

func (h *testHost) run(kind volume.Kind, at volume.Attr, name string) volume.Attr {
	res, err := volume.ClientOf(h.Do, 7).Run(h.t.Context(), volume.Op{Kind: kind, File: at.File, Gen: at.Gen, Name: name})
	h.must(err)
	return res.Obj.After
}

// Goal: exactly the writes of a loop device wait, unless they are fenced or the host shuts down. Health names its container.
func TestWaiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, shuttingDown := newTestHost(t), false
		w := &Waiter{Host: h.Host, Node: h, IsShuttingDown: func() bool { return shuttingDown }, Log: slog.New(slog.DiscardHandler)}
		dir, err := volume.ClientOf(h.Do, 7).MkdirAll(t.Context(), "disks/101", 0o755)
		h.must(err)
		image := h.run(volume.Create, dir, "a.raw")
		expect := func(what string, want bool) {
			if t.Helper(); w.Waits(t.Context(), 7, image.File, image.Gen) != want {
				t.Errorf("%s: want waiting to be %t", what, want)
			}
		}
		expect("a VM's disk", false)
		for file, want := range map[string]bool{"/mnt/my vms/disks/101/a.raw": true, "/disks/101/a.raw": true, "/mnt/my vms/disks/101/b.raw": false,
			"/mnt/bulk/disks/101/a.raw": false, "/mnt/nas/disks/101/a.raw": false, "/disks/101/a.raw/below": false} {
			h.attach(file)
			expect(file, want)
		}
		for range 2 {
			h.run(volume.Remove, dir, "a.raw")
			image = h.run(volume.Create, dir, "a.raw")
			h.attach("/mnt/my vms/disks/101/a.raw")
			expect("a new disk of the same name", true)
		}
		if p := w.Problems(); len(p) != 1 || p[0].Guests != "101" || !strings.HasSuffix(p[0].Text, "volume vms: 101") {
			t.Errorf("health says %+v", p)
		}
		if time.Sleep(time.Minute); w.Problems() != nil {
			t.Error("the problem does not end")
		}
		shuttingDown = true
		expect("a shutdown", false)
		shuttingDown = false
		h.run(volume.Activate, image, "")
		h.node = 2
		h.run(volume.Activate, image, "")
		h.node = 1
		expect("a fenced node", false)
	})
}

// Goal: a device has our queue settings only while its file is in a volume. make containers-test has a real device.
func TestConfigure(t *testing.T) {
	h := newTestHost(t)
	h.put("dev/loop0", "")
	h.put("sys/block/loop0/queue/max_sectors_kb", "1280")
	h.put("sys/block/loop0/queue/read_ahead_kb", "128")
	ours := fmt.Sprint("512 ", readAheadKiB)
	for _, c := range [][2]string{{"/mnt/nas/a.raw", "1280 128"}, {"/mnt/bulk/a.raw", ours}, {"/mnt/bulk/b.raw", ours}, {"/var/a.raw", "1280 128"}} {
		h.attach(c[0])
		err := h.Configure("loop0") // a plain file refuses the ioctl
		got := h.attribute("loop0", "queue/max_sectors_kb") + " " + h.attribute("loop0", "queue/read_ahead_kb")
		if got != c[1] || (err != nil) != (got == ours) {
			t.Errorf("%s: the settings are %s, want %s: %v", c[0], got, c[1], err)
		}
	}
	if h.Configure("../sda") == nil {
		t.Error("another name is accepted")
	}
}
