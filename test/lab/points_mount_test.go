package lab

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"trinas/test/need"
)

// makeDisks is for guestfish. The disks are a partitioned one with ext4 and with XFS in LVM, one with NTFS
// as qcow2, and a container's.
const makeDisks = `
disk-create system.raw raw 400M
disk-create data.qcow2 qcow2 64M
disk-create rootfs.raw raw 32M
add system.raw format:raw
add data.qcow2 format:qcow2
add rootfs.raw format:raw
run
part-init /dev/sda gpt
part-add /dev/sda p 2048 67583
part-add /dev/sda p 67584 -2048
mkfs ext4 /dev/sda1
pvcreate /dev/sda2
vgcreate vg0 /dev/sda2
lvcreate root vg0 320
mkfs xfs /dev/vg0/root
part-disk /dev/sdb mbr
mkfs ntfs /dev/sdb1
mkfs ext4 /dev/sdc
mount /dev/sda1 /
write /file "in ext4"
umount /
mount /dev/vg0/root /
write /file "in XFS"
umount /
mount /dev/sdb1 /
write /file "in NTFS"
umount /
mount /dev/sdc /
write /file "in a container"
umount /
debug-upload layouts.sh /tmp/layouts.sh 0700
debug sh "/tmp/layouts.sh >&2"
`

// layouts are the disks that testdata/layouts.sh fills, with their sizes in MiB. Guest 300 has them as scsi0
// and so on, except for the last.
var layouts = []struct {
	name    string
	sizeMiB int
}{{"suse", 40}, {"susecopy", 40}, {"secret", 40}, {"locked", 20}, {"half", 24}, {"rocky", 460}, {"old", 16}, {"oldcopy", 16}, {"mixed", 350}, {"short", 32}, {"lost", 24}}

// addLayouts returns makeDisks with the commands that add the layouts' disks.
func addLayouts() string {
	var add strings.Builder
	for _, disk := range layouts {
		fmt.Fprintf(&add, "disk-create %s.raw raw %dM\nadd %[1]s.raw format:raw label:%[1]s\n", disk.name, disk.sizeMiB)
	}
	return strings.Replace(makeDisks, "\nrun\n", "\n"+add.String()+"run\n", 1)
}

// pointsPlay has an office, a far site, and real disk images.
type pointsPlay struct {
	*play
	office, far *Node
	dir, runDir string
}

// Goal: the files of a point, of the trash and of a far copy can be read, and nothing stays behind.
// Method: real agents, images and libguestfs, in an emulated machine.
func TestPointsMount(t *testing.T) {
	kernel := need.Target(t, "points-test", "POINTS_KERNEL")
	modules, _ := filepath.Glob(kernel + "/lib/modules/*")
	t.Setenv("SUPERMIN_KERNEL", kernel+"/vmlinuz")
	t.Setenv("SUPERMIN_MODULES", modules[0])
	t.Setenv("SUPERMIN_KERNEL_VERSION", filepath.Base(modules[0]))
	t.Setenv("LIBGUESTFS_BACKEND_SETTINGS", "force_tcg")
	u := pointsPlay{play: newPlay(t, 20*time.Minute, Options{Nodes: 4, Proxmox: true}), dir: filepath.Join(t.TempDir(), "my files"), runDir: t.TempDir()}
	u.must(os.Mkdir(u.dir, 0o700))
	u.prepare()
	u.mountLayouts()
	vm := map[string]string{"scsi0-part1": "in ext4", "vg0-root": "in XFS", "sata1-part1": "in NTFS"}

	// The guest overwrites its disk, and newer points would push the mounted one out.
	id := u.mount(u.office, "100", vm)
	u.qemuWrite("images/100/vm-100-disk-0.raw")
	u.says(u.office, 0, "", "protect", ProxmoxStorage, "--keep", "last=1", "--every", "1m")
	u.awaitPoints(u.office, 2)
	u.says(u.office, 0, id, "points", "100")
	u.shows(vm)
	u.says(u.office, 0, "Unmounted", "points", "umount", u.dir, "--run-dir", u.runDir)
	u.leavesNothing(u.office)

	u.mount(u.far, "office/100", vm)
	u.must(syscall.Kill(u.mountProcess(), syscall.SIGKILL))
	u.leavesNothing(u.far)

	u.says(u.office, 0, "", "image", "rm", ProxmoxStorage, "images/200/vm-200-disk-0.raw", "--yes")
	u.mount(u.office, "200", map[string]string{"vm-200-disk-0": "in a container"}, "--trash")
	u.kill(u.office)
	u.must(u.office.Start(u.ctx))
	u.leavesNothing(u.office)
}

func (u *pointsPlay) prepare() {
	office, far, err := u.lab.FormSites(u.ctx, ProxmoxStorage)
	u.must(err)
	u.office, u.far = office[0], far
	images := u.t.TempDir()
	script, err := filepath.Abs("testdata/layouts.sh")
	u.must(err)
	u.must(os.Symlink(script, filepath.Join(images, "layouts.sh")))
	for _, command := range [][]string{{"guestfish"}, strings.Fields("qemu-img create -f qcow2 -F qcow2 -b ../9/base-9-disk-0.qcow2 -u clone.qcow2 64M")} {
		cmd := exec.CommandContext(u.ctx, command[0], command[1:]...)
		cmd.Dir, cmd.Stdin = images, strings.NewReader(addLayouts())
		if out, err := cmd.CombinedOutput(); err != nil {
			u.t.Fatalf("%v: %s", err, out)
		}
	}
	u.says(u.office, 0, "", "volume", "create", "bulk")
	u.says(u.far, 0, "", "volume", "create", ProxmoxStorage)
	u.says(u.far, 0, "", "volume", "create", "bulk")
	for _, n := range u.lab.Nodes {
		u.must(n.SetStorages(spreadVolumes...))
	}
	for volid, file := range map[string]string{"vms:100/vm-100-disk-0.raw": "system.raw", "bulk:100/vm-100-disk-1.qcow2": "clone.qcow2",
		"bulk:9/base-9-disk-0.qcow2": "data.qcow2", "vms:200/vm-200-disk-0.raw": "rootfs.raw"} {
		volume, path, _ := strings.Cut(volid, ":")
		u.says(u.office, 0, "Imported", "image", "import", volume, "images/"+path, filepath.Join(images, file))
	}
	u.must(os.WriteFile(u.office.GuestFile("100"), []byte("name: shop\nsata1: bulk:9/base-9-disk-0.qcow2/100/vm-100-disk-1.qcow2\nscsi0: vms:100/vm-100-disk-0.raw\n"), 0o600))
	u.must(os.Truncate(filepath.Join(images, "short.raw"), 16<<20))
	config := "name: layouts\nscsi10: local:300/vm-300-disk-0.raw,backup=0\nscsi11: vms:300/vm-300-disk-11.vmdk\n"
	u.says(u.office, 0, "Imported", "image", "import", ProxmoxStorage, "images/300/vm-300-disk-11.vmdk", script)
	for i, disk := range layouts[:len(layouts)-1] {
		volname := fmt.Sprintf("300/vm-300-disk-%d.raw", i)
		u.says(u.office, 0, "Imported", "image", "import", ProxmoxStorage, "images/"+volname, filepath.Join(images, disk.name+".raw"))
		config += fmt.Sprintf("scsi%d: vms:%s\n", i, volname)
	}
	u.must(os.WriteFile(u.office.GuestFile("300"), []byte(config), 0o600))
	u.says(u.office, 0, "", "protect", ProxmoxStorage, "--keep", "daily=2")
	began := time.Now()
	u.must(u.far.Mirror(u.ctx, u.office, []string{ProxmoxStorage, "--guest", "100"}, "--name", "office", "--every", "1h"))
	u.must(u.far.AwaitCopies(u.ctx, 1, began))
	u.awaitPoints(u.office, 1)
}

// mountLayouts checks that every disk, partition and volume of guest 300 is shown or listed, and that the
// key is in no command line and no trace.
func (u *pointsPlay) mountLayouts() {
	const passphrase = "open sesame"
	keyFile := filepath.Join(u.t.TempDir(), "key")
	u.must(os.WriteFile(keyFile, []byte(passphrase+"\n"), 0o600))
	u.must(u.office.Await(u.ctx, "a point of guest 300", func(ctx context.Context) (bool, error) {
		out, err := u.office.CLI(ctx, "points", "300")
		return bytes.Contains(out, []byte("point=")), err
	}))
	u.t.Setenv("LIBGUESTFS_TRACE", "1")
	out, err := u.office.CLI(u.ctx, "points", "mount", "300", u.dir, "--run-dir", u.runDir, "--key-file", keyFile, "--json")
	u.t.Setenv("LIBGUESTFS_TRACE", "0")
	u.t.Logf("%s", out)
	if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != 2 {
		u.t.Fatalf("a partial mount ends with %v, want exit status 2", err)
	}
	u.shows(map[string]string{
		"scsi0": "in btrfs", "scsi0-subvolumes/@/home": "in a subvolume",
		"scsi1": "in the copy of btrfs", "scsi1-subvolumes/@/home": "in a subvolume",
		"vault-home": "in LUKS", "data-small": "in half a group",
		"scsi5-rl-root": "after the upgrade", "scsi5-rl-before": "before the upgrade",
		"scsi5-rl-thin": "in a thin volume", "scsi5-rl-thinsnap": "in a thin volume",
		"scsi6-rl-root": "in the old system", "scsi7-rl-root": "in the copy of the old system",
		"md127-part1": "in RAID", "scsi8-part7": "on two devices",
	})
	var result struct {
		Complete    bool
		FileSystems []struct{ Name, Error string } `json:"file_systems"`
	}
	u.must(json.Unmarshal(out, &result))
	want := map[string]string{"scsi3": "encrypted", "data-wide": "a disk that is missing", "scsi9": "larger disk", "scsi11": "vmdk"}
	for _, fs := range result.FileSystems {
		if !strings.Contains(fs.Error, want[fs.Name]) || fs.Error != "" && want[fs.Name] == "" {
			u.t.Errorf("%s has the error %q, want %q", fs.Name, fs.Error, want[fs.Name])
		}
		delete(want, fs.Name)
	}
	if result.Complete || len(want) > 0 || !bytes.Contains(out, []byte("local:300/vm-300-disk-0.raw has backup=0")) {
		u.t.Errorf("the result is called complete, or lacks scsi10 or %v", want)
	}
	traces, _ := filepath.Glob(u.runDir + "/mount-*/errors")
	trace, err := os.ReadFile(traces[0])
	u.must(err)
	if !bytes.Contains(trace, []byte("debug_upload")) || strings.Contains(fmt.Sprint(string(trace), string(out), u.processes()), passphrase) {
		u.t.Errorf("there is no trace, or the passphrase is visible:\n%s", trace)
	}
	u.says(u.office, 0, "Unmounted", "points", "umount", u.dir, "--run-dir", u.runDir)
	u.leavesNothing(u.office)
}

// mount returns the ID of the point.
func (u *pointsPlay) mount(n *Node, guest string, want map[string]string, flags ...string) string {
	u.t.Helper()
	began := time.Now()
	out, err := n.CLI(u.ctx, append([]string{"points", "mount", guest, u.dir, "--run-dir", u.runDir}, flags...)...)
	u.must(err)
	u.t.Logf("after %.0f s:\n%s", time.Since(began).Seconds(), out)
	u.shows(want)
	return string(regexp.MustCompile(`\w+=[\w-]+`).Find(out))
}

func (u *pointsPlay) shows(want map[string]string) {
	u.t.Helper()
	if entries, err := os.ReadDir(u.dir); err != nil || len(entries) != len(want) {
		u.t.Errorf("the mount has %v: %v", entries, err)
	}
	for name, text := range want {
		file := filepath.Join(u.dir, name, "file")
		if got, err := os.ReadFile(file); string(got) != text {
			u.t.Errorf("%s has %q, want %q: %v", file, got, text, err)
		}
		if err := os.WriteFile(file, nil, 0o600); !errors.Is(err, syscall.EROFS) {
			u.t.Errorf("write %s: %v", file, err)
		}
	}
}

func (u *pointsPlay) qemuWrite(path string) {
	u.must(u.office.Activate(u.ctx, ProxmoxStorage, path))
	at, err := u.office.control.Disk(u.ctx, ProxmoxStorage, path)
	u.must(err)
	u.must(exec.CommandContext(u.ctx, "qemu-io", "-f", "raw", "-c", "write -P 7 0 64M", diskURI(at)).Run())
}

// processes returns those whose command lines name this test's directory, by ID.
func (u *pointsPlay) processes() map[int]string {
	found := map[int]string{}
	files, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, file := range files {
		if line, _ := os.ReadFile(file); bytes.Contains(line, []byte(u.runDir)) {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
			found[pid] = string(line)
		}
	}
	return found
}

func (u *pointsPlay) mountProcess() int {
	for pid, line := range u.processes() {
		if strings.Contains(line, "\x00points\x00mount\x00") {
			return pid
		}
	}
	u.t.Fatal("the mount has no process")
	return 0
}

func (u *pointsPlay) leavesNothing(n *Node) {
	u.t.Helper()
	ctx, cancel := context.WithTimeout(u.ctx, time.Minute)
	defer cancel()
	u.must(n.Await(ctx, "the end of the mount", func(ctx context.Context) (bool, error) {
		clones, err := n.CLI(ctx, "ls", ProxmoxStorage, ".trinas-tmp", "--json")
		shown, mountErr := os.ReadDir(u.dir)
		work, _ := filepath.Glob(u.runDir + "/mount-*")
		if err != nil || mountErr != nil || bytes.Contains(clones, []byte("point-")) || len(shown)+len(work)+len(u.processes()) > 0 {
			return false, fmt.Errorf("there are %s, %v, %v and %v: %w", clones, shown, work, u.processes(), errors.Join(err, mountErr))
		}
		return true, nil
	}))
}
