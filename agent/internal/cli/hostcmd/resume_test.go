package hostcmd

import (
	"fmt"
	"os"
	"testing"

	"trinas/agent/config"
	"trinas/agent/pve"
)

// Goal: a reinstalled host continues as the node on its disk, but only under that node's name.
func TestResume(t *testing.T) {
	s := newStoppedNode(t)
	reinstalled := fmt.Sprintf("data_dir = %q\nstate_dir = %q\n", t.TempDir(), s.state)
	s.must(os.WriteFile(s.conf, []byte(reinstalled), 0o600))
	s.expect(true, "node resume "+s.data, "holds node n1 of cluster office, and this host is "+pve.HostName()+":")
	s.expect(true, "node resume "+s.hdd, "holds no node")

	s.must(os.WriteFile(s.conf, []byte(reinstalled+"[node]\nname = \"n1\"\n"), 0o600))
	s.expect(false, "node resume "+s.data, "This host is node n1 of cluster office again", "Its pools: hdd, usb", "systemctl start trinas")
	if cfg, err := config.Load(s.conf, false); err != nil || cfg.DataDir != s.data {
		t.Errorf("the data directory is %s: %v", cfg.DataDir, err)
	}
}
