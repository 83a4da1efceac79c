package hostcmd

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"trinas/agent/internal/cli/clitest"
	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/volume"
)

// stoppedNode has the volume vms in its data directory, bulk in the pool hdd, and spare in the pool usb.
type stoppedNode struct {
	t                                *testing.T
	top, data, state, hdd, usb, conf string
	socket                           string
	bulk                             volume.ID
}

func newStoppedNode(t *testing.T) *stoppedNode {
	top := t.TempDir()
	s := &stoppedNode{t: t, top: top, data: top + "/data", state: top + "/state", hdd: top + "/hdd", usb: top + "/usb", conf: top + "/trinas.toml"}
	s.socket = top + "/none.sock"
	for _, dir := range []string{s.data, s.state, s.hdd, s.usb} {
		s.must(os.Mkdir(dir, 0o700))
	}
	s.must(os.WriteFile(s.conf, fmt.Appendf(nil, "data_dir = %q\nstate_dir = %q\n", s.data, s.state), 0o600))
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	s.must(err)
	opt := replica.Options{Disk: disk.OS(s.data), StateDisk: disk.OS(s.state), Listener: listener, Advertise: listener.Addr().String(), SegmentBytes: 1 << 20}
	_, err = replica.Init(opt, "office", "n1")
	s.must(err)
	node, err := replica.Open(opt)
	s.must(err)
	s.must(errors.Join(node.AddPool(t.Context(), "hdd", s.hdd), node.AddPool(t.Context(), "usb", s.usb)))
	for name, pool := range map[string]string{"vms": replica.DefaultPool, "bulk": "hdd", "spare": "usb"} {
		v, err := node.CreateVolumeIn(t.Context(), name, 1, pool)
		s.must(err)
		if name == "bulk" {
			s.bulk = v.ID
		}
	}
	var res volume.Result
	s.must(node.Do(t.Context(), s.bulk, &volume.Op{Kind: volume.MkDir, File: volume.RootID, Gen: 1, Name: "images"}, &res))
	node.Close()
	return s
}

func (s *stoppedNode) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// expect runs a command, and looks for words in its output, its warnings and its error.
func (s *stoppedNode) expect(fails bool, command string, words ...string) string {
	s.t.Helper()
	var out bytes.Buffer
	cmd := clitest.NewTree(&out, &out)
	cmd.SetArgs(append([]string{"--socket", s.socket, "--config", s.conf}, strings.Fields(command)...))
	err := cmd.ExecuteContext(s.t.Context())
	got := strings.Join(strings.Fields(fmt.Sprint(out.String(), err)), " ")
	if (err != nil) != fails {
		s.t.Errorf("%s: %s", command, got)
	}
	for _, w := range words {
		if !strings.Contains(got, w) {
			s.t.Errorf("%s does not say %q: %s", command, w, got)
		}
	}
	return got
}

// subdirectory returns that of the pool at path.
func (s *stoppedNode) subdirectory(path string) string {
	names, _ := filepath.Glob(path + "/pool-*")
	if len(names) != 1 {
		s.t.Fatalf("%s has %q", path, names)
	}
	return names[0]
}

func (s *stoppedNode) expectEmpty(dirs ...string) {
	s.t.Helper()
	for _, dir := range dirs {
		if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
			s.t.Errorf("%s has %v (%v)", dir, left, err)
		}
	}
}

// Goal: rescue finds the volumes in all pools, names a missing pool, and reads a pool alone unless the
// agent uses it.
func TestRescue_Pools(t *testing.T) {
	s := newStoppedNode(t)
	s.expect(false, "rescue list "+s.data, "SHOWN POOL bulk 2", "hdd spare 1", "usb vms 1", "default")
	s.expect(false, "rescue list "+s.data+" bulk", "images")
	for _, dir := range []string{s.hdd, s.subdirectory(s.hdd)} {
		s.expect(false, "rescue list "+dir, "SHOWN bulk", "without the log")
	}
	s.expect(true, "rescue list --uncommitted "+s.hdd, "has no log")
	s.socket = clitest.StandIn(t, func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"node": {"id": 1}, "nodes": [{"id": 1, "pools": [{"name": "hdd", "path": %q}]}]}`, s.hdd)
	})
	s.expect(true, "rescue list "+s.hdd, "pool hdd, which the agent uses")
	s.expect(false, "rescue list "+s.usb, "spare")

	// An interrupted move has left an older copy in the other pool.
	s.must(volume.MakeEmpty(disk.OS(s.data).Sub(replica.VolumeDir(s.bulk)), volume.Info{ID: s.bulk, Name: "bulk"}))
	s.expect(false, "rescue list "+s.data+" bulk", "images")
	s.must(os.RemoveAll(filepath.Join(s.data, replica.VolumeDir(s.bulk))))

	s.must(os.Rename(s.hdd, s.top+"/mnt"))
	s.expect(false, "rescue list "+s.data, "pool hdd cannot be read", "not mounted", "volume bulk is missing", "spare")
	s.expect(true, "rescue copy "+s.data+" bulk "+s.top+"/copy", "--pool-dir")
	s.expect(false, "rescue list --pool-dir "+s.top+"/mnt "+s.data+" bulk", "images")
}

// Goal: move-data and a purge leave the pools alone. wipe lists them, deletes only their subdirectories,
// and names the one that it cannot reach.
func TestWipe_Pools(t *testing.T) {
	s := newStoppedNode(t)
	hdd, usb := s.subdirectory(s.hdd), s.subdirectory(s.usb)

	root := t.TempDir()
	s.must(errors.Join(os.MkdirAll(root+"/var/lib/trinas", 0o700), os.Link(s.data+"/node.json", root+"/var/lib/trinas/node.json")))
	purge := exec.Command("sh", "../../../../debian/trinas.postrm", "purge")
	purge.Env = append(os.Environ(), "DPKG_ROOT="+root)
	said, err := purge.CombinedOutput()
	if _, gone := os.Stat(root + "/var/lib/trinas/node.json"); err != nil || gone != nil || !strings.Contains(string(said), "its pools: "+hdd+" "+usb+".") {
		t.Errorf("the purge says %q (%v), and the identity: %v", said, err, gone)
	}

	s.expect(true, "node move-data "+s.hdd+"/data", "overlaps with pool hdd")
	s.expect(false, "node move-data "+s.top+"/new", "pools stay where they are: hdd, usb")
	s.expect(false, "rescue list "+s.top+"/new bulk", "images")

	s.expect(true, "wipe", "pool hdd in "+hdd, "pool usb in "+usb, "nothing was deleted")
	s.must(errors.Join(os.Rename(s.usb, s.top+"/away"), os.Mkdir(s.hdd+"/lost+found", 0o700)))
	got := s.expect(false, "wipe --yes n1 --force", "pool hdd in "+hdd, "pool usb was not deleted", "delete "+usb+" by hand")
	if strings.Contains(got, "and pool usb") {
		t.Errorf("a missing pool counts as deleted: %s", got)
	}
	s.must(os.Remove(s.hdd + "/lost+found"))
	s.expectEmpty(s.hdd, s.top+"/new")
}

// Goal: without its data disk a node's pools are wiped too, with the same protection of a volume's only
// replica. That also completes an interrupted deletion.
func TestWipe_PoolsOfDisklessNode(t *testing.T) {
	s := newStoppedNode(t)
	usb := s.subdirectory(s.usb)
	s.must(errors.Join(os.RemoveAll(s.data), os.Rename(usb, usb+".wiped")))
	s.expect(true, "wipe --yes n1", "only replica of", "bulk", "--force")
	s.expect(false, "wipe --yes n1 --force", "and pool hdd in", "and pool usb in")
	s.expectEmpty(s.hdd, s.usb)
}
