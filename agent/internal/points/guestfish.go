package points

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"trinas/agent/internal/program"
)

// appliance is guestfish with its small virtual machine, which reads the file systems. guestmount could
// show only those of one operating system, or one that the admin names.
type appliance struct {
	cmd    *exec.Cmd
	in     io.WriteCloser
	out    *bufio.Scanner
	stderr string // the path of a file
}

// CheckPrograms says what to install for Mount.
func CheckPrograms() error {
	for _, name := range []string{"guestfish", "qemu-img"} {
		if _, err := program.Find(name); err != nil {
			return fmt.Errorf("%w: apt install --no-install-recommends guestfish libguestfs-xfs", err)
		}
	}
	return nil
}

// startAppliance uses the overlays in dir. It is killed when ctx ends, or the calling thread.
func startAppliance(ctx context.Context, dir string, disks int) (*appliance, error) {
	path, err := program.Find("guestfish")
	if err != nil {
		return nil, err
	}
	a := &appliance{cmd: exec.CommandContext(ctx, path, "--rw", "--no-sync", "--no-progress-bars", "--format=qcow2"), stderr: filepath.Join(dir, "errors")}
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

// do runs one command of guestfish, and returns its lines. If it fails, guestfish ends.
func (a *appliance) do(command string) (lines []string, err error) {
	// No text on a guest's disk can pass for a random marker.
	end := rand.Text()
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

// run implements machine. It uses the appliance's shell, because the commands of libguestfs cannot tell
// equal volume groups apart, and its lists fail as a whole if one device does.
func (a *appliance) run(args ...string) (string, error) {
	lines, err := a.do(`debug sh "` + shellScript(args) + `"`)
	if err != nil {
		return "", err
	}
	return scriptResult(args[0], strings.Join(lines, "\n"))
}

// shellScript runs a program. It prints the program's output, its errors if it has failed, and then a line
// with its exit status. It is encoded, because guestfish removes quotes and blanks, and the guest has chosen
// some of the arguments.
func shellScript(args []string) string {
	command := "DM_DISABLE_UDEV=1 MDADM_NO_UDEV=1" // the programs create their device nodes themselves
	for _, arg := range args {
		command += " '" + strings.ReplaceAll(arg, "'", `'\''`) + "'"
	}
	script := `{ said=$(` + command + ` </dev/null 2>&1 >&3 3>&-); } 3>&1; status=$?
[ $status = 0 ] || printf %s "$said"; printf '\n%s' $status`
	return "echo " + base64.StdEncoding.EncodeToString([]byte(script)) + " | base64 -d | sh"
}

// scriptResult reads the output of a shellScript.
func scriptResult(name, output string) (string, error) {
	output = strings.TrimRight(output, "\n")
	at := strings.LastIndexByte(output, '\n')
	status, err := strconv.Atoi(output[at+1:])
	if err != nil {
		return "", fmt.Errorf("libguestfs gave no exit status of %s, and libguestfs-test-tool may show why: %s", name, lastWords(output))
	}
	output = strings.TrimSpace(output[:at+1])
	if status != 0 {
		return "", &programError{name, status, output}
	}
	return output, nil
}

// putKey implements machine. The key passes through a file in this process's memory, so it is in no
// command, no trace of libguestfs and no file system of the host.
func (a *appliance) putKey(key []byte) error {
	fd, err := unix.MemfdCreate("key", unix.MFD_CLOEXEC)
	if err != nil {
		return fmt.Errorf("pass the key to libguestfs: %w", err)
	}
	file := os.NewFile(uintptr(fd), "key")
	defer file.Close()
	if _, err := file.Write(key); err != nil {
		return fmt.Errorf("pass the key to libguestfs: %w", err)
	}
	_, err = a.do(fmt.Sprintf("debug-upload /proc/%d/fd/%d %s 0600", os.Getpid(), fd, keyFile))
	return err
}

// close waits until guestfish has ended.
func (a *appliance) close() {
	a.in.Close()
	_ = a.cmd.Wait() // do has reported any failure
}
