package stopped

import (
	"net"
	"os"
	"strings"
	"testing"

	"trinas/agent/datadir"
	"trinas/replica"
	"trinas/replica/cluster"
	"trinas/replica/disk"
)

// newNode returns the directories of the stopped node n1, which has the only replica of the volume vms.
func newNode(t *testing.T) Wipe {
	w := Wipe{DataDir: t.TempDir(), StateDir: t.TempDir()}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	opt := replica.Options{Disk: disk.OS(w.DataDir), StateDisk: disk.OS(w.StateDir), Listener: listener, Advertise: listener.Addr().String(),
		SegmentBytes: 1 << 20}
	_, err = replica.Init(opt, "office", "n1")
	must(t, err)
	node, err := replica.Open(opt)
	must(t, err)
	defer node.Close()
	_, err = node.CreateVolume(t.Context(), "vms", 1)
	must(t, err)
	return w
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Goal: a wipe needs both directories unlocked, the node's name, and Force for an only replica. It then leaves nothing.
func TestWipe_Run(t *testing.T) {
	w := newNode(t)
	refused := func(yes string, force bool, want string) {
		t.Helper()
		w.Yes, w.Force = yes, force
		_, err := w.Run()
		if _, gone := replica.Inspect(disk.OS(w.DataDir)); err == nil || !strings.Contains(err.Error(), want) || gone != nil {
			t.Fatalf("%+v: %v, want %q; the node: %v", w, err, want, gone)
		}
	}
	for _, dir := range []string{w.DataDir, w.StateDir} {
		lock, err := datadir.Exclusive(dir)
		must(t, err)
		refused("n1", true, "stop the agent first")
		must(t, lock.Release())
	}
	refused("", true, "add --yes n1")
	refused("n2", true, "add --yes n1")
	refused("n1", false, "the only replica of vms")
	w.Force = true
	for _, want := range []string{"node n1 of cluster office", ""} {
		if wiped, err := w.Run(); err != nil || !strings.HasPrefix(wiped.What, want) || (wiped.What == "") != (want == "") {
			t.Errorf("%+v, %v, want %q", wiped, err, want)
		}
	}
	for _, dir := range []string{w.DataDir, w.StateDir} {
		if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
			t.Errorf("%s has %v (%v)", dir, left, err)
		}
	}
}

// Goal: wipe warns that a volume with a witness may have its only current copy here, and no other volume.
func TestWipe_WarnsOfLastCurrentCopy(t *testing.T) {
	m := replica.Membership{ID: 1, Node: "n1", Members: []replica.Member{{ID: 1}, {ID: 2}, {ID: 3}, {ID: 4, Witness: true}}}
	m.Volumes = []cluster.Volume{{Name: "three", Replicas: []uint64{1, 2, 3}}, {Name: "pair", Replicas: []uint64{1, 2, 4}}}
	if text := (Wipe{}).lossOfMember(m, nil).String(); !strings.Contains(text, "only current copy of pair, unless") {
		t.Errorf("wipe says: %s", text)
	}
}
