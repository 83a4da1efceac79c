package daemon

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/alert"
	"trinas/agent/internal/space"
	"trinas/replica"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func isHealthy(st control.Status) bool {
	return st.Status != nil && st.Health.Verdict == replica.OK && st.Node.Diskless == ""
}

func isDisklessBecause(words string) func(control.Status) bool {
	return func(st control.Status) bool { return isDiskless(st) && strings.Contains(st.Node.Diskless, words) }
}

// startWithoutDisk stops an agent, moves its data directory away, and starts it with run. It returns the
// directory's new path.
func startWithoutDisk(t *testing.T, a agenttest.Agent, run agenttest.RunFunc) (client *control.Client, away string) {
	away = a.Config.DataDir + ".away"
	t.Cleanup(func() { os.RemoveAll(away) })
	must(t, a.Stop(), os.Rename(a.Config.DataDir, away))
	client, _ = agenttest.Start(t, a.Config, run)
	agenttest.WaitFor(t, client, "a diskless node", isDiskless)
	return client, away
}

// hangOn replaces a file by a FIFO, so that opening it blocks as on a disk that hangs. release undoes that at
// the path that the file has by then, and wakes those who wait.
func hangOn(t *testing.T, path string) (release func(path string)) {
	saved, missing := os.ReadFile(path)
	must(t, os.RemoveAll(path), syscall.Mkfifo(path, 0o600))
	return func(path string) {
		writer, err := os.OpenFile(path, os.O_RDWR, 0)
		must(t, err, os.Remove(path))
		if missing == nil {
			must(t, os.WriteFile(path, saved, 0o600))
		}
		must(t, writer.Close())
	}
}

// Goal: a node serves its guests while its returning disk hangs, wherever in the start that happens.
func TestDiskReturn_Hangs(t *testing.T) {
	t.Parallel()
	for pattern, cause := range map[string]string{
		"volumes/*/checkpoint": "is still being opened",
		space.HistoryFile:      "a read during the start has not ended",
		alert.StateName:        "a read during the start has not ended",
	} {
		t.Run(filepath.Base(pattern), func(t *testing.T) {
			t.Parallel()
			agents := agenttest.StartCluster(t, 3, runWithStateDir)
			third := agents[2]
			_, err := agents[0].CreateVolume(t.Context(), "vm", 3)
			must(t, err)
			agenttest.WaitFor(t, third.Client, "health", isHealthy)
			third.Mount(t, "vm")
			client, away := startWithoutDisk(t, third, runWithStateDir)

			name := pattern
			if found, _ := filepath.Glob(filepath.Join(away, pattern)); len(found) > 0 {
				name = strings.TrimPrefix(found[0], away)
			}
			release := hangOn(t, filepath.Join(away, name))
			must(t, os.Rename(away, third.Config.DataDir))
			agenttest.WaitFor(t, client, "the hang to be reported", isDisklessBecause(cause))
			agenttest.WriteFile(t, third.Config.NFS.Listen[0], "written while the disk hangs")
			release(filepath.Join(third.Config.DataDir, name))
		})
	}
}

// Goal: a disk that hangs while it is opened can be replaced, and its opening never touches the new one.
func TestDiskReturn_ReplacedWhileItHangs(t *testing.T) {
	t.Parallel()
	agents := agenttest.StartCluster(t, 3, runWithStateDir)
	third, dir := agents[2], agents[2].Config.DataDir
	_, err := agents[0].CreateVolume(t.Context(), "vm", 3)
	must(t, err)
	agenttest.WaitFor(t, third.Client, "health", isHealthy)
	third.Mount(t, "vm")
	client, away := startWithoutDisk(t, third, runWithStateDir)
	checkpoints, err := filepath.Glob(filepath.Join(away, "volumes/*/checkpoint"))
	must(t, err)
	release := hangOn(t, checkpoints[0])
	must(t, os.Rename(away, dir))
	agenttest.WaitFor(t, client, "the hang to be reported", isDisklessBecause("is still being opened"))

	must(t, os.Rename(dir, away), os.Mkdir(dir, 0o700))
	agenttest.WaitFor(t, client, "the new disk to be noticed", isDisklessBecause("unmounted or replaced"))
	release(checkpoints[0])
	if _, err := client.RebuildNodeAcceptingLoss(t.Context(), []string{"vm", "other"}); err == nil || !strings.Contains(err.Error(), `volume "other"`) {
		t.Errorf("accepting the loss of an unknown volume: %v", err)
	}
	_, err = client.RebuildNode(t.Context())
	must(t, err)
	agenttest.WaitFor(t, client, "health", isHealthy)
}

// Goal: a step may take any time while the disk answers. Once it does not, a member goes diskless, and the
// step's late result is discarded. A node that cannot run diskless keeps waiting.
func TestOnDisk(t *testing.T) {
	for _, hasFallback := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			d := newDaemon(testOptions(config.Default()))
			d.hasFallback = hasFallback
			began, discarded := time.Now(), atomic.Bool{}
			progress := func() uint64 { return uint64(min(time.Since(began), time.Minute)) }
			done, err := onDisk(d, d.withoutProgress(progress),
				func() bool { time.Sleep(time.Hour); return true }, func(bool) { discarded.Store(true) })
			took := time.Since(began)
			d.diskSteps.Wait()
			gaveUp := errors.As(err, new(*nextRun)) && took == time.Minute+10*time.Second && d.revoked.Load() && discarded.Load()
			if gaveUp != hasFallback || done == hasFallback {
				t.Errorf("with a fallback: %t; the step has ended after %s: %t, %v", hasFallback, took, done, err)
			}
		})
	}
}
