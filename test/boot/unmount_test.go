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

// Goal: at shutdown the processes below a mount whose path has blanks and signs of patterns are ended, those below a directory with part of its name are
// not, and that very path is unmounted. Method: the unit's own script, with programs in place of systemctl, trinas and umount.
func TestUnmount(t *testing.T) {
	script, err := filepath.Abs("../../systemd/unmount")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	bin, mounted, alike := filepath.Join(dir, "bin"), filepath.Join(dir, "my [v]ms *"), filepath.Join(dir, "my")
	for _, d := range []string{bin, filepath.Join(mounted, "images"), alike, filepath.Join(dir, "my vms x")} {
		if err := os.MkdirAll(d, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	table, done := filepath.Join(dir, "table"), filepath.Join(dir, "done")
	for path, text := range map[string]string{
		table:                           mounted + "\n",
		filepath.Join(bin, "systemctl"): "#!/bin/sh\necho stopping\n",
		filepath.Join(bin, "trinas"):    "#!/bin/sh\ncat '" + table + "'\n",
		filepath.Join(bin, "umount"):    "#!/bin/sh\nfor last; do :; done\nprintf %s \"$last\" >'" + done + "'\n: >'" + table + "'\n",
	} {
		if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	sleep := func(in string) *exec.Cmd {
		cmd := exec.Command("sleep", "600")
		cmd.Dir = in
		cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cmd.Process.Kill() })
		return cmd
	}
	user := sleep(filepath.Join(mounted, "images"))
	others := []*exec.Cmd{sleep(alike), sleep(filepath.Join(dir, "my vms x"))}
	cmd := exec.Command(script)
	cmd.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"))
	out, err := cmd.CombinedOutput()
	if path, _ := os.ReadFile(done); err != nil || string(path) != mounted {
		t.Fatalf("unmounted %q, %v: %s", path, err, out)
	}
	ended := make(chan error, 1)
	go func() { ended <- user.Wait() }()
	select {
	case <-ended:
	case <-time.After(time.Minute):
		t.Errorf("who uses the mount was left: %s", out)
	}
	for _, other := range others {
		if err := other.Process.Signal(syscall.Signal(0)); errors.Is(err, os.ErrProcessDone) || strings.Count(string(out), "\n") != 1 {
			t.Errorf("somebody else was ended: %v: %s", err, out)
		}
	}
}
