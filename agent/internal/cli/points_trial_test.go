package cli

import (
	"bytes"
	"context"
	_ "embed"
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
	"trinas/agent/internal/points"
	"trinas/test/need"
)

//go:embed testdata/qm
var standInTool string

// useStandIns makes the stand-ins for qm and pct of this site the ones that commands find.
func (s *mirrorSite) useStandIns() {
	s.file("bin/qm", standInTool)
	s.file("bin/pct", standInTool)
	s.file("priv/.keep", "")
	s.t.Setenv("PATH", s.proxmox+"/bin:"+os.Getenv("PATH"))
}

func (s *mirrorSite) read(name string) string {
	raw, _ := os.ReadFile(filepath.Join(s.proxmox, name))
	return string(raw)
}

func (s *mirrorSite) remove(names ...string) {
	for _, name := range names {
		if err := os.Remove(filepath.Join(s.proxmox, name)); err != nil {
			s.t.Fatal(err)
		}
	}
}

// onWrite is a standard error that reacts to a command's announcement of a wait.
type onWrite func()

func (f onWrite) Write(p []byte) (int, error) {
	f()
	return len(p), nil
}

// restoreTest runs trinas points test with --json, and returns the first result and the exit status.
func (s *mirrorSite) restoreTest(ctx context.Context, args string, whileWaiting func()) (points.Result, exitStatus) {
	s.t.Helper()
	var out bytes.Buffer
	cmd := New(testVersion, &out, onWrite(whileWaiting))
	cmd.SetArgs(append(strings.Fields("points test --json "+args), "--socket", s.Config.Control.Socket,
		"--config", s.proxmox+"/trinas.toml", "--run-dir", s.proxmox+"/run", "--task-dir", s.proxmox+"/tasks"))
	status, err := exitStatus(0), cmd.ExecuteContext(ctx)
	if err != nil && !errors.As(err, &status) {
		status = 1
	}
	s.t.Logf("trinas points test %s: %v", args, err)
	var results []points.Result
	if err := json.Unmarshal(out.Bytes(), &results); err != nil {
		s.t.Fatalf("%v: %s", err, &out)
	}
	return append(results, points.Result{})[0], status
}

// Goal: a restore test disturbs nothing, leaves nothing behind, and blames the point only for its own
// faults. Method: one real agent, and testdata/qm in place of Proxmox's commands.
func TestPointsTest_DoesNoHarm(t *testing.T) {
	need.LongRun(t)
	const mac, copyFile = "BC:24:11:00:00:01", "nodes/n1/qemu-server/999990007.conf"
	s := newMirrorSite(t, "fast")
	s.useStandIns()
	s.says("volume create vm", "is created")
	writeFiles(t, s.Agent, map[string]sparseFile{agenttest.ImagePath(100, 0): {5, []byte("first")}})
	s.file("nodes/n1/qemu-server/100.conf", "agent: 1\nide2: local:iso/setup.iso,media=cdrom\nmemory: 16\nnet0: virtio="+mac+",bridge=nosuchbr0\n"+
		"scsi0: fast:100/vm-100-disk-0.raw\n")
	s.file("corosync.conf", "nodelist {\nnode {\nname: n1\nnodeid: 7\n}\n}\n")
	for _, name := range []string{"answers", "offline", "excluded"} {
		s.file(name, "yes")
	}
	s.says("protect vm --keep daily=3", "keep daily=3")
	s.comesToSay("points 100", "point=")

	ctx, noWait := t.Context(), func() {}
	expect := func(args string, whileWaiting func(), result, cause string, status exitStatus) {
		t.Helper()
		got, gotStatus := s.restoreTest(ctx, args, whileWaiting)
		if got.Result != result || !strings.Contains(got.Error, cause) || gotStatus != status {
			t.Fatalf("trinas points test %s: %+v and the status %d, want %s (%s) and %d", args, got, gotStatus, result, cause, status)
		}
	}
	isClean := func() {
		t.Helper()
		left, _ := filepath.Glob(s.proxmox + "/nodes/n1/*/9*")
		notes, _ := filepath.Glob(s.proxmox + "/priv/trinas/*.test-copy")
		if out := s.run("ls -R vm") + s.run("trash list"); len(left)+len(notes) > 0 || strings.Contains(out, "vm-9999") {
			t.Fatalf("the test leaves %q %q\n%s", left, notes, out)
		}
	}

	t.Log("a foreign ISO image and an offline storage do not matter, and the node's number is used again")
	for range 2 {
		if expect("100", noWait, control.TestPassed, "", 0); !strings.Contains(s.read("started"), "vm-999990007-disk-0") {
			t.Errorf("the copy has the configuration\n%s", s.read("started"))
		}
	}
	isClean()

	t.Log("a slow start ends before the copy is removed, after a timeout and after an interrupt")
	s.file("slow", "")
	expect("100 --timeout 10ms", func() { s.remove("slow") }, control.TestUntested, "start has not finished within 10ms", guestsUntested)
	isClean()
	s.says("points", "could not be tested: qm start has not finished")
	s.file("slow", "")
	s.remove("started")
	interrupted, interrupt := context.WithCancel(ctx)
	agenttest.Repeat(t, 10*time.Millisecond, func(context.Context) {
		if s.read("started") != "" {
			interrupt()
		}
	})
	if got, status := s.restoreTest(interrupted, "100", func() { s.remove("slow") }); got.Result != control.TestUntested || status != guestsUntested {
		t.Errorf("an interrupted test has the result %+v and the status %d", got, status)
	}
	isClean()

	t.Log("a backup's lock is respected")
	s.file("on-start", `echo "lock: backup" >>$conf`)
	duringBackup := ""
	expect("100", func() {
		duringBackup = s.read(copyFile)
		s.file(copyFile, strings.TrimSuffix(duringBackup, "lock: backup\n"))
	}, control.TestPassed, "", 0)
	if !strings.HasSuffix(duringBackup, "disk-0.raw\nlock: backup\n") {
		t.Errorf("during its backup, the copy has the configuration %q", duringBackup)
	}
	isClean()

	t.Log("a backup job that has listed the copy finds it")
	s.file("tasks/active", "")
	s.file("on-start", fmt.Sprintf(`printf 'UPID:n1:%08X:00000001:%%08X:vzdump::root@pam: 0\n' $(date +%%s) >tasks/active`, os.Getpid()))
	expect("100", func() {
		if s.read(copyFile) == "" {
			t.Error("the copy is gone before its backup")
		}
		s.file("tasks/active", "")
	}, control.TestPassed, "", 0)
	if s.read("tasks/active") != "" {
		t.Error("the test has not waited for the backup job")
	}
	s.remove("on-start")
	isClean()

	t.Log("the node's faults are no verdict, and do not hide one")
	s.file("refuses", "bridge 'nosuchbr0' does not exist")
	expect("100", noWait, control.TestUntested, "this node lacks the bridge nosuchbr0", guestsUntested)
	s.file("refuses", "the image is corrupt")
	expect("100", noWait, control.TestFailed, "the image is corrupt", 1)
	s.remove("refuses", "answers")
	s.file("state", "io-error")
	expect("100", noWait, control.TestUntested, "io-error", guestsUntested)
	s.says("points", "failed: qm start: the image is corrupt")
	s.remove("state")
	s.file("answers", "")
	storages := s.read("storage.cfg")
	s.file("storage.cfg", storages+"\tnodes n2\n")
	expect("100", noWait, control.TestUntested, "the storage fast is not enabled on this node", guestsUntested)
	s.file("storage.cfg", storages)

	t.Log("a copy that cannot be removed is a health problem until it is")
	s.file("broken", "")
	expect("100", noWait, control.TestPassed, "", 1)
	s.comesToSay("health", "a restore test has left its copy behind: 999990007")
	s.remove("broken")
	s.file(copyFile, s.read(copyFile)+"net1: virtio="+mac+"\n") // as release 0.4.0 left its copies
	expect("--clean", noWait, "", "", 0)
	isClean()
	if released := s.read("released"); strings.Contains(released, mac) || !strings.Contains(released, "virtio=02:") {
		t.Errorf("these addresses were released:\n%s", released)
	}
	s.holds("excluded", "yes")

	t.Log("the admin's number is used, unless it has somebody's data")
	s.file("trinas.toml", s.read("trinas.toml")+"test_vmid = 999990500\n")
	writeFiles(t, s.Agent, map[string]sparseFile{agenttest.ImagePath(999990500, 0): {4, []byte("mine")}})
	expect("100", noWait, control.TestUntested, "999990500, has a guest, disks or trash", guestsUntested)
	s.says("image export vm "+agenttest.ImagePath(999990500, 0)+" -", "mine")
}

// Goal: a diskless node, which cannot record a result, says so before it starts anything.
func TestPointsTest_Diskless(t *testing.T) {
	need.LongRun(t)
	s, runOne := &mirrorSite{t: t, proxmox: t.TempDir()}, runAgent()
	s.file("nodes/n3/qemu-server/100.conf", "scsi0: vm:100/vm-100-disk-0.raw\n")
	s.file("storage.cfg", "trinas: vm\n")
	s.file("trinas.toml", "[pve]\ndir = '"+s.proxmox+"'\n")
	run := func(ctx context.Context, c config.Config) error {
		c.PVE.Dir, c.StateDir = s.proxmox, filepath.Join(filepath.Dir(c.Control.Socket), "state")
		return runOne(ctx, c)
	}
	s.Agent = agenttest.StartCluster(t, 3, run)[2]
	s.says("volume create vm", "is created")
	writeFiles(t, s.Agent, map[string]sparseFile{agenttest.ImagePath(100, 0): {5, []byte("first")}})
	s.says("protect vm --keep daily=3", "keep daily=3")
	s.comesToSay("points 100", "point=")
	if err := errors.Join(s.Stop(), os.RemoveAll(s.Config.DataDir), os.Mkdir(s.Config.DataDir, 0o700)); err != nil {
		t.Fatal(err)
	}
	client, _ := agenttest.Start(t, s.Config, run)
	agenttest.WaitFor(t, client, "a diskless node", func(st control.Status) bool { return st.Status != nil && st.Node.Diskless != "" })
	s.comesToSay("points 100", "point=")
	if got, status := s.restoreTest(t.Context(), "100", func() {}); got.Result != control.TestUntested || !strings.Contains(got.Error, "without its data disk") || status != guestsUntested {
		t.Errorf("the result is %+v, and the status %d", got, status)
	}
}
