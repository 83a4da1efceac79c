package lab

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"trinas/replica"
)

// awaitNoLag waits until all replicas of the volume v have every committed entry. UpToDate alone allows for megabytes.
func (u *play) awaitNoLag(primary *Node) {
	u.t.Helper()
	u.must(primary.Await(u.ctx, "no replica of volume v lags", func(ctx context.Context) (bool, error) {
		v, err := primary.Volume(ctx, "v")
		return err == nil && !slices.ContainsFunc(v.Replicas, func(r replica.ReplicaStatus) bool {
			return r.State != replica.UpToDate || r.LagEntries > 0
		}), err
	}))
}

// Goal: references and compression are used only between nodes that know them, whichever node is the primary. A
// release 0.5.0 beside them stays connected, and all replicas end up equal. Method: the ports are the limit, and
// a node that gets its own writes back receives at least their bytes.
func TestReferences_BesideOlderRelease(t *testing.T) {
	t.Parallel()
	old := programAt(t, release050)
	u := newPlay(t, 5*time.Minute, Options{Nodes: 3, Config: unlimitedVerify})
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
	// The primary sends no references while either secondary is far behind. One may be so by now, and on a busy machine
	// it could fall behind again. So each of the counted writes begins when both have all earlier ones.
	image, err := n2.OpenImages(u.ctx, "v", n2.Name)
	u.must(err)
	defer image.Close()
	one := Scattered(writeBytes, 1, 16<<20)
	one.Count, one.Random = 1, true
	u.awaitNoLag(n1)
	before, err := n2.ReceivedBytes()
	u.must(err)
	for range writes {
		_, err := image.Write(u.ctx, one)
		u.must(err)
		u.awaitNoLag(n1)
	}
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
