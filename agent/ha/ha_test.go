package ha

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"trinas/agent/pve"
	"trinas/replica"
)

// tree is a cluster file system of four nodes: directory testdata/pve, to be changed at will.
func tree(t *testing.T) pve.Dir {
	t.Helper()
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("testdata/pve")); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(filepath.Join(dir, "priv"), 0o700); err != nil { // git keeps no such modes
		t.Fatal(err)
	}
	return pve.Dir(dir)
}

func change(t *testing.T, dir pve.Dir, file, text string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(string(dir), file), []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

func readTree(t *testing.T, dir pve.Dir) Cluster {
	t.Helper()
	c, err := Read(dir)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// cluster is what an agent says: three nodes that keep two volumes, and one that keeps none.
func cluster() replica.Status {
	var st replica.Status
	for i := range 4 {
		st.Nodes = append(st.Nodes, replica.NodeStatus{ID: uint64(i + 1), Name: fmt.Sprintf("pve%d", i+1), Connected: true, Health: replica.Healthy})
	}
	st.Node = st.Nodes[0]
	for i, name := range []string{"vms", "data"} {
		v := replica.VolumeStatus{Name: name, Primary: fmt.Sprintf("pve%d", i+1)}
		for _, n := range st.Nodes[:3] {
			v.Replicas = append(v.Replicas, replica.ReplicaStatus{Node: n.Name, State: replica.UpToDate})
		}
		st.Volumes = append(st.Volumes, v)
	}
	return st
}

// line puts a guest into one: where it is, its volumes, and each node with why it could not take the guest.
func line(g Guest) string {
	text := fmt.Sprintf("%s %s on %s %s %v", g.SID, g.Name, g.Node, g.State, g.Volumes)
	for _, n := range g.Nodes {
		text += " | " + n.Node + ": " + strings.Join(n.Reasons, "; ")
		if n.Able {
			text += "yes"
		}
	}
	return text
}

// Goal: every guest that HA manages on trinas is shown, and no other, with all that keeps nodes from it.
func TestStatus(t *testing.T) {
	c := readTree(t, tree(t))
	st := cluster()
	st.Nodes[1].Connected = false
	st.Nodes[3].Health, st.Nodes[3].HealthReason = replica.Unfit, "the disk of its log is slow"
	st.Volumes[1].Primary = ""
	want := []string{
		"ct:102 dns on pve1 started [{vms pve1}] | pve1: yes | pve2: its agent is not connected to pve1 | " +
			"pve3: its HA state is maintenance | pve4: its agent is unfit: the disk of its log is slow",
		"vm:100 web on pve1 started [{vms pve1}] | pve1: yes | pve2: its agent is not connected to pve1 | " +
			"pve3: its HA state is maintenance | pve4: its agent is unfit: the disk of its log is slow",
		"vm:101 sql on pve2 error [{vms pve1} {data }] | pve1: volume data has no primary | pve2: its agent is not connected to pve1 | " +
			"pve3: its HA state is maintenance; the strict rule two allows pve1, pve2 only; storage db is for pve1, pve2 only; volume data has no primary | " +
			"pve4: the strict rule two allows pve1, pve2 only; storage db is for pve1, pve2 only; its agent is unfit: the disk of its log is slow; volume data has no primary",
		"vm:104 by-hand on pve1 ignored [{vms pve1}] | pve1: yes | pve2: its agent is not connected to pve1 | " +
			"pve3: its HA state is maintenance | pve4: its agent is unfit: the disk of its log is slow",
	}
	var got []string
	for _, g := range Status(c, st) {
		got = append(got, line(g))
	}
	if !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	st = cluster()
	st.Nodes[3].Witness = true
	if g := Status(c, st)[1]; !strings.HasSuffix(line(g), "pve4: it is the witness, which serves no volume") {
		t.Errorf("got %s", line(g))
	}
	st.Nodes[3].Joining = true
	st.Volumes = st.Volumes[1:]
	if g := Status(c, st)[1]; g.Nodes[3].Reasons[0] != "it is not a member of the trinas cluster" || g.Nodes[0].Reasons[0] != "there is no volume vms" {
		t.Errorf("got %s", line(g))
	}
}

// Goal: each setting that is not as it should be is found, with the command that sets it; one that is is not.
func TestAdvise(t *testing.T) {
	dir := tree(t)
	text := func() string {
		var lines []string
		for _, a := range Advise(readTree(t, dir), cluster()) {
			lines = append(lines, fmt.Sprintf("%v %s: %s: %s", a.Good, a.Setting, a.Text, a.Do))
		}
		return strings.Join(lines, "\n")
	}
	want := `false shutdown_policy: shutdown_policy=conditional: guests do not move away when a node is shut down or rebooted: pvesh set /cluster/options --ha shutdown_policy=migrate
true retries of ct:102: max_restart=0, max_relocate=2: 
true retries of vm:100: max_restart=0, max_relocate=2: 
false retries of vm:101: max_restart=1, max_relocate=1: 0 and 2 restart it fastest when a node's storage is unavailable: ha-manager set vm:101 --max_restart 0 --max_relocate 2
false retries of vm:104: max_restart=1, max_relocate=1: 0 and 2 restart it fastest when a node's storage is unavailable: ha-manager set vm:104 --max_restart 0 --max_relocate 2
true affinity to volume vms: ct:102, vm:100 prefer pve1, pve2, pve3, which keep the volume: 
true affinity to volume data: vm:101 can be put only on nodes that have the storage: 
false affinity to volume vms: vm:104 may be put on any node, and pve1, pve2, pve3 keep the volume: ha-manager rules add node-affinity trinas-vms --resources vm:104 --nodes pve1,pve2,pve3 --strict 0`
	if got := text(); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	change(t, dir, "datacenter.cfg", "ha: shutdown_policy=migrate\n")
	change(t, dir, "ha/resources.cfg", "vm: 100\n\tmax_relocate 3\n\tmax_restart 0\n")
	if got := text(); strings.Contains(got, "false") {
		t.Errorf("all is well, and:\n%s", got)
	}
}

// Goal: status and advice tell that HA is disarmed, with the command that ends it. A guest that was moved by hand meanwhile is shown
// where it is.
func TestDisarmed(t *testing.T) {
	for mode, node := range map[string]string{"freeze": "pve4", "ignore": "pve1"} {
		dir := tree(t)
		change(t, dir, "ha/manager_status", `{"disarm":{"mode":"`+mode+`","state":"disarmed"},"service_status":{"vm:100":{"node":"pve4","state":"freeze"}}}`)
		c := readTree(t, dir)
		if g := Status(c, cluster())[1]; g.SID != "vm:100" || g.Disarm != mode || g.Node != node {
			t.Errorf("%s: %+v", mode, g)
		}
		if a := Advise(c, cluster())[1]; a.Good || a.Setting != "disarmed" || !strings.Contains(a.Text, mode) || a.Do != "ha-manager crm-command arm-ha" {
			t.Errorf("%s: %+v", mode, a)
		}
	}
}
