package hostcmd

import (
	"io"
	"strings"
	"testing"

	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
	"trinas/agent/rescue"
)

// Goal: a copy warns of bytes without checksums, and succeeds. In a file with damage it names them.
func TestReportCopy_Unchecked(t *testing.T) {
	var warnings strings.Builder
	f := &rescueFlags{Commands: &Commands{&base.Env{Out: term.NewScreen(io.Discard), ErrOut: term.NewErrorScreen(&warnings)}}}
	cp := &rescue.Copier{Volume: &rescue.Volume{}, UncheckedBytes: 4096}
	if err := f.reportCopy(cp, 0); err != nil || !strings.Contains(warnings.String(), "KiB of the copy had no checksums") {
		t.Errorf("without damage: %v, and the warnings are %q", err, &warnings)
	}
	cp.Doubtful = []rescue.DoubtfulFile{{Path: "disk.raw",
		Unverified: rescue.Ranges{{Offset: 0, Length: 4096}}, Unchecked: rescue.Ranges{{Offset: 8192, Length: 4096}}}}
	if err := f.reportCopy(cp, 0); err == nil || !strings.Contains(warnings.String(), "disk.raw: bytes 8192-12287 may be wrong too") {
		t.Errorf("with damage: %v, and the warnings are %q", err, &warnings)
	}
}
