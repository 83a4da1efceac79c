// Package inside is the first process of the soak's guests. It mounts a read-only Debian system, and
// runs a workload on the disks under test. It must never report work that the disk has not
// acknowledged, and never continue after an error.
package inside

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"trinas/test/lab/vm"
)

// The lines that a guest writes to its serial console begin with one of these words.
const (
	Found   = "@found"   // COUNTER N: the disk had this at the boot
	Ready   = "@ready"   // all counters have been found
	Durable = "@durable" // COUNTER N: the disk has acknowledged this
	Done    = "@done"    // the mode Check has passed, or the guest has shut down
	Failed  = "@failed"  // TEXT: the guest has stopped
)

// The values of role= on the kernel's command line.
const (
	Database = "database"
	Files    = "files"
)

// The values of mode= on the kernel's command line.
const (
	Work  = "work"  // recover from a power failure, and work until the console receives a line
	Check = "check" // recover from a power failure, and check everything
)

// The serial numbers of a guest's disks.
const (
	SystemDisk = "system"
	DataDisk   = "data"
	TablesDisk = "tables" // only of the role Database
)

const dataDir, tablesDir = "/mnt", "/srv"

// disk is one that the guest writes to.
type disk struct{ serial, dir, device string }

// workload is what a guest does with its file systems.
type workload interface {
	// open recovers from a power failure, and reports each counter as Found.
	open() error
	// loops run side by side, and return only errors.
	loops() []func() error
	// check verifies all data, and closes its files.
	check() error
	// stop ends the programs that hold data in memory. The loops may fail meanwhile.
	stop() error
}

// Main never returns, because the kernel panics when its first process ends.
func Main() {
	if err := work(); err != nil {
		fmt.Println(Failed, strings.ReplaceAll(err.Error(), "\n", " | "))
	} else {
		fmt.Println(Done)
	}
	for {
		time.Sleep(time.Hour)
	}
}

func work() error {
	w, disks := workload(new(database)), []disk{{serial: DataDisk, dir: dataDir}, {serial: TablesDisk, dir: tablesDir}}
	if os.Getenv("role") == Files {
		w, disks = new(files), disks[:1]
	}
	if err := enterDebian(disks); err != nil {
		return err
	}
	if err := each(disks, disk.mountChecked); err != nil {
		return err
	}
	if err := w.open(); err != nil {
		return err
	}
	fmt.Println(Ready)
	if os.Getenv("mode") == Check {
		if err := w.check(); err != nil {
			return err
		}
		return each(disks, disk.check)
	}
	ended, told := make(chan error), make(chan error)
	for _, loop := range w.loops() {
		go func() { ended <- loop() }()
	}
	go func() { told <- awaitLine() }()
	select {
	case err := <-ended:
		return err
	case err := <-told:
		err = errors.Join(err, w.stop())
		unix.Sync()
		return err
	}
}

func each(disks []disk, do func(disk) error) (err error) {
	for _, d := range disks {
		err = errors.Join(err, do(d))
	}
	return err
}

// awaitLine reads a line from the console. An echo would get into the guest's own lines.
func awaitLine() error {
	mode, err := unix.IoctlGetTermios(0, unix.TCGETS)
	if err != nil {
		return err
	}
	mode.Lflag &^= unix.ECHO
	if err := unix.IoctlSetTermios(0, unix.TCSETS, mode); err != nil {
		return err
	}
	_, err = bufio.NewReader(os.Stdin).ReadString('\n')
	return err
}

// enterDebian finds the disks' devices, and makes the system disk the root directory.
func enterDebian(disks []disk) error {
	const root = "/debian"
	if err := errors.Join(vm.SetUp(), mount("sysfs", "/sys", "sysfs", 0)); err != nil {
		return err
	}
	system, err := findDisk(SystemDisk)
	for i := 0; i < len(disks) && err == nil; i++ {
		disks[i].device, err = findDisk(disks[i].serial)
	}
	if err != nil {
		return err
	}
	return errors.Join(
		mount(system, root, "ext4", unix.MS_RDONLY),
		mount("proc", root+"/proc", "proc", 0),
		mount("devtmpfs", root+"/dev", "devtmpfs", 0),
		mount("tmpfs", root+"/dev/shm", "tmpfs", 0),
		mount("tmpfs", root+"/tmp", "tmpfs", 0),
		unix.Chroot(root),
		os.Chdir("/"),
		os.Setenv("PATH", "/usr/lib/postgresql/15/bin:/usr/sbin:/usr/bin:/sbin:/bin"))
}

func mount(source, dir, kind string, flags uintptr) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if err := unix.Mount(source, dir, kind, flags, ""); err != nil {
		return fmt.Errorf("mount %s at %s: %w", source, dir, err)
	}
	return nil
}

func findDisk(serial string) (string, error) {
	disks, _ := filepath.Glob("/sys/block/vd*") // the pattern is valid
	for _, disk := range disks {
		if got, err := os.ReadFile(disk + "/serial"); err == nil && string(got) == serial {
			return "/dev/" + filepath.Base(disk), nil
		}
	}
	return "", fmt.Errorf("none of %v has the serial number %q", disks, serial)
}

// mountChecked checks and mounts the disk.
func (d disk) mountChecked() error {
	// The first mount replays the journal.
	if err := mount(d.device, d.dir, "ext4", 0); err != nil {
		return err
	}
	if err := d.check(); err != nil {
		return err
	}
	return mount(d.device, d.dir, "ext4", 0)
}

// check unmounts the disk, and checks it without repairing anything.
func (d disk) check() error {
	if err := unix.Unmount(d.dir, 0); err != nil {
		return fmt.Errorf("unmount %s: %w", d.dir, err)
	}
	return run("e2fsck", "-f", "-n", d.device)
}

// dropCache makes the next reads come from the disk.
func dropCache() error { return os.WriteFile("/proc/sys/vm/drop_caches", []byte("1"), 0) }

func run(name string, args ...string) error {
	_, err := output(exec.Command(name, args...))
	return err
}

// output returns what a command has printed. An error has the end of that.
func output(cmd *exec.Cmd) (string, error) {
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", strings.Join(cmd.Args, " "), err, tail(out))
	}
	return string(out), nil
}

func tail(text []byte) []byte { return text[max(0, len(text)-2000):] }
