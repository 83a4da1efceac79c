package lab

import (
	"errors"
	"sync"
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
	const writes, writeBytes = 48, 256 << 10
	write := func(random bool, nodes ...*Node) {
		errs := make([]error, len(nodes))
		var guests sync.WaitGroup
		for i, n := range nodes {
			image, err := n.OpenImages(u.ctx, "v", n.Name)
			u.must(err)
			defer image.Close()
			load := Scattered(writeBytes, 8, 16<<20)
			load.Count, load.Random = writes, random
			guests.Go(func() { _, errs[i] = image.Write(u.ctx, load) })
		}
		guests.Wait()
		u.must(errors.Join(errs...))
	}
	for _, primary := range []*Node{n3, n1} {
		u.must(u.lab.SetPrimary(u.ctx, "v", primary))
		write(true, n1, n2, n3)
		write(false, n1, n2, n3) // the congested links compress this
	}
	u.must(n1.AwaitUpToDate(u.ctx, "v", n3.Name))
	before, err := n2.ReceivedBytes()
	u.must(err)
	write(true, n2)
	after, err := n2.ReceivedBytes()
	if u.must(err); after-before > writes*writeBytes*3/4 {
		t.Errorf("n2 has written %d bytes, and received %d", writes*writeBytes, after-before)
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
