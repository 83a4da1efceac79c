package lab

import (
	"context"
	"testing"
	"time"
)

// Goal: the primary sends its own large writes once, also beside release 0.6.0, which can only be the end of a relay.
// Method: the kernel counts. Relays pause whenever a busy machine makes them no faster, so the guest writes until
// they have lasted for a whole run.
func TestRelayedWrites_BesideOlderRelease(t *testing.T) {
	t.Parallel()
	old := programAt(t, release060)
	u := newPlay(t, 6*time.Minute, Options{Nodes: 3, Config: unlimitedVerify})
	n1 := u.lab.Nodes[0]
	u.lab.Nodes[1].binary = old
	u.must(u.lab.Form(u.ctx))
	u.must(u.lab.CreateVolume(u.ctx, "v"))
	u.must(u.lab.SetRateWithQueue(u.ctx, false, "50mbit"))
	image, err := n1.OpenImages(u.ctx, "v", "copy")
	u.must(err)
	defer image.Close()
	const writes, writeBytes = 64, 256 << 10
	load := Scattered(writeBytes, 8, 16<<20)
	load.Count, load.Random = writes, true
	u.must(n1.Await(u.ctx, "it sends each byte about once", func(ctx context.Context) (bool, error) {
		u.must(u.lab.SetPrimary(ctx, "v", n1))
		before, err := n1.SentBytes()
		u.must(err)
		_, err = image.Write(ctx, load)
		u.must(err)
		u.awaitNoLag(n1)
		after, err := n1.SentBytes()
		u.must(err)
		perByte := float64(after-before) / (writes * writeBytes)
		t.Logf("the primary has sent %.2f bytes per byte", perByte)
		return perByte < 1.4, nil
	}))
	u.says(n1, 0, "All replicas are the same", "verify", "v")
}
