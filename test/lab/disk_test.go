package lab

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"trinas/agent/control"
	"trinas/test/need"
)

// diskBytes is the size of the test's images.
const diskBytes = 64 << 20

// diskURI is how programs reach an image over NBD.
func diskURI(at control.Disk) string { return "nbd+unix:///" + at.Export + "?socket=" + at.Socket }

// qemuIO is a qemu-io that has an image as QEMU would, and gets commands while it runs.
type qemuIO struct {
	t   *testing.T
	cmd *exec.Cmd
	in  io.WriteCloser
	out *bufio.Reader
	all strings.Builder // what has been read of out
}

func openDisk(ctx context.Context, t *testing.T, at control.Disk) *qemuIO {
	t.Helper()
	q := &qemuIO{t: t, cmd: exec.CommandContext(ctx, "stdbuf", "-i0", "qemu-io", "--image-opts", // else commands stay in its buffer while none follow

		"driver=raw,file.driver=nbd,file.server.type=unix,file.server.path="+at.Socket+",file.export="+at.Export+",file.reconnect-delay=60")}
	in, err := q.cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := q.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	q.cmd.Stderr = q.cmd.Stdout
	if err := q.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	q.in, q.out = in, bufio.NewReader(out)
	q.sync() // the image is open
	return q
}

// sync waits until qemu-io has begun all that it was told.
func (q *qemuIO) sync() {
	q.t.Helper()
	q.say("length")
	q.await("MiB")
}

// await reads until a line has this text.
func (q *qemuIO) await(text string) {
	q.t.Helper()
	for {
		line, err := q.out.ReadString('\n')
		q.all.WriteString(line)
		if err != nil {
			q.t.Fatalf("qemu-io: %v\n%s", err, q.all.String())
		}
		if strings.Contains(line, text) {
			return
		}
	}
}

func (q *qemuIO) say(format string, a ...any) {
	q.t.Helper()
	if _, err := fmt.Fprintf(q.in, format+"\n", a...); err != nil {
		q.t.Fatalf("qemu-io has ended: %v", err)
	}
}

// end has qemu-io end, and sees that nothing has failed.
func (q *qemuIO) end() {
	q.t.Helper()
	q.in.Close()
	_, readErr := io.Copy(&q.all, q.out)
	err := errors.Join(readErr, q.cmd.Wait())
	if out := q.all.String(); err != nil || strings.Contains(out, "failed") || strings.Contains(out, "error") {
		q.t.Errorf("qemu-io: %v\n%s", err, out)
	}
}

// Goal: QEMU's and libnbd's programs have images over NBD as they have disks: what is written is there through every node, a discard gives room back on all, and
// neither the end of the node's agent nor that of the primary is an error, or brings old bytes back. An image that is not active can only be read.
// Method: real agents, killed while writes are under way.
func TestDisks(t *testing.T) {
	t.Parallel()
	for _, program := range []string{"qemu-io", "qemu-img", "nbdinfo", "nbdcopy"} {
		if _, err := exec.LookPath(program); err != nil {
			need.Missing(t, err)
		}
	}
	u := newPlay(t, 2*time.Minute, Options{})
	ctx, l := u.ctx, u.lab
	n1, n2 := l.Nodes[0], l.Nodes[1]
	u.must(l.Form(ctx))
	u.must(l.CreateVolume(ctx, "v"))
	f := n1.File("v", "disk", true)
	defer f.Close()
	u.must(f.Write(ctx, []byte{1}, diskBytes-1))
	disk, err := n1.control.Disk(ctx, "v", "disk")
	u.must(err)
	uri := diskURI(disk)
	run := func(program string, args ...string) string {
		t.Helper()
		out, err := exec.CommandContext(ctx, program, args...).CombinedOutput()
		if err != nil {
			t.Fatalf("%s %s: %v\n%s", program, strings.Join(args, " "), err, out)
		}
		return string(out)
	}
	has := func(out string, wants ...string) {
		t.Helper()
		for _, want := range wants {
			if !strings.Contains(out, want) {
				t.Errorf("no %q in:\n%s", want, out)
			}
		}
	}

	has(run("nbdinfo", uri), "is_read_only: true", "export-size: 67108864")
	out, _ := exec.CommandContext(ctx, "nbdinfo", "nbd+unix:///v/none?socket="+disk.Socket).CombinedOutput()
	has(string(out), "No such file or directory for export")
	u.must(n1.Activate(ctx, "v", "disk"))
	has(run("nbdinfo", uri), "is_read_only: false", "can_multi_conn: true", "block_size_minimum: 512", "block_size_maximum: 1048576")
	has(run("nbdinfo", "--list", "nbd+unix:///?socket="+disk.Socket), `export="v/disk"`)

	// Holes, and the room that they give back.
	used := func() uint64 {
		t.Helper()
		v, err := n2.Volume(ctx, "v")
		u.must(err)
		return v.UsedBytes
	}
	run("qemu-io", "-f", "raw", "-c", "write -P 5 0 16M", "-c", "write -P 6 20M 4k", uri)
	full := used()
	run("qemu-io", "-f", "raw", "-c", "discard 4M 8M", "-c", "read -P 5 0 4M", "-c", "read -P 0 4M 8M", uri)
	if left := used(); left != full-8<<20 {
		t.Errorf("%d bytes are used after a discard of 8 MiB, and were %d before", left, full)
	}
	has(run("qemu-img", "map", "--output=json", "-f", "raw", uri), `"start": 4194304, "length": 8388608, "depth": 0, "present": true, "zero": true, "data": false`)

	// Several connections at once write an image, as nbdcopy and QEMU's mirrors do: none ends another.
	data := make([]byte, 24<<20)
	_, _ = rand.NewChaCha8([32]byte{1}).Read(data[8<<20:])
	image := filepath.Join(t.TempDir(), "image")
	u.must(os.WriteFile(image, data, 0o600))
	run("nbdcopy", "--connections=4", "--destination-is-zero", image, uri)
	run("nbdcopy", "--connections=4", uri, image+".back")
	back, err := os.ReadFile(image + ".back")
	u.must(err)
	if !bytes.Equal(back[8<<20:24<<20], data[8<<20:]) || len(back) != diskBytes {
		t.Error("nbdcopy reads something else than it has written")
	}

	// QEMU learns a new size when it connects anew, for which a request is needed.
	q := openDisk(ctx, t, disk)
	u.must(f.Write(ctx, []byte{1}, 2*diskBytes-1))
	reopened, err := n1.control.Reopen(ctx, "v", "disk")
	u.must(err)
	if reopened.Closed != 1 {
		t.Errorf("%d connections were closed", reopened.Closed)
	}
	q.say("read -q 0 512")
	q.say("truncate %d", 2*diskBytes)
	q.say("length")
	q.await("128 MiB")
	q.end()

	// The node's agent is stopped, then killed, then the primary is, while writes are under way. The last one of each block counts.
	u.must(l.SetPrimary(ctx, "v", n2))
	q = openDisk(ctx, t, disk)
	for round, strike := range []struct {
		victim *Node
		signal syscall.Signal
	}{{n1, syscall.SIGTERM}, {n1, syscall.SIGKILL}, {n2, syscall.SIGKILL}} {
		for i := range 48 {
			q.say("aio_write -q -P %d %dk 64k", 10+60*round+i, 64*i)
			if i == 24 {
				q.sync()
				strike.victim.Kill(strike.signal)
				_ = strike.victim.Wait(ctx) // killed: an error
			}
		}
		if strike.victim == n1 {
			u.must(n1.Start(ctx))
		}
		q.say("aio_flush")
		for i := range 48 {
			q.say("write -q -P %d %dk 64k", 11+60*round+i, 64*i)
			q.say("read -q -P %d %dk 64k", 11+60*round+i, 64*i)
		}
	}
	q.end()
	u.must(n2.Start(ctx))
	got, err := l.Nodes[2].File("v", "disk", false).Read(ctx, 65536, 64<<10)
	u.must(err)
	if !bytes.Equal(got, bytes.Repeat([]byte{132}, 65536)) {
		t.Errorf("over NFS the second 64 KiB begin with %d", got[0])
	}
}
