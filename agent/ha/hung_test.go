package ha

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"trinas/replica"
)

// Goal: the running guests of a node that is online without an agent are named, after the time of a
// restart. A node that HA takes care of, or that another node reaches, is no such case.
func TestHungGuests(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*replica.Status, *HungGuests)
		want   string
	}{
		"its agent is down":    {func(*replica.Status, *HungGuests) {}, "CRITICAL guests-hang guests hang on pve1, which is online while its agent is unreachable: vm:100 on"},
		"it is connected":      {func(st *replica.Status, _ *HungGuests) { st.Nodes[0].Connected = true }, ""},
		"another reaches it":   {func(st *replica.Status, _ *HungGuests) { st.Nodes[0].ReachedBy = &[]string{"pve3"} }, ""},
		"this node is cut off": {func(st *replica.Status, _ *HungGuests) { st.Cluster.Primary = "" }, ""},
		"it is offline": {func(_ *replica.Status, h *HungGuests) {
			change(t, h.Dir, ".members", `{"cluster":{"quorate":1},"nodelist":{"pve1":{"online":0},"pve2":{"online":1}}}`)
		}, ""},
		"its guests are stopped": {func(_ *replica.Status, h *HungGuests) {
			h.Images = func(string) ([]replica.Image, error) { return nil, nil }
		}, ""},
	} {
		st := cluster()
		st.Node, st.Cluster.Primary, st.Nodes[0].Connected = st.Nodes[1], "pve2", false
		h := &HungGuests{Dir: tree(t), Status: func() replica.Status { return st }}
		guests := readTree(t, h.Dir).Guests
		h.Images = func(string) ([]replica.Image, error) { // 101 has moved to pve2, and is still active on pve1
			return []replica.Image{{Path: guests[0].Disks[0].Path, Writers: []string{"pve1"}}, {Path: guests[1].Disks[0].Path, Writers: []string{"pve1", "pve2"}}}, nil
		}
		c.change(&st, h)
		began := time.Now()
		for _, after := range []time.Duration{0, hungAfter - time.Second, hungAfter} {
			if err := h.look(began.Add(after)); err != nil {
				t.Fatal(err)
			}
			got := fmt.Sprint(h.Problems())
			if expected := c.want != "" && after == hungAfter; expected && !strings.Contains(got, c.want) || !expected && got != "[]" {
				t.Errorf("%s, after %s: %s", name, after, got)
			}
		}
	}
}
