package vm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"trinas/test/lab"
	"trinas/test/lab/qemu"
)

const defaultMemoryMiB = 128

// memory adds two pages to a size. Of a multiple of 64 pages QEMU before 9.0, without KVM, loses some of what is written during a live
// migration (mended by its commit 03bfc2188f).
func memory(mebibytes int) string { return fmt.Sprintf("%dK", mebibytes<<10+8) }

// Options says how a machine is started.
type Options struct {
	Name     string   // of its sockets, in Dir; for this machine alone
	Dir      string   // its path must be short: sockets' paths have 107 bytes at most
	Disk     string   // a raw image: a path, or the URL of a file that the host can reach; "": none, or one of QEMU's
	Args     string   // words for the kernel's command line, where the program finds them
	Incoming string   // "tcp:ADDRESS:PORT": wait there for a machine that moves here; "": boot
	QEMU     []string // more arguments of QEMU

	MemoryMiB int // 0: 128
	Slowdown  int // how many times slower than the real one its clock runs; 0: 1
}

// Machine is one QEMU process.
type Machine struct {
	Name    string
	Console *Console

	cmd  *exec.Cmd
	qmp  *qmp
	done chan struct{} // closed when it has ended
}

// startTimeout is how long QEMU may take until it answers on its control socket.
const startTimeout = 20 * time.Second

// Start starts a machine on a host of the lab. It is killed when ctx ends.
func (i *Image) Start(ctx context.Context, host *lab.Host, opt Options) (*Machine, error) {
	args, err := qemu.Linux{Kernel: i.kernel, Initrd: i.initrd, Words: "edd=off " + opt.Args, Slowdown: opt.Slowdown}.Args()
	if err != nil {
		return nil, err
	}
	serial, control := filepath.Join(opt.Dir, opt.Name+".tty"), filepath.Join(opt.Dir, opt.Name+".qmp")
	l, err := net.Listen("unix", serial)
	if err != nil {
		return nil, fmt.Errorf("machine %s: its serial line: %w", opt.Name, err)
	}
	args = append(args, "-M", "microvm,acpi=on", "-cpu", "max", "-m", memory(cmp.Or(opt.MemoryMiB, defaultMemoryMiB)),
		"-chardev", "socket,id=tty,path="+serial, "-serial", "chardev:tty", "-qmp", "unix:"+control+",server=on,wait=off")
	if opt.Disk != "" {
		args = append(args, "-drive", "file="+opt.Disk+",format=raw,if=none,id=disk,cache=none", "-device", "virtio-blk-device,drive=disk")
	}
	args = append(args, opt.QEMU...)
	if opt.Incoming != "" {
		args = append(args, "-incoming", opt.Incoming)
	}
	m := &Machine{Name: opt.Name, Console: follow(l), done: make(chan struct{})}
	m.cmd = host.Command(ctx, qemu.Program, args...)
	var said strings.Builder
	m.cmd.Stdout, m.cmd.Stderr = &said, &said
	if err := m.cmd.Start(); err != nil {
		return nil, errors.Join(fmt.Errorf("machine %s: %w", opt.Name, err), l.Close())
	}
	go func() {
		_ = m.cmd.Wait() // how it ended matters to nobody: Quit kills
		l.Close()
		close(m.done)
	}()
	if m.qmp, err = m.dial(ctx, control); err != nil {
		m.Kill()
		<-m.done
		return nil, fmt.Errorf("machine %s: %w: %s", opt.Name, err, strings.TrimSpace(said.String()))
	}
	return m, nil
}

// dial connects to QEMU's control socket once it is there.
func (m *Machine) dial(ctx context.Context, path string) (*qmp, error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for {
		q, err := dialQMP(path)
		if err == nil {
			return q, nil
		}
		select {
		case <-time.After(lab.PollInterval):
		case <-m.done:
			return nil, errors.New("QEMU has ended")
		case <-ctx.Done():
			return nil, err
		}
	}
}

// Freeze stops the process as it is, in the midst of whatever it does; Thaw lets it go on.
func (m *Machine) Freeze() error { return m.cmd.Process.Signal(syscall.SIGSTOP) }

// Thaw is the end of Freeze.
func (m *Machine) Thaw() error { return m.cmd.Process.Signal(syscall.SIGCONT) }

// Ended is closed when the machine has ended.
func (m *Machine) Ended() <-chan struct{} { return m.done }

// Kill ends the machine as a power cut does.
func (m *Machine) Kill() {
	if m.qmp != nil {
		m.qmp.Close()
	}
	_ = m.cmd.Process.Kill() // fails when it has ended
	<-m.done
	<-m.Console.ended
}

// Do has QEMU carry out a command of its machine protocol, and decodes what that returns. For one goroutine at a time.
func (m *Machine) Do(command string, arguments, into any) error {
	return m.qmp.do(command, arguments, into)
}
