package lab

import (
	"testing"
	"time"
)

// Goal: references and compression are used only between nodes that know them, whichever node is the primary. A
// release 0.5.0 beside them stays connected, and all replicas end up equal. Method: the ports are the limit, and
// a node that gets its own writes back receives at least their bytes.
func TestReferences_BesideOlderRelease(t *testing.T) {
	t.Parallel()
	old := programAt(t, release050)
	u := newPlay(t, 3*time.Minute, Options{Nodes: 3, Config: unlimitedVerify})
	n1, n2, n3 := u.lab.Nodes[0], u.lab.Nodes[1], u.lab.Nodes[2]
	n3.binary = old
	u.must(u.lab.Form(u.ctx))
	u.must(u.lab.CreateVolume(u.ctx, "v"))
	u.must(u.lab.SetRate(u.ctx, "100mbit"))
	write := func(nodes ...*Node) (bytes int) {
		var stops []func() ([]time.Duration, error)
		for _, n := range nodes {
			image, err := n.OpenImages(u.ctx, "v", n.Name)
			u.must(err)
			defer image.Close()
			load := Scattered(256<<10, 4, 16<<20)
			load.Random = len(nodes) == 1 // otherwise it is compressed
			stops = append(stops, image.Start(u.ctx, load))
		}
		time.Sleep(2 * time.Second) // of load
		for _, stop := range stops {
			done, err := stop()
			u.must(err)
			bytes += len(done) * 256 << 10
		}
		return bytes
	}
	for _, primary := range []*Node{n3, n1} {
		u.must(u.lab.SetPrimary(u.ctx, "v", primary))
		write(n1, n2, n3)
	}
	before, err := n2.ReceivedBytes()
	u.must(err)
	written := write(n2)
	after, err := n2.ReceivedBytes()
	if u.must(err); after-before > int64(written)/2 {
		t.Errorf("n2 has written %d bytes, and received %d", written, after-before)
	}
	u.must(u.lab.SetRate(u.ctx, ""))
	u.says(n1, 0, "All replicas are the same", "verify", "v")
	for _, n := range u.lab.Nodes {
		for _, event := range []string{"connection-refused", "operation-refused"} {
			if count, err := n.Events(event); count > 0 || err != nil {
				t.Errorf("%s has logged %s %d times: %v", n.Name, event, count, err)
			}
		}
	}
}
