package ha

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"trinas/agent/pve"
	"trinas/replica"
)

// world returns a cluster of the online nodes n1 to n4. guests says where vm:1, vm:2 and so on run on the
// storage vms, as in "n1 n1 n2>n3": the third one migrates. rules has a rule in each line, with its
// options after semicolons.
func world(t *testing.T, guests, rules string) (Cluster, replica.Status) {
	t.Helper()
	dir := t.TempDir()
	c := Cluster{Nodes: []string{"n1", "n2", "n3", "n4"}, Storages: []pve.Storage{{ID: "vms", Volume: "vms"}},
		Manager: pve.ManagerStatus{Nodes: map[string]string{}, Services: map[string]pve.ServiceStatus{}}}
	st := replica.Status{Volumes: []replica.VolumeStatus{{Name: "vms", Primary: "n1"}}}
	for _, node := range c.Nodes {
		c.Manager.Nodes[node] = pve.NodeOnline
		st.Nodes = append(st.Nodes, replica.NodeStatus{Name: node, Connected: true})
		st.Volumes[0].Replicas = append(st.Volumes[0].Replicas, replica.ReplicaStatus{Node: node})
		if err := errors.Join(os.MkdirAll(filepath.Join(dir, "nodes", node), 0o755), os.MkdirAll(filepath.Join(dir, "ha"), 0o755)); err != nil {
			t.Fatal(err)
		}
	}
	for i, where := range strings.Fields(guests) {
		sid, s := fmt.Sprint("vm:", i+1), pve.ServiceStatus{State: "started"}
		if s.Node, s.Target, _ = strings.Cut(where, ">"); s.Target != "" {
			s.State = "migrate"
		}
		c.Manager.Services[sid] = s
		c.Resources = append(c.Resources, pve.Resource{SID: sid, State: "started", MaxRelocate: 1})
		c.Guests = append(c.Guests, pve.Guest{SID: sid, Node: s.Node, Disks: []pve.Disk{{Storage: "vms"}}})
	}
	change(t, pve.Dir(dir), "ha/rules.cfg", strings.NewReplacer("\n", "\n\n", "; ", "\n\t").Replace(rules)+"\n")
	r, err := pve.Dir(dir).Rules(nil)
	if err != nil {
		t.Fatal(err)
	}
	c.Affinities, c.Apart, c.Together, c.NotUnderstood, c.ruleNames, c.avoiding = r.Affinities, r.Apart, r.Together, r.NotUnderstood, r.Names, r.Avoiding
	return c, st
}

// Where HA tries vm:1 after it has failed to start on n1.
func TestPlace(t *testing.T) {
	const (
		on       = "node-affinity: a; resources vm:1; nodes "
		together = "resource-affinity: t; affinity positive; resources "
		apart    = "resource-affinity: s; affinity negative; resources "
	)
	for name, c := range map[string]struct{ guests, rules, maintenance, want string }{
		"no rule":                           {"n1", "", "", "n2 n3 n4"},
		"maintenance":                       {"n1", "", "n3", "n2 n4"},
		"only the highest priority":         {"n1", on + "n1:1,n2:1,n3", "", "n2"},
		"no way down from a preferred node": {"n1", on + "n1", "", ""},
		"the preferred node is away":        {"n1", on + "n2", "n2", "n3 n4"},
		"the only allowed node is away":     {"n1", on + "n2; strict 1", "n2", ""},
		"avoided nodes":                     {"n1", on + "n2,n3; affinity negative", "", "n4"},
		"a disabled rule":                   {"n1", on + "n1; disable 1", "", "n2 n3 n4"},
		"it follows its partner":            {"n1 n3", together + "vm:1,vm:2", "", "n3"},
		"a partner that moves":              {"n1 n3>n4", together + "vm:1,vm:2", "", "n4"},
		"a partner on the failed node":      {"n1 n1", together + "vm:1,vm:2", "", "n2 n3 n4"},
		"most partners, through two rules":  {"n1 n2 n3 n3", together + "vm:1,vm:2\n" + together + "vm:2,vm:3,vm:4", "", "n3"},
		"its partner's node affinity":       {"n1 n1", together + "vm:1,vm:2\nnode-affinity: b; resources vm:2; nodes n1,n4", "", "n4"},
		"apart, also from a target":         {"n1 n2>n3", apart + "vm:1,vm:2", "", "n4"},
		"apart from its partner's rival":    {"n1 n1 n2", together + "vm:1,vm:2\n" + apart + "vm:2,vm:3", "", "n3 n4"},
		"apart from its rival's partner":    {"n1 n2 n3", together + "vm:2,vm:3\n" + apart + "vm:1,vm:2", "", "n4"},
		"apart does not lower the priority": {"n1 n2", on + "n1,n2\n" + apart + "vm:1,vm:2", "", ""},
		"ignored: two node affinities":      {"n1", on + "n1\nnode-affinity: b; resources vm:1; nodes n2", "", "n2 n3 n4"},
		"ignored in part: a bridge":         {"n1", together + "vm:1,vm:5\n" + together + "vm:2,vm:3\n" + together + "vm:3,vm:5", "", "n2 n3 n4"},
		"ignored: together and apart":       {"n1 n2", together + "vm:1,vm:2\n" + apart + "vm:1,vm:2", "", "n2 n3 n4"},
		"ignored: priorities and a partner": {"n1 n2", on + "n3:1,n4\n" + together + "vm:1,vm:2", "", "n2 n3 n4"},
	} {
		cluster, _ := world(t, c.guests, c.rules)
		cluster.Manager.Nodes[c.maintenance] = "maintenance"
		rules := cluster.rules()
		got := strings.Join(cluster.place(rules, "vm:1", situation{failedOn: "n1"}).choices, " ")
		if got != c.want || (len(rules.ignored) > 0) != strings.HasPrefix(name, "ignored") || len(cluster.NotUnderstood) > 0 {
			t.Errorf("%s: got %q, want %q; ignored: %q; not understood: %q", name, got, c.want, rules.ignored, cluster.NotUnderstood)
		}
	}
}

func TestStatus_NamesRules(t *testing.T) {
	c, st := world(t, "n1 n2", "node-affinity: a; resources vm:1; affinity negative; nodes n4; strict 1\n"+
		"resource-affinity: s; affinity negative; resources vm:1,vm:2")
	const want = "| n1: yes | n2: a rule keeps it apart from vm:2 | n3: yes | n4: the strict rule a allows n1, n2, n3 only"
	if got := line(Status(c, st)[0]); !strings.HasSuffix(got, want) {
		t.Errorf("got %s\nwant %s", got, want)
	}
}

// A node is emptied only if HA would move its guests, and only to nodes that can run them.
func TestCanEmpty(t *testing.T) {
	const pinned = "node-affinity: a; resources vm:1; strict 1; nodes n1"
	for name, c := range map[string]struct {
		guests, rules string
		prepare       func(*Cluster, *replica.Status)
		refusal       string
	}{
		"all is well":         {"n1", "", nil, ""},
		"no guests":           {"", "", nil, ""},
		"one of two is bound": {"n1 n1", pinned, nil, ""},
		"all are bound":       {"n1 n2", pinned, nil, "no other node can take"},
		"an agent is down":    {"n1", "", func(_ *Cluster, st *replica.Status) { st.Nodes[2].Connected = false }, "vm:1 to n3, where it cannot run"},
		"a rule avoids that":  {"n1", pinned + ",n2", func(_ *Cluster, st *replica.Status) { st.Nodes[2].Connected = false }, ""},
		"another log is slow": {"n1", "", func(_ *Cluster, st *replica.Status) { st.Nodes[1].Health = replica.Unfit }, "its agent is unfit"},
		"a missing storage":   {"n1", "", func(c *Cluster, _ *replica.Status) { c.Storages[0].Nodes = c.Nodes[:3] }, "storage vms is for"},
		"the last node":       {"", "", func(c *Cluster, _ *replica.Status) { c.Manager.Nodes = map[string]string{"n1": "online"} }, "no other node"},
	} {
		cluster, st := world(t, c.guests, c.rules)
		if c.prepare != nil {
			c.prepare(&cluster, &st)
		}
		if err := cluster.canEmpty("n1", &st); (err == nil) != (c.refusal == "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%s: got %v, want %q", name, err, c.refusal)
		}
	}
}
