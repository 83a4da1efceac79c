package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/volume"
)

func applyCommand(t *testing.T, m *Machine, index uint64, c Command) volume.Errno {
	t.Helper()
	raw, err := c.Encode()
	if err != nil {
		t.Fatal(err)
	}
	res, err := m.Apply(index, 1, raw)
	if err != nil {
		t.Fatal(err)
	}
	return res.Err
}

func newMachine(t *testing.T) *Machine {
	t.Helper()
	m, _, err := Open(disk.NewMem(1).FS(), "a")
	if err != nil {
		t.Fatal(err)
	}
	m.state = State{Format: 1, NextNode: 2, Nodes: []Member{{ID: 1, Name: "a", Address: "a:1"}}}
	return m
}

// Goal: a token admits one node, once, before it expires; names and addresses are unique.
func TestCluster_Tokens(t *testing.T) {
	m := newMachine(t)
	tok := Token{Hash: HashSecret("s"), Expires: 100}
	node := func(name string) *Member { return &Member{Name: name, Address: name + ":1"} }
	for i, step := range []struct {
		c    Command
		want volume.Errno
	}{
		{Command{Do: AddNode, Node: node("b"), Token: &tok}, volume.EACCES},
		{Command{Do: AddToken, Token: &tok}, volume.OK},
		{Command{Do: AddNode, Time: 50, Node: node("A"), Token: &tok}, volume.EEXIST},
		{Command{Do: AddNode, Time: 50, Node: &Member{Name: "c", Address: "a:1"}, Token: &tok}, volume.EEXIST},
		{Command{Do: AddNode, Time: 50, Node: node("b"), Token: &tok}, volume.OK},
		{Command{Do: AddNode, Time: 50, Node: node("c"), Token: &tok}, volume.EACCES},
		{Command{Do: AddToken, Time: 50, Token: &tok}, volume.OK},
		{Command{Do: AddNode, Time: 101, Node: node("c"), Token: &tok}, volume.EACCES},
	} {
		if got := applyCommand(t, m, uint64(i+2), step.c); got != step.want {
			t.Errorf("step %d: errno %d, want %d", i, got, step.want)
		}
	}
	if s := m.State(); len(s.Nodes) != 2 || s.Nodes[1].ID != 2 || s.NextNode != 3 {
		t.Errorf("nodes %+v, next %d", s.Nodes, s.NextNode)
	}
}

// Goal: the checkpoint brings back what was applied; a command of a newer version is an error, never skipped.
func TestCluster_Checkpoint(t *testing.T) {
	m := newMachine(t)
	if e := applyCommand(t, m, 9, Command{Do: AddVolume, Volume: &Volume{Name: "v"}}); e != 0 {
		t.Fatal(e)
	}
	if e := applyCommand(t, m, 10, Command{Do: AddVolume, Volume: &Volume{Name: "v"}}); e != volume.EEXIST {
		t.Errorf("the same name again: errno %d", e)
	}
	if index, err := m.Checkpoint(context.Background()); err != nil || index != 10 {
		t.Fatal(index, err)
	}
	again, _, err := Open(m.fs, "a")
	if err != nil {
		t.Fatal(err)
	}
	if s := again.State(); len(s.Volumes) != 1 || s.Volumes[0].ID != 9 || again.index != 10 {
		t.Errorf("state after a restart: %+v at %d", s, again.index)
	}
	if _, err := m.Apply(11, 1, []byte(`{"do":"teleport"}`)); err == nil {
		t.Error("an unknown command was skipped")
	}
	if _, err := m.Apply(11, 1, []byte(`{"do":"add-token","token":{"hash":"x","expires":1},"colour":"red"}`)); err == nil {
		t.Error("an unknown field was skipped")
	}
}

// Goal: a rule needs a volume and a sense, replaces the one for its client, and the list is bounded;
// a version that knows no rules refuses the state once it has one.
func TestCluster_Rules(t *testing.T) {
	m := newMachine(t)
	applyCommand(t, m, 9, Command{Do: AddVolume, Volume: &Volume{Name: "v"}})
	if m.State().Format != FirstFormat {
		t.Errorf("format %d without a rule", m.State().Format)
	}
	rule := func(client string) *volume.Rule {
		return &volume.Rule{Client: netip.MustParsePrefix(client), Squash: volume.SquashRoot}
	}
	held := (*m.rules.Load())[9]
	for i, step := range []struct {
		do   string
		vol  volume.ID
		rule *volume.Rule
		want volume.Errno
	}{
		{Allow, 8, rule("10.0.0.0/8"), volume.ENOENT},
		{Allow, 9, rule("10.0.0.0/8"), volume.OK},
		{Allow, 9, rule("10.0.0.0/8"), volume.OK},
		{Allow, 9, rule("10.0.0.1/8"), volume.EINVAL},
		{Allow, 9, &volume.Rule{Client: netip.MustParsePrefix("10.0.0.0/8")}, volume.EINVAL},
		{Allow, 9, rule("10.1.0.0/16"), volume.OK},
		{Deny, 9, rule("10.2.0.0/16"), volume.ENOENT},
		{Deny, 8, rule("10.1.0.0/16"), volume.ENOENT},
	} {
		if got := applyCommand(t, m, uint64(10+i), Command{Do: step.do, Volume: &Volume{ID: step.vol}, Rule: step.rule}); got != step.want {
			t.Errorf("step %d: errno %d, want %d", i, got, step.want)
		}
	}
	if rules := (*m.rules.Load())[9]; len(held) != 0 || len(rules) != 2 || rules[0].Client.Bits() != 16 {
		t.Errorf("rules %v", rules)
	}
	if got := applyCommand(t, m, 30, Command{Do: Deny, Volume: &Volume{ID: 9}, Rule: rule("10.0.0.0/8")}); got != volume.OK {
		t.Errorf("deny: errno %d", got)
	}
	for i := 0; len((*m.rules.Load())[9]) < volume.MaxRules; i++ {
		if got := applyCommand(t, m, uint64(100+i), Command{Do: Allow, Volume: &Volume{ID: 9}, Rule: rule(fmt.Sprintf("192.0.2.%d/32", i))}); got != volume.OK {
			t.Fatalf("rule %d: errno %d", i, got)
		}
	}
	if got := applyCommand(t, m, 900, Command{Do: Allow, Volume: &Volume{ID: 9}, Rule: rule("198.51.100.0/24")}); got != volume.ENOSPC {
		t.Errorf("one rule too many: errno %d", got)
	}

	data, index, term, conf := m.Snapshot()
	other := newMachine(t)
	if err := other.Restore(data, index, term, conf); err != nil || len((*other.rules.Load())[9]) != volume.MaxRules || other.State().Format != rulesFormat {
		t.Errorf("a snapshot: %v, format %d", err, other.State().Format)
	}
	again, _, err := Open(other.fs, "a")
	if err != nil || len((*again.rules.Load())[9]) != volume.MaxRules {
		t.Errorf("a restart: %v", err)
	}
	newer := bytes.Replace(data, []byte(`"format":2`), fmt.Appendf(nil, `"format":%d`, newestFormat+1), 1)
	if err := other.Restore(newer, index, term, conf); err == nil || !strings.Contains(err.Error(), "upgrade") {
		t.Errorf("a newer version's state: %v", err)
	}
}

// Goal: while a volume moves it can be sent elsewhere, or back, and all who may have something of it, or a vote, are still known.
func TestCluster_RedirectVolume(t *testing.T) {
	m := newMachine(t)
	for id := uint64(2); id <= 5; id++ {
		m.state.Nodes = append(m.state.Nodes, Member{ID: id})
	}
	m.state.Volumes = []Volume{{ID: 7, Replicas: []uint64{1, 2, 3}}}
	for i, step := range []struct {
		do      string
		from    []uint64
		to      []uint64
		want    volume.Errno
		leaving []uint64
	}{
		{RedirectVolume, []uint64{1, 2, 3}, []uint64{1, 2, 4}, volume.EEXIST, nil},
		{PlaceVolume, []uint64{1, 2, 3}, []uint64{1, 2, 4}, volume.OK, []uint64{3}},
		{PlaceVolume, []uint64{1, 2, 4}, []uint64{1, 2, 3}, volume.EEXIST, []uint64{3}},
		{RedirectVolume, []uint64{1, 2, 3}, []uint64{1, 2, 5}, volume.EEXIST, []uint64{3}},
		{RedirectVolume, []uint64{1, 2, 4}, []uint64{1, 2}, volume.EINVAL, []uint64{3}},
		{RedirectVolume, []uint64{1, 2, 4}, []uint64{1, 2, 5}, volume.OK, []uint64{3, 4}},
		{RedirectVolume, []uint64{1, 2, 5}, []uint64{1, 2, 3}, volume.OK, []uint64{4, 5}},
	} {
		got := applyCommand(t, m, uint64(i+2), Command{Do: step.do, From: step.from, Volume: &Volume{ID: 7, Replicas: step.to}})
		if v := m.state.Volumes[0]; got != step.want || !slices.Equal(v.Leaving, step.leaving) {
			t.Errorf("step %d: errno %d, leaving %d; want %d, %d", i, got, v.Leaving, step.want, step.leaving)
		}
	}
}

// Goal: a checkpoint or snapshot never holds more than its index says: what is above it would be applied twice. Method: volumes
// have the index of their entry.
func TestCluster_IndexOfState(t *testing.T) {
	m := newMachine(t)
	const last = 1000
	go func() {
		for i := uint64(2); i <= last; i++ {
			applyCommand(t, m, i, Command{Do: AddVolume, Volume: &Volume{Name: fmt.Sprint("v", i)}})
		}
	}()
	for index := uint64(0); index < last && !t.Failed(); {
		var data []byte
		data, index, _, _ = m.Snapshot()
		var s State
		if err := json.Unmarshal(data, &s); err != nil {
			t.Fatal(err)
		}
		if n := len(s.Volumes); n > 0 && uint64(s.Volumes[n-1].ID) > index {
			t.Fatalf("a snapshot at %d has entry %d", index, s.Volumes[n-1].ID)
		}
	}
}

// Goal: commands that the first release knows have no field that it does not know, since it would not continue. Method: one with every field set.
func TestClusterCommand_FirstRelease(t *testing.T) {
	c := Command{Do: AddVolume, Time: 1, From: []uint64{1}, Rule: &volume.Rule{}, Node: &Member{}, Volume: &Volume{}, Token: &Token{}}
	for _, v := range []any{c.Node, c.Volume, c.Token, c.Rule} {
		for _, field := range reflect.ValueOf(v).Elem().Fields() {
			switch field.Kind() {
			case reflect.String:
				field.SetString("x")
			case reflect.Bool:
				field.SetBool(true)
			case reflect.Int64, reflect.Int:
				field.SetInt(1)
			case reflect.Uint64, reflect.Uint32:
				field.SetUint(1)
			case reflect.Slice:
				field.Set(reflect.MakeSlice(field.Type(), 1, 1))
			}
		}
	}
	c.Rule.Client = netip.MustParsePrefix("192.0.2.0/24")
	c.Volume.Clients = nil // no command has them
	c.Node.Witness = false // none joins while such a node is a member (TestWitness_OlderNode)
	raw, err := c.Encode()
	if err != nil {
		t.Fatal(err)
	}
	var fields map[string]any
	if err := json.Unmarshal(raw, &fields); err != nil {
		t.Fatal(err)
	}
	for of, want := range map[string]string{
		"":       "do from node rule time token volume",
		"node":   "address id leaving name pending replaces",
		"volume": "created founders id joined leaving name replicas",
	} {
		got := fields
		if of != "" {
			got = fields[of].(map[string]any)
		}
		if names := strings.Join(slices.Sorted(maps.Keys(got)), " "); names != want {
			t.Errorf("%q has the fields %q; 3a326a4 knows %q", of, names, want)
		}
	}
}
