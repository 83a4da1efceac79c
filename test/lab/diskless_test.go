package lab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"trinas/agent/drill"
	"trinas/test/need"
)

// diskFault is a cluster whose node n1 is the primary, has its data on a loop device, and runs two guests:
// QEMU over NBD, and a writer over NFS.
type diskFault struct {
	*play
	n1, n2 *Node
	pid    int
	qemu   *qemuIO
	writes int // by qemu
	nfs    *Writer
	stop   func()
}

func newDiskFault(t *testing.T) *diskFault {
	if err := Need("qemu-io", "mkfs.ext4", "mount", "fsfreeze", "nsenter"); err != nil {
		need.Missing(t, err)
	}
	f := &diskFault{play: newPlay(t, 3*time.Minute, Options{StateDir: true, Config: "[log]\nlimit = \"256MiB\"\nsegment = \"16MiB\"\n"})}
	f.n1, f.n2 = f.lab.Nodes[0], f.lab.Nodes[1]
	image := filepath.Join(f.n1.Dir, "disk")
	f.shell("truncate -s 1G %s && mkfs.ext4 -q %[1]s", image)
	if out, err := exec.Command("mount", "-o", "loop", image, f.n1.DataDir()).CombinedOutput(); err != nil {
		need.Unavailable(t, "this machine cannot mount a loop device: %v: %s", err, out)
	}
	t.Cleanup(func() {
		_ = exec.Command("fsfreeze", "--unfreeze", f.n1.DataDir()).Run() // it is frozen only after a failure
		_ = unix.Unmount(f.n1.DataDir(), unix.MNT_DETACH)                // some tests have done that
	})
	f.must(f.lab.Form(f.ctx))
	f.must(f.lab.CreateVolume(f.ctx, "v"))
	f.must(f.lab.SetPrimary(f.ctx, "v", f.n1))
	f.pid = f.n1.PID()

	file := f.n1.File("v", "disk", true)
	defer file.Close()
	f.must(file.Write(f.ctx, []byte{1}, diskBytes-1))
	f.must(f.n1.Activate(f.ctx, "v", "disk"))
	disk, err := f.n1.control.Disk(f.ctx, "v", "disk")
	f.must(err)
	f.qemu = openDisk(f.ctx, t, disk)
	f.write()

	other := f.n1.File("v", "file", true)
	f.nfs = NewWriter(other, 64, 4096)
	ctx, cancel := context.WithCancel(f.ctx)
	done := make(chan error, 1)
	go func() { done <- f.nfs.Run(ctx) }()
	f.stop = func() {
		cancel()
		f.must(<-done)
		other.Close()
	}
	return f
}

func (f *diskFault) shell(format string, args ...any) {
	f.t.Helper()
	if out, err := exec.Command("sh", "-c", fmt.Sprintf(format, args...)).CombinedOutput(); err != nil {
		f.t.Fatalf("%s: %v: %s", fmt.Sprintf(format, args...), err, out)
	}
}

// write returns when QEMU has written its next block.
func (f *diskFault) write() {
	f.writes++
	f.qemu.say("write -P %d %dM 64k", f.writes, f.writes)
	f.qemu.await("wrote")
}

// continues expects that QEMU writes again, and that the other nodes report why n1 is diskless.
func (f *diskFault) continues(cause string) {
	f.t.Helper()
	began := time.Now()
	f.write()
	f.t.Logf("QEMU has paused for %s", time.Since(began).Round(100*time.Millisecond))
	f.awaitHealth("node n1 runs without its data disk", cause)
	f.write()
}

func (f *diskFault) awaitHealth(words ...string) {
	f.t.Helper()
	f.must(f.n2.Await(f.ctx, "the health "+strings.Join(words, ", "), func(ctx context.Context) (bool, error) {
		st, err := f.n2.Status(ctx)
		if err != nil {
			return false, err
		}
		for _, word := range words {
			if text := fmt.Sprintf("{%s %v}", st.Health.Verdict, st.Health.Problems); !strings.Contains(text, word) {
				return false, errors.New(text)
			}
		}
		return true, nil
	}))
}

// finish waits for full redundancy, and then reads everything back while n1's own disk is needed.
func (f *diskFault) finish() {
	f.t.Helper()
	f.awaitHealth("{OK []}")
	f.write()
	f.stop()
	f.t.Logf("the NFS client has paused for %s", f.nfs.Longest().Round(100*time.Millisecond))
	if f.n1.PID() != f.pid || !f.n1.Running() {
		f.t.Error("the agent has exited")
	}
	if log, err := os.ReadFile(f.n1.LogFile()); err != nil || bytes.Contains(log, eventField("requests-dropped")) {
		f.t.Errorf("the agent reports overdue requests, or its log is unreadable: %v", err)
	}
	f.must(f.lab.SetPrimary(f.ctx, "v", f.n1))
	f.stopNodes(f.n2)
	for i := 1; i <= f.writes; i++ {
		f.qemu.say("read -P %d %dM 64k", i, i)
	}
	f.qemu.end()
	file := f.n1.File("v", "file", false)
	defer file.Close()
	if lost, err := f.nfs.Check(f.ctx, file); err != nil || lost != (drill.Losses{}) {
		f.t.Errorf("the file has lost %+v: %v", lost, err)
	}
}

// replace takes the disk away from under the running agent, which leaves an empty directory, and rebuilds there.
func (f *diskFault) replace() {
	f.t.Helper()
	f.says(f.n1, 1, "", "node", "rebuild") // not on the broken disk
	f.shell("nsenter -t %s -m umount --lazy %s", strconv.Itoa(f.n1.PID()), f.n1.DataDir())
	f.says(f.n1, 0, "This node uses its new disk", "node", "rebuild")
}

// Goal: guests outlive their node's data disk in each of its ways to fail, and outlive its return or its
// replacement, without an error or a loss. Method: real file systems. The pauses are logged, and
// TestDiskless_GuestContinues in replica/sim bounds them in virtual time.
func TestDiskless(t *testing.T) {
	t.Parallel()
	for name, play := range map[string]func(*diskFault){
		"errors": func(f *diskFault) {
			const shutDown, withoutFlush = 0x8004587D, 2 // EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH
			dir, err := os.Open(f.n1.DataDir())
			f.must(err)
			f.must(errors.Join(unix.IoctlSetPointerInt(int(dir.Fd()), shutDown, withoutFlush), dir.Close()))
			f.continues("input/output error")
			f.replace()
		},
		"read-only": func(f *diskFault) {
			f.shell("mount -o remount,abort %s", f.n1.DataDir())
			f.continues("") // the kernel's error depends on who notices first
			f.replace()
		},
		"hangs": func(f *diskFault) {
			f.shell("fsfreeze --freeze %s", f.n1.DataDir())
			f.continues("the disk under the data directory hangs")
			f.shell("fsfreeze --unfreeze %s", f.n1.DataDir())
		},
		"gone at boot": func(f *diskFault) {
			f.stopNodes(f.n1)
			f.must(unix.Unmount(f.n1.DataDir(), unix.MNT_DETACH))
			f.must(f.n1.Launch(f.ctx))
			f.pid = f.n1.PID()
			f.continues("it is empty")
			f.shell("nsenter -t %d -m mount -o loop %s %s", f.pid, filepath.Join(f.n1.Dir, "disk"), f.n1.DataDir())
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newDiskFault(t)
			play(f)
			f.finish()
		})
	}
}
