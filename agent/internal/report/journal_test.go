package report

import (
	"os"
	"path/filepath"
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
