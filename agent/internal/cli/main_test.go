package cli

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"trinas/agent/internal/cli/clitest"
)

func TestMain(m *testing.M) { clitest.Main(m, New) }

// Goal: a run that fails soon lasts failPause, one that has lasted so long ends at once, and a signal ends the pause.
func TestPauseAfterFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, tt := range []struct{ ran, signal, want time.Duration }{
			{0, time.Hour, failPause},
			{failPause / 2, time.Hour, failPause / 2},
			{failPause, time.Hour, 0},
			{time.Hour, time.Hour, 0},
			{0, time.Second, time.Second},
			{0, 0, 0},
		} {
			began := time.Now()
			time.Sleep(tt.ran)
			failed := time.Now()
			ctx, cancel := context.WithTimeout(t.Context(), tt.signal)
			pauseAfterFailure(ctx, began)
			cancel()
			if took := time.Since(failed); took != tt.want {
				t.Errorf("failed after %v, a signal %v later: paused for %v, want %v", tt.ran, tt.signal, took, tt.want)
			}
		}
	})
}

// Goal: the program itself pauses when systemd has started it as the unit does, and has told its reason. Method: the test's own
// program, started again, with a configuration that is refused.
func TestMain_Pauses(t *testing.T) {
	if os.Getenv("TRINAS_TEST_MAIN") != "" {
		os.Setenv("SYSTEMD_EXEC_PID", strconv.Itoa(os.Getpid()))
		os.Args = []string{"trinas", "agent", "--config", "/nonexistent/trinas.toml"}
		Main(clitest.Version)
		return
	}
	cmd := exec.Command(os.Args[0], "-test.run=^TestMain_Pauses$")
	cmd.Env = append(os.Environ(), "TRINAS_TEST_MAIN=1", "NOTIFY_SOCKET=/nonexistent")
	began := time.Now()
	out, err := cmd.CombinedOutput()
	var exit *exec.ExitError
	if !errors.As(err, &exit) || exit.ExitCode() != 1 || !strings.Contains(string(out), "trinas: read configuration") {
		t.Errorf("it ended with %v: %s", err, out)
	}
	if took := time.Since(began); took < failPause {
		t.Errorf("it ended after %v, before %v", took, failPause)
	}
}
