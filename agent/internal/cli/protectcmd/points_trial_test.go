package protectcmd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/cli/clitest"
	"trinas/agent/internal/points"
	"trinas/test/need"
)

// onWrite is a standard error that reacts to a command's announcement of a wait.
type onWrite func()

func (f onWrite) Write(p []byte) (int, error) {
	f()
	return len(p), nil
}

// restoreTest runs trinas points test with --json, and returns the first result and the exit status.
func restoreTest(ctx context.Context, s *clitest.Site, args string, whileWaiting func()) (points.Result, base.ExitStatus) {
	s.T.Helper()
	var out bytes.Buffer
	cmd := clitest.NewTree(&out, onWrite(whileWaiting))
	cmd.SetArgs(append(strings.Fields("points test --json "+args), "--socket", s.Config.Control.Socket,
		"--config", s.Proxmox+"/trinas.toml", "--run-dir", s.Proxmox+"/run", "--task-dir", s.Proxmox+"/tasks"))
	status, err := base.ExitStatus(0), cmd.ExecuteContext(ctx)
	if err != nil && !errors.As(err, &status) {
		status = 1
	}
	s.T.Logf("trinas points test %s: %v", args, err)
	var results []points.Result
	if err := json.Unmarshal(out.Bytes(), &results); err != nil {
		s.T.Fatalf("%v: %s", err, &out)
	}
	return append(results, points.Result{})[0], status
}

// Goal: a restore test disturbs nothing, leaves nothing behind, and blames the point only for its own
// faults. Method: one real agent, and test/qmstandin in place of Proxmox's commands.
func TestPointsTest_DoesNoHarm(t *testing.T) {
	need.LongRun(t)
	const mac, copyFile = "BC:24:11:00:00:01", "nodes/n1/qemu-server/999990007.conf"
	s := clitest.NewSite(t, "fast")
	s.UseStandIns()
	s.Says("volume create vm", "is created")
	clitest.WriteFiles(t, s.Agent, map[string]clitest.SparseFile{agenttest.ImagePath(100, 0): clitest.Dense([]byte("first"))})
	s.File("nodes/n1/qemu-server/100.conf", "agent: 1\nide2: local:iso/setup.iso,media=cdrom\nmemory: 16\nnet0: virtio="+mac+",bridge=nosuchbr0\n"+
		"scsi0: fast:100/vm-100-disk-0.raw\n")
	s.File("corosync.conf", "nodelist {\nnode {\nname: n1\nnodeid: 7\n}\n}\n")
	for _, name := range []string{"answers", "offline", "excluded"} {
		s.File(name, "yes")
	}
	s.Says("protect vm --keep daily=3", "keep daily=3")
	s.ComesToSay("points 100", "point=")

	ctx, noWait := t.Context(), func() {}
	expect := func(args string, whileWaiting func(), result, cause string, status base.ExitStatus) {
		t.Helper()
		got, gotStatus := restoreTest(ctx, s, args, whileWaiting)
		if got.Result != result || !strings.Contains(got.Error, cause) || gotStatus != status {
			t.Fatalf("trinas points test %s: %+v and the status %d, want %s (%s) and %d", args, got, gotStatus, result, cause, status)
		}
	}
	isClean := func() {
		t.Helper()
		left, _ := filepath.Glob(s.Proxmox + "/nodes/n1/*/9*")
		notes, _ := filepath.Glob(s.Proxmox + "/priv/trinas/*.test-copy")
		if out := s.Run("ls -R vm") + s.Run("trash list"); len(left)+len(notes) > 0 || strings.Contains(out, "vm-9999") {
			t.Fatalf("the test leaves %q %q\n%s", left, notes, out)
		}
	}

	t.Log("a foreign ISO image and an offline storage do not matter, and the node's number is used again")
	for range 2 {
		if expect("100", noWait, control.TestPassed, "", 0); !strings.Contains(s.Read("started"), "vm-999990007-disk-0") {
			t.Errorf("the copy has the configuration\n%s", s.Read("started"))
		}
	}
	isClean()

	t.Log("a slow start ends before the copy is removed, after a timeout and after an interrupt")
	s.File("slow", "")
	expect("100 --timeout 10ms", func() { s.Remove("slow") }, control.TestUntested, "start has not finished within 10ms", guestsUntested)
	isClean()
	s.Says("points", "could not be tested: qm start has not finished")
	s.File("slow", "")
	s.Remove("started")
	interrupted, interrupt := context.WithCancel(ctx)
	agenttest.Repeat(t, 10*time.Millisecond, func(context.Context) {
		if s.Read("started") != "" {
			interrupt()
		}
	})
	if got, status := restoreTest(interrupted, s, "100", func() { s.Remove("slow") }); got.Result != control.TestUntested || status != guestsUntested {
		t.Errorf("an interrupted test has the result %+v and the status %d", got, status)
	}
	isClean()

	t.Log("a backup's lock is respected")
	s.File("on-start", `echo "lock: backup" >>$conf`)
	duringBackup := ""
	expect("100", func() {
		duringBackup = s.Read(copyFile)
		s.File(copyFile, strings.TrimSuffix(duringBackup, "lock: backup\n"))
	}, control.TestPassed, "", 0)
	if !strings.HasSuffix(duringBackup, "disk-0.raw\nlock: backup\n") {
		t.Errorf("during its backup, the copy has the configuration %q", duringBackup)
	}
	isClean()

	t.Log("a backup job that has listed the copy finds it")
	s.File("tasks/active", "")
	s.File("on-start", fmt.Sprintf(`printf 'UPID:n1:%08X:00000001:%%08X:vzdump::root@pam: 0\n' $(date +%%s) >tasks/active`, os.Getpid()))
	expect("100", func() {
		if s.Read(copyFile) == "" {
			t.Error("the copy is gone before its backup")
		}
		s.File("tasks/active", "")
	}, control.TestPassed, "", 0)
	if s.Read("tasks/active") != "" {
		t.Error("the test has not waited for the backup job")
	}
	s.Remove("on-start")
	isClean()

	t.Log("the node's faults are no verdict, and do not hide one")
	s.File("refuses", "bridge 'nosuchbr0' does not exist")
	expect("100", noWait, control.TestUntested, "this node lacks the bridge nosuchbr0", guestsUntested)
	s.File("refuses", "the image is corrupt")
	expect("100", noWait, control.TestFailed, "the image is corrupt", 1)
	s.Remove("refuses", "answers")
	s.File("state", "io-error")
	expect("100", noWait, control.TestUntested, "io-error", guestsUntested)
	s.Says("points", "exit status 255: the image is corrupt")
	s.Remove("state")
	s.File("answers", "")
	storages := s.Read("storage.cfg")
	s.File("storage.cfg", storages+"\tnodes n2\n")
	expect("100", noWait, control.TestUntested, "the storage fast is not enabled on this node", guestsUntested)
	s.File("storage.cfg", storages)

	t.Log("a copy that cannot be removed is a health problem until it is")
	s.File("broken", "")
	expect("100", noWait, control.TestPassed, "", 1)
	s.ComesToSay("health", "a restore test has left its copy behind: 999990007")
	s.Remove("broken")
	s.File(copyFile, s.Read(copyFile)+"net1: virtio="+mac+"\n") // as release 0.4.0 left its copies
	expect("--clean", noWait, "", "", 0)
	isClean()
	if released := s.Read("released"); strings.Contains(released, mac) || !strings.Contains(released, "virtio=02:") {
		t.Errorf("these addresses were released:\n%s", released)
	}
	s.Holds("excluded", "yes")

	t.Log("the admin's number is used, unless it has somebody's data")
	s.File("trinas.toml", s.Read("trinas.toml")+"test_vmid = 999990500\n")
	clitest.WriteFiles(t, s.Agent, map[string]clitest.SparseFile{agenttest.ImagePath(999990500, 0): clitest.Dense([]byte("mine"))})
	expect("100", noWait, control.TestUntested, "999990500, has a guest, disks or trash", guestsUntested)
	s.Says("image export vm "+agenttest.ImagePath(999990500, 0)+" -", "mine")
}

// Goal: a diskless node, which cannot record a result, says so before it starts anything.
func TestPointsTest_Diskless(t *testing.T) {
	need.LongRun(t)
	s, runOne := &clitest.Site{T: t, Proxmox: t.TempDir()}, clitest.RunAgent()
	s.File("nodes/n3/qemu-server/100.conf", "scsi0: vm:100/vm-100-disk-0.raw\n")
	s.File("storage.cfg", "trinas: vm\n")
	s.File("trinas.toml", "[pve]\ndir = '"+s.Proxmox+"'\n")
	run := func(ctx context.Context, c config.Config) error {
		c.PVE.Dir, c.StateDir = s.Proxmox, filepath.Join(filepath.Dir(c.Control.Socket), "state")
		return runOne(ctx, c)
	}
	s.Agent = agenttest.StartCluster(t, 3, run)[2]
	s.Says("volume create vm", "is created")
	clitest.WriteFiles(t, s.Agent, map[string]clitest.SparseFile{agenttest.ImagePath(100, 0): clitest.Dense([]byte("first"))})
	s.Says("protect vm --keep daily=3", "keep daily=3")
	s.ComesToSay("points 100", "point=")
	if err := errors.Join(s.Stop(), os.RemoveAll(s.Config.DataDir), os.Mkdir(s.Config.DataDir, 0o700)); err != nil {
		t.Fatal(err)
	}
	client, _ := agenttest.Start(t, s.Config, run)
	agenttest.WaitFor(t, client, "a diskless node", func(st control.Status) bool { return st.Status != nil && st.Node.Diskless != "" })
	s.ComesToSay("points 100", "point=")
	if got, status := restoreTest(t.Context(), s, "100", func() {}); got.Result != control.TestUntested || !strings.Contains(got.Error, "without its data disk") || status != guestsUntested {
		t.Errorf("the result is %+v, and the status %d", got, status)
	}
}
