package prepare

import (
	"context"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"trinas/agent/internal/program"
	"trinas/agent/pve"
	"trinas/test/need"
)

func TestMain(m *testing.M) {
	need.PrivateMounts()
	m.Run()
}

// LVM and ZFS need a kernel of their own: see test/hosts.

// loopHost has a blank loop device, real programs, and an fstab and guests of its own.
type loopHost struct {
	Host
	t       *testing.T
	request Request
}

func newLoopHost(t *testing.T) *loopHost {
	need.Root(t, "loop devices")
	top := t.TempDir()
	h := &loopHost{Host: This(pve.Dir(top + "/pve")), t: t, request: Request{Dir: top + "/trinas"}}
	h.Name, h.Machine.Root = "n1", top
	h.Machine.Run = func(ctx context.Context, name string, args ...string) ([]byte, error) {
		if name == "mount" {
			args = append(args, "--fstab", top+"/etc/fstab")
		}
		return program.Output(ctx, name, args...)
	}
	h.shell("mkdir -p etc pve/nodes/n1/qemu-server; ln -s /proc /sys .; truncate -s 4G disk")
	out, err := program.Output(t.Context(), "losetup", "--find", "--show", top+"/disk")
	if err != nil {
		need.Unavailable(t, "no loop device: %v", err)
	}
	h.request.Source = strings.TrimSpace(string(out))
	t.Cleanup(func() { h.shell("umount --quiet --lazy trinas; losetup --detach $DISK") })
	return h
}

func (h *loopHost) shell(script string) string {
	h.t.Helper()
	out, err := program.Output(context.Background(), "sh", "-c", fmt.Sprintf("cd '%s'; PATH=$PATH:/sbin DISK=%s; %s", h.Machine.Root, h.request.Source, script))
	if err != nil {
		h.t.Fatalf("%s: %v", script, err)
	}
	return string(out)
}

func (h *loopHost) plan() Plan {
	h.t.Helper()
	p, err := h.Plan(h.t.Context(), h.request)
	if err != nil {
		h.t.Fatal(err)
	}
	return p
}

// Goal: a run that is interrupted after each step ends with a mounted disk, and no later run touches its data.
func TestPlan_Repeated(t *testing.T) {
	h := newLoopHost(t)
	for left := 3; left > 0; left-- {
		p := h.plan()
		if len(p.Steps) != left {
			t.Fatalf("%d steps should be left: %+v", left, p.Steps)
		}
		p.Steps = p.Steps[:1]
		if err := p.Run(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if p := h.plan(); len(p.Steps) > 0 {
		t.Errorf("a prepared disk has steps: %+v", p.Steps)
	}
	h.shell("dumpe2fs -h $DISK | grep -q '^Reserved block count: *0$' && echo kept >trinas/data && rm etc/fstab")
	if err := h.plan().Run(t.Context()); err != nil {
		t.Fatal(err)
	}
	h.shell("grep -q kept trinas/data && grep -q 'nofail,x-systemd.before=trinas.service' etc/fstab")
}

// Goal: a device that has a signature or a user is refused, also if it gets one while the question waits.
func TestPlan_NeverErases(t *testing.T) {
	for name, c := range map[string]struct {
		script, want string
		openFlags    int
	}{
		"ext4":      {script: "mkfs.ext4 -q $DISK", want: "signature ext4: if it holds a node of trinas"},
		"a pool":    {script: "mkfs.ext4 -q -L trinas-hdd $DISK", want: "--dir /srv/trinas-hdd"},
		"swap":      {script: "mkswap -L trinas $DISK", want: "signature swap"},
		"table":     {script: `printf '\125\252' | dd of=$DISK bs=1 seek=510 conv=fsync`, want: "signature dos"},
		"guest":     {script: `echo "scsi1: $DISK,size=4G" >pve/nodes/n1/qemu-server/100.conf`, want: "guest 100"},
		"writer":    {openFlags: os.O_RDWR, want: "open for writing"},
		"exclusive": {openFlags: syscall.O_EXCL, want: "the kernel uses it"},
	} {
		t.Run(name, func(t *testing.T) {
			h := newLoopHost(t)
			early := h.plan()
			f, err := os.OpenFile(h.request.Source, c.openFlags, 0)
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			h.shell(c.script)
			const sum = "head -c 1M $DISK | cksum"
			before := h.shell(sum)
			_, late := h.Plan(t.Context(), h.request)
			for _, err := range []error{late, early.Run(t.Context())} {
				if err == nil || !strings.Contains(err.Error(), c.want) {
					t.Errorf("got %v, want %q", err, c.want)
				}
			}
			if h.shell(sum) != before {
				t.Error("the device has changed")
			}
		})
	}
}

// Goal: the plan warns of data without a signature, wherever a sample finds it.
func TestPlan_UnknownData(t *testing.T) {
	for _, place := range []string{"seek=0 count=1", "seek=2047 count=2", "seek=4095 count=1"} {
		h := newLoopHost(t)
		early := h.plan()
		h.shell("yes | dd of=$DISK bs=1M iflag=fullblock conv=fsync " + place)
		if p := h.plan(); !p.Erases || !strings.Contains(p.Source.Doubt, "data of an unknown kind") {
			t.Errorf("%s: %+v", place, p)
		}
		if err := early.Run(t.Context()); err == nil {
			t.Errorf("%s: the plan for a blank disk has erased data", place)
		}
	}
}

// Goal: a disk that has taken the name of the planned one is not formatted, even if it looks the same.
func TestPlan_OtherDisk(t *testing.T) {
	h := newLoopHost(t)
	early := h.plan()
	h.shell("truncate -s 4G other")
	other := strings.TrimSpace(h.shell("losetup --find --show other"))
	defer h.shell("losetup --detach " + other)
	h.shell("rm sys; mkdir -p sys/class/block; ln -s /sys/class/block/" + strings.TrimPrefix(other, "/dev/") + " sys/class/block/${DISK#/dev/}")
	if err := early.Run(t.Context()); err == nil || h.shell("wipefs $DISK") != "" {
		t.Errorf("the other disk was formatted: %v", err)
	}
}

// Goal: the lines of release 0.7.0 get a timeout, and a former ZFS disk is named without its UUID. The new lines work.
func TestCheckFstab(t *testing.T) {
	h := newLoopHost(t)
	h.shell(`mkfs.ext4 -q $DISK; echo "UUID=$(blkid -po value -s UUID $DISK) $PWD/trinas ext4 nofail,` + beforeAgent + `" >etc/fstab`)
	for _, want := range []string{"wait for 90 s", "former ZFS pool", ""} {
		problem, line := h.CheckFstab(h.request.Dir)
		if !strings.Contains(problem, want) || (line == "") != (want == "") {
			t.Fatalf("got %q and %q, want %q", problem, line, want)
		}
		if line != "" {
			h.shell("printf '%s\n' '" + line + "' >etc/fstab; mount --mkdir --fstab etc/fstab $PWD/trinas && umount trinas")
			h.shell(`printf '\0\0\0\11pool_guid\0\0\0' | dd of=$DISK bs=1k seek=4194064 conv=fsync`)
		}
	}
}

// Goal: the advice for a disk with partitions is to erase it, unless one of them may hold a node.
func TestPlan_UsedDisk(t *testing.T) {
	h := newLoopHost(t)
	h.shell("addpart $DISK 1 2048 65536")
	defer h.shell("delpart $DISK 1")
	if _, err := os.Stat(h.request.Source + "p1"); err != nil {
		need.Unavailable(t, "no device for a partition: %v", err)
	}
	for label, want := range map[string]string{"old": "erase it with wipefs --all", "trinas": "trinas node resume"} {
		h.shell("mkfs.ext4 -qF -L " + label + " ${DISK}p1")
		if _, err := h.Plan(t.Context(), h.request); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("with the label %s: %v", label, err)
		}
	}
}

// Goal: no mount hides files, not even those that appear after the plan.
func TestPlan_NeverHidesFiles(t *testing.T) {
	h := newLoopHost(t)
	early := h.plan()
	h.shell("mkdir -p trinas/log")
	_, late := h.Plan(t.Context(), h.request)
	for _, err := range []error{late, early.Run(t.Context())} {
		if err == nil || !strings.Contains(err.Error(), `would hide "log"`) {
			t.Errorf("got %v", err)
		}
	}
}

// Goal: the admin's lines and options survive, and a second edit changes nothing.
func TestFstab(t *testing.T) {
	const added = "UUID=1 /srv/trinas ext4 nofail 0 2\n"
	entry := &fstabEntry{"UUID=1", "/srv/trinas", "ext4", []string{"nofail"}}
	isThis := func(source string) bool { return source == "UUID=1" || source == "LABEL=trinas" }
	for before, want := range map[string]string{
		"": added,
		"# caf\xe9\r\n\nproc /proc proc defaults 0 0": "# caf\xe9\r\n\nproc /proc proc defaults 0 0\n" + added,
		"UUID=0\t/srv/trinas/ xfs ro\n":               "# UUID=0\t/srv/trinas/ xfs ro\n" + added,
		"UUID=\"1\" /srv/trinas ext4 x,nofail\r\n":    "UUID=\"1\" /srv/trinas ext4 x,nofail\r\n",
		"LABEL=trinas /srv/trinas ext4 noatime\n":     "# LABEL=trinas /srv/trinas ext4 noatime\nUUID=1 /srv/trinas ext4 noatime,nofail 0 2\n",
		"LABEL=trinas /mnt ext4 noatime\n":            "", // refused
	} {
		got, _, err := withEntry(before, entry.dir, entry, isThis)
		if got != want || (err != nil) != (want == "") {
			t.Errorf("%q became %q (%v)", before, got, err)
		}
		if _, changes, _ := withEntry(got, entry.dir, entry, isThis); err == nil && len(changes) > 0 {
			t.Errorf("%q: a second edit would %s", before, changes)
		}
	}
}

// Goal: the log gets an SSD, and a pool a disk of its own. Small, removable and doubtful sources do not win. A large
// used disk is left to the admin.
func TestRecommend(t *testing.T) {
	installer := []Source{
		{Name: "pve", Kind: kindGroup, FreeBytes: 16 << 30},
		{Name: "pve/data", Kind: kindThin, FreeBytes: 800 << 30},
		{Name: "usb", Kind: kindDevice, FreeBytes: 8 << 40, Removable: true},
		{Name: "guest-vg", Kind: kindGroup, FreeBytes: 8 << 40, Doubt: "it is not mounted"},
		{Name: "used", Kind: kindDevice, FreeBytes: 8 << 40, Unusable: "it is in use"},
	}
	for _, c := range []struct {
		disk       Source
		data, pool string
	}{
		{Source{FreeBytes: 8 << 30}, "pve/data", "pve/data"},
		{Source{FreeBytes: 500 << 30}, "disk", "disk"},
		{Source{FreeBytes: 4 << 40, Rotational: true}, "pve/data", "disk"},
		{Source{Unusable: "used", Next: "erase", offerBytes: 900 << 30}, "disk or pve/data", "disk or pve/data"},
		{Source{Doubt: "data", Next: "erase", offerBytes: 4 << 40, Rotational: true}, "pve/data", "disk or pve/data"},
		{Source{Doubt: "data", Next: "erase", offerBytes: 120 << 30}, "pve/data", "pve/data"},
	} {
		c.disk.Name, c.disk.Kind = "disk", kindDevice
		all := append([]Source{c.disk}, installer...)
		choice := func(purpose Purpose) string {
			ready, better := Recommend(all, purpose)
			return strings.TrimPrefix(better.Name+" or "+ready.Name, " or ")
		}
		if data, pool := choice(ForData), choice(ForPool); data != c.data || pool != c.pool {
			t.Errorf("%+v: %s for the data, and %s for a pool", c.disk, data, pool)
		}
	}
}
