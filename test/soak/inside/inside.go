// Package inside is the first process of the soak's guests. It mounts a read-only Debian system, and
// runs a workload on the disk under test. It must never report work that the disk has not
// acknowledged, and never continue after an error.
package inside

import (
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
	Checked = "@checked" // the mode Check has passed
	Failed  = "@failed"  // TEXT: the guest has stopped
)

// The values of role= on the kernel's command line.
const (
	Database = "database"
	Files    = "files"
)

// The values of mode= on the kernel's command line.
const (
	Work  = "work"  // recover from a power failure, and work
	Check = "check" // recover from a power failure, and check everything
)

// The serial numbers of a guest's disks.
const (
	SystemDisk = "system"
	DataDisk   = "data"
)

const dataDir = "/mnt"

// workload is what a guest does with the file system at dataDir.
type workload interface {
	// open recovers from a power failure, and reports each counter as Found.
	open() error
	// loops run side by side, and return only errors.
	loops() []func() error
	// check verifies all data, and closes its files.
	check() error
}

// Main never returns, because the kernel panics when its first process ends.
func Main() {
	if err := work(); err != nil {
		fmt.Println(Failed, strings.ReplaceAll(err.Error(), "\n", " | "))
	} else {
		fmt.Println(Checked)
	}
	for {
		time.Sleep(time.Hour)
	}
}

func work() error {
	var w workload = new(database)
	if os.Getenv("role") == Files {
		w = new(files)
	}
	disk, err := enterDebian()
	if err != nil {
		return err
	}
	if err := mountData(disk); err != nil {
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
		return fsck(disk)
	}
	ended := make(chan error)
	for _, loop := range w.loops() {
		go func() { ended <- loop() }()
	}
	return <-ended
}

// enterDebian makes the system disk the root directory, and returns the device of the data disk.
func enterDebian() (string, error) {
	const root = "/debian"
	if err := errors.Join(vm.SetUp(), mount("sysfs", "/sys", "sysfs", 0)); err != nil {
		return "", err
	}
	system, err := findDisk(SystemDisk)
	if err != nil {
		return "", err
	}
	data, err := findDisk(DataDisk)
	return data, errors.Join(err,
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

// mountData checks and mounts the data disk.
func mountData(disk string) error {
	// The first mount replays the journal.
	if err := mount(disk, dataDir, "ext4", 0); err != nil {
		return err
	}
	if err := fsck(disk); err != nil {
		return err
	}
	return mount(disk, dataDir, "ext4", 0)
}

// fsck unmounts the data disk, and checks it without repairing anything.
func fsck(disk string) error {
	if err := unix.Unmount(dataDir, 0); err != nil {
		return fmt.Errorf("unmount %s: %w", dataDir, err)
	}
	return run("e2fsck", "-f", "-n", disk)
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
