package lab

import (
	"context"
	"strings"
	"testing"
	"time"
)

// Goal: two busy volumes get separate connections to a current node, and share one to a node of the
// last release, which is not asked for more. All replicas end up equal. Method: a slow network makes
// the volumes wait for each other.
func TestLanes_TwoVolumes(t *testing.T) {
	t.Parallel()
	old := programAt(t, release020)
	u := newPlay(t, 3*time.Minute, Options{Nodes: 3, Config: unlimitedVerify})
	n1, n2, n3 := u.lab.Nodes[0], u.lab.Nodes[1], u.lab.Nodes[2]
	n3.binary = old
	u.must(u.lab.Form(u.ctx))
	connections := func(to *Node) int {
		out, err := n1.Output(u.ctx, "ss", "-Htn", "state", "established", "dst", to.Addr+":7370")
		u.must(err)
		return strings.Count(string(out), "\n")
	}
	volumes := []string{"a", "b"}
	for _, name := range volumes {
		u.must(u.lab.CreateVolume(u.ctx, name))
	}
	u.must(u.lab.SetRate(u.ctx, "200mbit"))
	var stops []func() ([]time.Duration, error)
	for _, name := range volumes {
		u.must(u.lab.SetPrimary(u.ctx, name, n1))
		image, err := n1.OpenImages(u.ctx, name, "disk")
		u.must(err)
		defer image.Close()
		stops = append(stops, image.Start(u.ctx, Scattered(1<<20, 4, 16<<20)))
	}
	const usual = 3 // lanes, besides one probe for a current node
	u.must(n1.Await(u.ctx, "a spare lane", func(context.Context) (bool, error) { return connections(n2) > usual+1, nil }))
	time.Sleep(time.Second) // for writes to use it
	for _, stop := range stops {
		_, err := stop()
		u.must(err)
	}
	u.must(u.lab.SetRate(u.ctx, ""))
	if n := connections(n3); n > usual {
		t.Errorf("%d connections to the older node", n)
	}
	for _, name := range volumes {
		u.says(n1, 0, "All replicas are the same", "verify", name)
	}
	if n, err := n3.Events("connection-refused"); n > 0 || err != nil {
		t.Errorf("the older node has refused %d connections: %v", n, err)
	}
}
