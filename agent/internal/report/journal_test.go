package report

import (
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Goal: of a long journal, the report has the newest entries in their order, and says that there are more.
func TestJournal_Limit(t *testing.T) {
	dir := t.TempDir()
	const journalctl = `#!/bin/sh
[ "$1 $2" = "--reverse --lines=2" ] || exit 1
echo '{"__REALTIME_TIMESTAMP":"2000000","PRIORITY":"4","SYSLOG_IDENTIFIER":"trinas","TRINAS_EVENT":"peer-down","MESSAGE":"new"}'
echo '{"__REALTIME_TIMESTAMP":"1000000","PRIORITY":"6","SYSLOG_IDENTIFIER":"systemd","MESSAGE":"old"}'
`
	if err := os.WriteFile(filepath.Join(dir, "journalctl"), []byte(journalctl), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
	got := journalSource("journal.txt", 2, LargeBytes, "").part(t.Context())
	const want = "1970-01-01T00:00:01.000Z <6> systemd: old\n1970-01-01T00:00:02.000Z <4> trinas: peer-down: new\n"
	if got.Text != want || !strings.Contains(got.Missing, "only the newest 2 entries") {
		t.Errorf("got %q\nwant %q", got, want)
	}
}

// Goal: the helper's unit asks journalctl for what the agent expects.
func TestHelperJournal_Unit(t *testing.T) {
	unit, err := os.ReadFile("../../../systemd/trinas-journal@.service")
	if err != nil {
		t.Fatal(err)
	}
	got := strings.Fields(regexp.MustCompile(`(?m)^ExecStart=.*`).FindString(strings.ReplaceAll(string(unit), "\\\n", "")))
	if want := append([]string{"ExecStart=journalctl"}, journalArgs(helperEntries, unitFilter())...); !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

// Goal: the report says why another node's journal is missing or incomplete, and keeps the entries that a
// helper has sent before it hangs.
func TestHelperJournal_Faults(t *testing.T) {
	t.Parallel()
	const entry = `{"__REALTIME_TIMESTAMP":"1000000","PRIORITY":"6","SYSLOG_IDENTIFIER":"trinas","MESSAGE":"hello"}` + "\n"
	helper := func(sends string, hangs bool) string {
		l, err := net.Listen("unix", filepath.Join(t.TempDir(), "j.sock"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		go func() {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			defer conn.Close()
			if _, err = io.WriteString(conn, sends); err == nil && hangs {
				_, _ = io.Copy(io.Discard, conn) // until the agent gives up
			}
		}()
		return l.Addr().String()
	}
	for name, c := range map[string]struct {
		socket, missing string
		lines           int
	}{
		"no unit":   {"", "does not run as trinas.service", 0},
		"no socket": {filepath.Join(t.TempDir(), "none"), "systemctl restart trinas-journal.socket", 0},
		"empty":     {helper("", false), "has sent no entries", 0},
		"hangs":     {helper(entry+entry[:20], true), "not read to its end", 1},
		"long":      {helper(strings.Repeat(entry, helperEntries), false), "only the newest 10000 entries", helperEntries},
	} {
		got := helperJournal(c.socket).part(t.Context())
		if lines := strings.Count(got.Text, "trinas: hello\n"); lines != c.lines || !strings.Contains(got.Missing, c.missing) {
			t.Errorf("%s: %d lines, and missing: %q", name, lines, got.Missing)
		}
	}
}
