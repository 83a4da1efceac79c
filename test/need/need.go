// Package need is the one place where tests are skipped. It records each test that the machine cannot
// run, so that make test can list them and .ci/run can fail for them. It also gives tests the private mounts
// that they need. Every package's tests may import this one.
package need

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
)

// logVariable names the file that gets a line for each test that the machine cannot run.
const logVariable = "SKIP_LOG"

// Missing skips a test that lacks a program or a commit. what names it, as a text or an error.
func Missing(t testing.TB, what any) {
	t.Helper()
	Unavailable(t, "%v (make deps installs the programs that tests need)", what)
}

// Root skips a test unless it runs as root. purpose continues "needs root".
func Root(t testing.TB, purpose string) {
	t.Helper()
	if os.Geteuid() != 0 {
		Unavailable(t, "needs root %s", purpose)
	}
}

// Unavailable skips a test that lacks a privilege or a feature of the kernel.
func Unavailable(t testing.TB, format string, args ...any) {
	t.Helper()
	reason := strings.Join(strings.Fields(fmt.Sprintf(format, args...)), " ")
	if err := record(t.Name() + ": " + reason); err != nil {
		t.Errorf("record that the test is skipped: %v", err)
	}
	t.Skip(reason)
}

func record(line string) error {
	path := os.Getenv(logVariable)
	if path == "" {
		return nil
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o666)
	if err != nil {
		return err
	}
	_, err = f.WriteString(line + "\n") // one write, because other tests append too
	return errors.Join(err, f.Close())
}

// LongRun skips a slow test under -short, which make test and make race use. .ci/run runs it.
func LongRun(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("too slow for -short")
	}
}

// Target returns the environment variable that a target of make sets for a test. Without it, it skips the test.
func Target(t testing.TB, target, variable string) string {
	t.Helper()
	value := os.Getenv(variable)
	if value == "" {
		t.Skipf("make %s runs this test", target)
	}
	return value
}
