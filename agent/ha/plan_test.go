package ha

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"trinas/agent/pve"
	"trinas/replica"
	"trinas/test/seeds"
)

func commandText(commands [][]string) string {
	var lines []string
	for _, args := range commands {
		lines = append(lines, strings.Join(args, " "))
	}
	return strings.Join(lines, "; ")
}

// The commands for vm:1 and vm:2 when n4 is a witness. ct:9 is on another storage, and vm:8 has left HA.
func TestRepairs(t *testing.T) {
	const own, strict = "node-affinity: trinas-vms; nodes n1,n2,n3; strict 1; resources ", " --nodes n1,n2,n3 --strict 1"
	for name, c := range map[string]struct{ rules, want, advice string }{
		"no rule":                         {"", "rules add node-affinity trinas-vms --resources vm:1,vm:2" + strict, "ha-manager rules add"},
		"a new guest":                     {own + "vm:1,ct:9", "rules set node-affinity trinas-vms --resources ct:9,vm:1,vm:2" + strict, "ha-manager rules set"},
		"a removed guest":                 {own + "vm:1,vm:2,vm:8", "rules set node-affinity trinas-vms --resources vm:1,vm:2", ""},
		"a new guest after a removed one": {own + "vm:8", "rules remove trinas-vms; rules add node-affinity trinas-vms --resources vm:1,vm:2" + strict, "ha-manager rules remove"},
		"nothing to do":                   {own + "vm:1,vm:2", "", ""},
		"not strict yet":                  {"node-affinity: trinas-vms; nodes n1,n2,n3; resources vm:1,vm:2", "rules set node-affinity trinas-vms --resources vm:1,vm:2" + strict, "--strict 1"},
		"a disabled rule":                 {own + "vm:1; disable 1", "rules add node-affinity trinas-vms-2 --resources vm:1,vm:2" + strict, "trinas-vms-2"},
		"the admin's rule is safe":        {"node-affinity: mine; nodes n1,n2; strict 1; resources vm:1,vm:2", "", ""},
		"the admin's rule is not": {"node-affinity: mine; nodes n1; resources vm:1", "rules add node-affinity trinas-vms --resources vm:2" + strict,
			"make your rule mine strict"},
		"a partner is in the admin's rule": {"node-affinity: mine; nodes n1; resources ct:9\nresource-affinity: t; affinity positive; resources ct:9,vm:1,vm:2", "",
			"make your rule mine strict"},
		"an unknown rule": {"rack-affinity: x; resources vm:1", "", "kills none"},
	} {
		cluster, st := world(t, "n1 n1", c.rules)
		cluster.ShutdownPolicy, st.Nodes[3].Witness = goodPolicy, true
		cluster.Resources = append(cluster.Resources, pve.Resource{SID: "ct:9"})
		if got := commandText(Repairs(cluster, st)); got != c.want {
			t.Errorf("%s: got  %s\nwant %s", name, got, c.want)
		}
		bad := slices.DeleteFunc(Advise(cluster, st), func(a Advice) bool { return a.Good || strings.HasPrefix(a.Setting, "retries") })
		if text := fmt.Sprint(bad); (len(bad) == 0) != (c.advice == "") || !strings.Contains(text, c.advice) {
			t.Errorf("%s: the advice is %s, want %q", name, text, c.advice)
		}
		if problems := Problems(cluster, st); (len(problems) == 0) != (c.advice == "") {
			t.Errorf("%s: the health problems are %+v", name, problems)
		}
	}
}

func TestRepairs_Groups(t *testing.T) {
	c, st := world(t, "n1 n1", "")
	c.UsesGroups, c.Storages[0].Nodes = true, []string{"n2", "n1"}
	const want = "groupadd trinas-vms --nodes n1,n2 --restricted 1; set vm:1 --group trinas-vms; set vm:2 --group trinas-vms"
	if got := commandText(Repairs(c, st)); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

// runRules does what ha-manager rules does, and fails where that would refuse.
func runRules(c *Cluster, args []string) error {
	verb, name := args[1], args[min(3, len(args)-1)]
	i := slices.IndexFunc(c.Affinities, func(a pve.Affinity) bool { return a.Name == name })
	if (i < 0) != (verb == "add") {
		return errors.New("the rule exists already, or does not exist")
	}
	if c.Affinities = slices.Clone(c.Affinities); verb == "remove" {
		c.Affinities = slices.Delete(c.Affinities, i, i+1)
		return nil
	}
	if i < 0 {
		i, c.Affinities = len(c.Affinities), append(c.Affinities, pve.Affinity{Name: name})
	}
	for option := range slices.Chunk(args[4:], 2) {
		switch a, values := &c.Affinities[i], strings.Split(option[1], ","); option[0] {
		case "--resources":
			for _, sid := range values {
				if !slices.ContainsFunc(c.Resources, func(r pve.Resource) bool { return r.SID == sid }) {
					return fmt.Errorf("%s is no resource of HA", sid)
				}
			}
			a.Resources = values
		case "--nodes":
			a.Nodes, a.Priorities = values, make([]int, len(values))
		case "--strict":
			a.Strict = option[1] == "1"
		}
	}
	if rules := c.rules(); rules.affinity[c.Affinities[i].Resources[0]] != &c.Affinities[i] {
		return fmt.Errorf("%q", rules.ignored)
	}
	return nil
}

// In random clusters, HA accepts the commands, they leave the admin's rules alone, and a second run has
// nothing to do. A guest that can still stray has advice that is not a command.
func TestRepairs_Random(t *testing.T) {
	// These are rare: HA accepts the removals in only one order, or the additions in none that trinas tries.
	rare := []uint64{1799093324, 1799428867, 129873}
	for _, seed := range append(rare, seeds.List(t, 2000, 20000)...) {
		rng := rand.New(rand.NewPCG(seed, 0))
		some := func(all ...string) []string {
			return slices.DeleteFunc(slices.Clone(all), func(string) bool { return rng.IntN(2) == 0 })
		}
		c, st := randomCluster(rng, some)
		if len(c.rules().ignored) > 0 {
			continue
		}
		admins, commands := c.planRules(st).foreign(), Repairs(c, st)
		for _, args := range commands {
			if err := runRules(&c, args); err != nil {
				t.Fatalf("seed %d: HA refuses %q of %s: %v", seed, args, commandText(commands), err)
			}
		}
		after := c.planRules(st)
		if again := Repairs(c, st); len(again)+len(c.rules().ignored) > 0 || fmt.Sprint(after.foreign()) != fmt.Sprint(admins) {
			t.Fatalf("seed %d: after %s, the rules are %v, and there is more to do: %s", seed, commandText(commands), c.Affinities, commandText(again))
		}
		for _, u := range after.units {
			if a, _ := after.adviceFor(u); len(u.stray) > 0 && (a.Good || after.blocked[u] == "" || a.Do != after.blocked[u]) {
				t.Fatalf("seed %d: %v may stray to %v, and the advice is %+v", seed, u.resources, u.stray, a)
			}
		}
	}
}

// randomCluster has five guests on two storages. some chooses a subset.
func randomCluster(rng *rand.Rand, some func(...string) []string) (Cluster, replica.Status) {
	c := Cluster{Nodes: []string{"n1", "n2", "n3", "n4"}}
	st := replica.Status{}
	for _, node := range c.Nodes {
		st.Nodes = append(st.Nodes, replica.NodeStatus{Name: node, Witness: node == "n4" && rng.IntN(2) == 0})
	}
	for _, name := range []string{"a", "b"} {
		c.Storages = append(c.Storages, pve.Storage{ID: name, Volume: name, Nodes: [][]string{nil, some(c.Nodes...)}[rng.IntN(2)]})
		v := replica.VolumeStatus{Name: name}
		for _, node := range union(some(c.Nodes...), []string{"n1"}) {
			v.Replicas = append(v.Replicas, replica.ReplicaStatus{Node: node})
		}
		st.Volumes = append(st.Volumes, v)
	}
	all := []string{"vm:1", "vm:2", "vm:3", "vm:4", "vm:5"}
	for _, sid := range all {
		g := pve.Guest{SID: sid}
		for _, storage := range some("a", "b") {
			g.Disks = append(g.Disks, pve.Disk{Storage: storage})
		}
		c.Resources, c.Guests = append(c.Resources, pve.Resource{SID: sid}), append(c.Guests, g)
	}
	all = append(all, "vm:6") // it was removed from HA, and may still be named in rules
	free := all
	for _, name := range []string{"mine", "trinas-a", "trinas-b"} {
		a := pve.Affinity{Name: name, Resources: some(free...), Nodes: some(c.Nodes...), Strict: rng.IntN(2) == 0}
		if a.Priorities = make([]int, len(a.Nodes)); len(a.Resources) > 0 && len(a.Nodes) > 0 {
			c.Affinities, free = append(c.Affinities, a), without(free, a.Resources...)
		}
	}
	c.Together, c.Apart = [][]string{some(some(all...)...)}, [][]string{some(some(all...)...)}
	return c, st
}

// The watcher reports a guest that may be put on a witness, until it has a strict rule. It ignores the
// directory of a node that was removed.
func TestWatcher(t *testing.T) {
	dir, st, w := tree(t), cluster(), &Watcher{}
	look := func() string {
		if err := w.look(dir, st); err != nil {
			t.Fatal(err)
		}
		return fmt.Sprint(w.Problems())
	}
	if err := os.Mkdir(filepath.Join(string(dir), "nodes/removed"), 0o755); err != nil {
		t.Fatal(err)
	}
	if got := look(); got != "[]" {
		t.Errorf("without a witness: %s", got)
	}
	st.Nodes[3].Witness = true
	if got := look(); !strings.Contains(got, "HA may place ct:102, vm:100 on pve4,") {
		t.Errorf("with a witness: %s", got)
	}
	change(t, dir, "ha/rules.cfg", "node-affinity: a\n\tnodes pve1,pve2\n\tresources ct:102,vm:100,vm:101\n\tstrict 1\n")
	if got := look(); got != "[]" {
		t.Errorf("with a strict rule: %s", got)
	}
}
