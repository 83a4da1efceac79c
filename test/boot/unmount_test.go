package main

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// unmount runs the unit's own script, with shell commands in place of trinas and umount, and returns its output.
func unmount(t *testing.T, trinas, umount string) string {
	t.Helper()
	bin := t.TempDir()
	for name, text := range map[string]string{"systemctl": "echo stopping", "trinas": trinas, "umount": umount} {
		if err := os.WriteFile(filepath.Join(bin, name), []byte("#!/bin/sh\n"+text+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.Command("../../systemd/unmount")
	cmd.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"))
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return string(out)
}

// sleepIn starts a process in a new directory, after the shell command first, and waits until that command has run.
func sleepIn(t *testing.T, dir, first string) *exec.Cmd {
	t.Helper()
	cmd := exec.Command("sh", "-c", first+"; echo; exec sleep 600")
	cmd.Dir = dir
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	out, err := cmd.StdoutPipe()
	if err = errors.Join(err, os.MkdirAll(dir, 0o700), cmd.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill() })
	if _, err := out.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	return cmd
}

// ends reports whether a process ends within a minute.
func ends(cmd *exec.Cmd) bool {
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	select {
	case <-ended:
		return true
	case <-time.After(time.Minute):
		return false
	}
}

// Goal: if a mount's path has blanks and wildcards, exactly that path is unmounted. The processes below it are ended, and
// those in directories with similar names are not.
func TestUnmount(t *testing.T) {
	dir := t.TempDir()
	mounted, done := filepath.Join(dir, "my [v]ms *"), filepath.Join(dir, "done")
	user := sleepIn(t, filepath.Join(mounted, "images"), ":")
	others := []*exec.Cmd{sleepIn(t, filepath.Join(dir, "my"), ":"), sleepIn(t, filepath.Join(dir, "my vms x"), ":")}
	out := unmount(t, "[ -s '"+done+"' ] || echo '"+mounted+"'", `for last; do :; done; printf %s "$last" >'`+done+"'")
	if path, err := os.ReadFile(done); string(path) != mounted {
		t.Fatalf("unmounted %q, %v: %s", path, err, out)
	}
	if !ends(user) {
		t.Errorf("the mount's user was not ended: %s", out)
	}
	for _, other := range others {
		if err := other.Process.Signal(syscall.Signal(0)); errors.Is(err, os.ErrProcessDone) || strings.Count(out, "\n") != 1 {
			t.Errorf("another process was ended: %v: %s", err, out)
		}
	}
}

// Goal: on a host so busy that one attempt takes two seconds, the second attempt already kills a process that ignores SIGTERM.
func TestUnmount_BusyHost(t *testing.T) {
	dir := t.TempDir()
	mounted, attempts := filepath.Join(dir, "vms"), filepath.Join(dir, "attempts")
	user := sleepIn(t, mounted, "trap '' TERM")
	out := unmount(t, "printf x >>'"+attempts+"'; case $(cat '"+attempts+"') in xx) sleep 2;; xxx) exit;; esac; echo '"+mounted+"'", ":")
	if !strings.Contains(out, "SIGKILL") || !ends(user) {
		t.Errorf("the mount's user was not killed: %s", out)
	}
}
