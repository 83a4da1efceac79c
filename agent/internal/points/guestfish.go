package points

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
)

// appliance is guestfish with its small virtual machine, which reads the file systems. guestmount could
// show only those of one operating system, or one that the admin names.
type appliance struct {
	cmd    *exec.Cmd
	in     io.WriteCloser
	out    *bufio.Scanner
	stderr string // the path of a file
}

// FileSystem is one that a guest's disks have.
type FileSystem struct {
	Name  string `json:"name"` // of its directory, such as "scsi0-part1" or "vg0-root"
	Type  string `json:"type"`
	Error string `json:"error,omitempty"` // why it is not shown
}

// CheckPrograms says what to install for Mount.
func CheckPrograms() error {
	for _, program := range []string{"guestfish", "qemu-img"} {
		if _, err := exec.LookPath(program); err != nil {
			return fmt.Errorf("%s is not installed: apt install --no-install-recommends guestfish libguestfs-xfs", program)
		}
	}
	return nil
}

// startAppliance uses the overlays in dir. It is killed when ctx ends, or the calling thread.
func startAppliance(ctx context.Context, dir string, disks int) (*appliance, error) {
	a := &appliance{cmd: exec.CommandContext(ctx, "guestfish", "--rw", "--no-sync", "--no-progress-bars", "--format=qcow2"), stderr: filepath.Join(dir, "errors")}
	for disk := range disks {
		a.cmd.Args = append(a.cmd.Args, "-a", overlayFile(dir, disk))
	}
	stderr, err := os.Create(a.stderr)
	if err != nil {
		return nil, err
	}
	defer stderr.Close()
	a.cmd.Dir, a.cmd.Stderr = dir, stderr
	a.cmd.Env = append(os.Environ(), "LIBGUESTFS_BACKEND=direct", "LIBGUESTFS_TMPDIR="+dir, "XDG_RUNTIME_DIR="+dir)
	a.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if a.in, err = a.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	out, err := a.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	a.out = bufio.NewScanner(out)
	return a, a.cmd.Start()
}

// do runs one command, and returns its lines. A command that begins with "-" may fail.
func (a *appliance) do(command string) (lines []string, err error) {
	const end = "end of the answer"
	_, _ = fmt.Fprintf(a.in, "%s\necho %s\n", command, end) // if guestfish has ended, so has its output
	for a.out.Scan() {
		if a.out.Text() == end {
			return lines, nil
		}
		lines = append(lines, a.out.Text())
	}
	said, _ := os.ReadFile(a.stderr)
	return nil, fmt.Errorf("libguestfs has failed, and libguestfs-test-tool may show why: %s", lastWords(string(said)))
}

// close waits until guestfish has ended.
func (a *appliance) close() {
	a.in.Close()
	_ = a.cmd.Wait() // do has reported any failure
}

var (
	// fileSystemLine admits only names that are one word for guestfish. The guest has chosen some of them.
	fileSystemLine = regexp.MustCompile(`^(/dev/[\w.+/-]+): ([\w.-]+)$`)
	diskDevice     = regexp.MustCompile(`^/dev/sd([a-z])([0-9]*)$`)
)

// mountAll mounts each file system at a directory of its own. disks are their names.
func (a *appliance) mountAll(disks []string) (all []FileSystem, err error) {
	if _, err := a.do("run"); err != nil {
		return nil, err
	}
	lines, err := a.do("list-filesystems")
	for _, line := range lines {
		m := fileSystemLine.FindStringSubmatch(line)
		if m == nil || m[2] == "swap" || m[2] == "unknown" {
			continue
		}
		fs := FileSystem{Name: directoryFor(m[1], disks), Type: m[2]}
		mounted, err := a.do(fmt.Sprintf("-mkmountpoint /%s\n-mount-ro %s /%[1]s\nmountpoints", fs.Name, m[1]))
		if err == nil && !slices.ContainsFunc(mounted, func(line string) bool { return strings.HasSuffix(line, ": /"+fs.Name) }) {
			fs.Error = "it is encrypted or damaged, or libguestfs lacks its driver"
			_, err = a.do("-rmmountpoint /" + fs.Name)
		}
		if err != nil {
			return nil, err
		}
		all = append(all, fs)
	}
	return all, err
}

// directoryFor names a device of the appliance as the admin knows it.
func directoryFor(device string, disks []string) string {
	m := diskDevice.FindStringSubmatch(device)
	if m == nil || int(m[1][0]-'a') >= len(disks) {
		return strings.ReplaceAll(strings.TrimPrefix(device, "/dev/"), "/", "-")
	}
	if m[2] == "" {
		return disks[m[1][0]-'a']
	}
	return disks[m[1][0]-'a'] + "-part" + m[2]
}
