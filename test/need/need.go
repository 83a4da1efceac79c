// Package need ends a test that lacks a program or a commit. On a developer's machine the test is
// skipped. Under CI it fails, so that a green run means that the test has run. It also keeps slow
// tests out of short runs.
//
// Tests that lack root or a kernel feature call t.Skip instead: make deps cannot provide those.
// Every package's tests may import this one.
package need

import (
	"fmt"
	"os"
	"testing"
)

// Missing skips the test, or fails it if the environment variable CI is set. what names the missing
// thing, as a text or an error.
func Missing(t testing.TB, what any) {
	t.Helper()
	message := fmt.Sprintf("%v (make deps installs the programs that tests need)", what)
	if os.Getenv("CI") != "" {
		t.Fatal(message)
	}
	t.Skip(message)
}

// LongRun skips a slow test under -short, which make test and make race use. make test-all runs it.
func LongRun(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("too slow for -short")
	}
}
