package imagecmd

import (
	"regexp"
	"strings"
	"testing"

	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
)

// A node without a replica names the nodes where an image is active.
func testListActive(f fileCluster) {
	path := agenttest.ImagePath(777, 0)
	f.put(path, []byte("disk"))
	f.ok("image", "activate", "vm", path)
	if out := f.ok("image", "list", "vm", "--guest", "777"); !regexp.MustCompile(` n[12] +-\n`).MatchString(out) {
		f.Errorf("the list of an active image is:\n%s", out)
	}
	f.ok("image", "deactivate", "vm", path)
	f.ok("image", "rm", "vm", path, "--yes")
}

func TestImageTable_UnknownWriters(t *testing.T) {
	if out := ImageTable([]control.Image{{WritersUnknown: true}}); strings.Count(out, "unknown") != 2 || !strings.Contains(out, "see trinas status") {
		t.Errorf("the list is:\n%s", out)
	}
}
