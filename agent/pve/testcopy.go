package pve

import (
	"encoding/json"
	"fmt"
	"path"
	"strings"
	"time"
)

// The copies that restore tests start have the highest numbers that Proxmox allows.
const FirstTestVMID, LastTestVMID = 999_990_000, 999_999_999

// TestCopy notes that a restore test has created a guest on a node. It is written before the guest, and
// removed after the guest's disks. trinas-test-clean.service starts only while such a file exists.
type TestCopy struct {
	VMID    int       `json:"vmid"`
	Created time.Time `json:"created"`
	Due     time.Time `json:"due"`             // by then the test has ended, unless its process has died
	Error   string    `json:"error,omitempty"` // why the guest could not be removed
}

func testCopyFile(node string) string { return path.Join(ours, strings.ToLower(node)+".test-copy") }

// TestCopy returns the note of a node, or the zero value if it has none.
func (d Dir) TestCopy(node string) (c TestCopy, err error) {
	raw, err := d.read(testCopyFile(node))
	if err == nil && raw != nil {
		if err = json.Unmarshal(raw, &c); err != nil {
			err = fmt.Errorf("%w: remove it, and run trinas points test --clean", err)
		}
	}
	if err != nil {
		return TestCopy{}, fmt.Errorf("read %s: %w", path.Join(d.String(), testCopyFile(node)), err)
	}
	return c, nil
}

// SetTestCopy replaces the note of a node, or removes it if c is the zero value. The agent's proxy has
// no right to do this.
func (d Dir) SetTestCopy(node string, c TestCopy) error {
	return d.setRecord(testCopyFile(node), c, c.VMID == 0)
}
