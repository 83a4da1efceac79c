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
	refusals := func() (count int) {
		for _, n := range u.lab.Nodes {
			connections, err1 := n.Events("connection-refused")
			operations, err2 := n.Events("operation-refused")
			u.must(errors.Join(err1, err2))
			count += connections + operations
		}
		return count
	}
	whileJoining := refusals() // a new node can connect before the others have heard of it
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
	if count := refusals() - whileJoining; count > 0 {
		t.Errorf("the nodes have refused %d connections or operations", count)
	}
}
