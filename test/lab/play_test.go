package lab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"trinas/replica"
	"trinas/test/need"
)

// play is one with real agents, and files that were written in it.
type play struct {
	t     *testing.T
	ctx   context.Context
	lab   *Lab
	files int
}

// labsOpened numbers the labs, so that parallel tests use different namespaces.
var labsOpened atomic.Int32

// newPlay makes a lab of three nodes, which run today's version unless opt says otherwise. It goes with the test.
func newPlay(t *testing.T, limit time.Duration, opt Options) *play {
	t.Helper()
	need.LongRun(t) // runs real agents
	ctx := needNamespaces(t)
	if opt.Binary == "" { // before the clock runs: a first build takes minutes on a busy machine
		opt.Binary = currentProgram(t)
	}
	opt.Dir = ownDisk(t)
	ctx, cancel := context.WithTimeout(ctx, limit)
	t.Cleanup(cancel)
	opt.Nodes, opt.Name = max(opt.Nodes, 3), fmt.Sprintf("lab%d-", labsOpened.Add(1))
	l, err := Open(ctx, opt)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		for _, n := range l.Nodes {
			if b, err := os.ReadFile(n.LogFile()); err == nil && t.Failed() {
				t.Logf("%s: %s", n.Name, b[max(0, len(b)-4000):])
			}
		}
		if err := l.Close(); err != nil {
			t.Error(err)
		}
		_ = l.Remove()
	})
	return &play{t: t, ctx: ctx, lab: l}
}

// mountTmpfs gives each node's data directory a tmpfs with these mount options.
func (u *play) mountTmpfs(options string) {
	u.t.Helper()
	for _, n := range u.lab.Nodes {
		if err := unix.Mount("tmpfs", n.DataDir(), "tmpfs", 0, options); err != nil {
			need.Unavailable(u.t, "this machine cannot mount a tmpfs: %v", err)
		}
		u.t.Cleanup(func() { _ = unix.Unmount(n.DataDir(), unix.MNT_DETACH) }) // it goes with the last process
	}
}

func (u *play) must(err error) {
	u.t.Helper()
	if err != nil {
		u.t.Fatal(err)
	}
}

// says has a command typed on a node, which is to end with that status and say these words.
func (u *play) says(n *Node, status int, words string, args ...string) {
	u.t.Helper()
	out, err := n.CLI(u.ctx, args...)
	exit := (*exec.ExitError)(nil)
	text := string(out)
	if errors.As(err, &exit) {
		text += err.Error()
	}
	if (exit == nil) != (status == 0) || exit != nil && exit.ExitCode() != status || !strings.Contains(text, words) {
		u.t.Errorf("%s: trinas %s: %v: %s\nwant status %d, and %q", n.Name, strings.Join(args, " "), err, text, status, words)
	}
}

func (u *play) content(number int) []byte {
	return bytes.Repeat([]byte(fmt.Sprintf("%015d\n", number)), 4096)
}

// writeThroughAll makes a file through each node and reads it through the next.
func (u *play) writeThroughAll() {
	u.t.Helper()
	servers := u.lab.Servers()
	for i, n := range servers {
		f := n.File("v", u.nextFile(), true)
		u.must(f.Write(u.ctx, u.content(u.files-1), 0))
		f.Close()
		u.read(servers[(i+1)%len(servers)], u.files-1)
	}
}

// nextFile names one more file.
func (u *play) nextFile() string {
	u.files++
	return fmt.Sprintf("file%d", u.files-1)
}

func (u *play) read(n *Node, number int) {
	u.t.Helper()
	f := n.File("v", fmt.Sprintf("file%d", number), false)
	defer f.Close()
	got, err := f.Read(u.ctx, 65536, 0)
	u.must(err)
	if !bytes.Equal(got, u.content(number)) {
		u.t.Errorf("file %d through %s is not what was written", number, n.Name)
	}
}

func (u *play) readThroughAll() {
	u.t.Helper()
	for _, n := range u.lab.Servers() {
		for number := range u.files {
			u.read(n, number)
		}
	}
}

// allCaughtUp waits until each replica has every entry on its disk. A write is acknowledged once a
// majority has it, and a replica that is a few entries behind is still UpToDate.
func (u *play) allCaughtUp() {
	u.t.Helper()
	for _, n := range u.lab.Servers() { // the primary is among them, and has the newest figures
		u.must(n.Await(u.ctx, "no replica of volume v behind", func(ctx context.Context) (bool, error) {
			v, err := n.Volume(ctx, "v")
			return err == nil && !slices.ContainsFunc(v.Replicas, func(r replica.ReplicaStatus) bool { return r.LagEntries > 0 }), err
		}))
	}
}

func (u *play) allUpToDate() {
	u.t.Helper()
	for _, watcher := range u.lab.Nodes {
		for _, n := range u.lab.Nodes {
			u.must(watcher.AwaitUpToDate(u.ctx, "v", n.Name))
		}
	}
}
