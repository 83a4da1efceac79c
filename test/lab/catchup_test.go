package lab

import (
	"fmt"
	"math"
	"testing"
	"time"
)

// unlimitedVerify keeps the comparison of replicas at the end of a test short.
const unlimitedVerify = "[verify]\nrate = \"0\"\n"

// absentPlay has a volume whose third node has missed the writing of a whole image. That is more
// than the log holds. The node is still stopped.
func absentPlay(t *testing.T, imageBytes, resyncRateBytes int64) (*play, *Images) {
	t.Helper()
	config := fmt.Sprintf("%s[resync]\nrate = \"%d\"\n", SmallLogConfig, resyncRateBytes)
	u := newPlay(t, 6*time.Minute, Options{Config: config + unlimitedVerify})
	u.must(u.lab.Form(u.ctx))
	u.must(u.lab.CreateVolume(u.ctx, "v"))
	u.must(u.lab.SetPrimary(u.ctx, "v", u.lab.Nodes[0]))
	u.must(u.lab.Nodes[2].Shutdown(u.ctx))
	return u, u.filledImage("disk", imageBytes)
}

// filledImage creates an image through the first node and writes all of it.
func (u *play) filledImage(name string, sizeBytes int64) *Images {
	u.t.Helper()
	image, err := u.lab.Nodes[0].OpenImages(u.ctx, "v", name)
	u.must(err)
	u.t.Cleanup(image.Close)
	u.must(image.Fill(u.ctx, sizeBytes))
	return image
}

// requireResync fails the test unless the node has begun a resync.
func (u *play) requireResync(n *Node) {
	u.t.Helper()
	resyncs, err := n.Events("resync-begin")
	u.must(err)
	if resyncs == 0 {
		u.t.Fatalf("%s has caught up without a resync, so the test proves nothing", n.Name)
	}
}

// Goal: a resync continues where it was after a restart of the replica's agent. Method: the kernel
// counts the bytes that the node receives.
func TestResync_ContinuesAfterRestart(t *testing.T) {
	t.Parallel()
	const imageBytes, maxRefetchedBytes = SmallLogOverflowBytes, 64 << 20
	u, _ := absentPlay(t, imageBytes, 96<<20)
	n1, n3 := u.lab.Nodes[0], u.lab.Nodes[2]
	before, err := n3.ReceivedBytes()
	u.must(err)

	u.must(n3.Start(u.ctx))
	u.must(n3.AwaitReceived(u.ctx, before+imageBytes/2))
	u.must(n3.Shutdown(u.ctx))
	u.requireResync(n3)
	u.must(n3.Start(u.ctx))
	u.must(n3.AwaitCatchUp(u.ctx, "v", n1, math.MaxInt))

	after, err := n3.ReceivedBytes()
	u.must(err)
	if received := after - before; received > imageBytes+maxRefetchedBytes {
		t.Errorf("the replica lacked %d MiB and has received %d MiB", imageBytes>>20, received>>20)
	}
	u.says(n1, 0, "All replicas are the same", "verify", "v")
}

// Goal: during an upgrade, a replica of this version resyncs from a primary of release 0.2.0, and
// the reverse. The older replicas also apply this version's batches of merges.
func TestResync_WithLastRelease(t *testing.T) {
	t.Parallel()
	old, now := programAt(t, release020), currentProgram(t)
	u := newPlay(t, 8*time.Minute, Options{Binary: old, Config: SmallLogConfig + unlimitedVerify})
	ctx, l := u.ctx, u.lab
	n1, n2, n3 := l.Nodes[0], l.Nodes[1], l.Nodes[2]
	u.must(l.Form(ctx))
	u.must(l.CreateVolume(ctx, "v"))
	u.must(l.SetPrimary(ctx, "v", n1))
	u.must(n3.Shutdown(ctx))
	u.filledImage("disk", SmallLogOverflowBytes)
	plain, err := n1.Volume(ctx, "v")
	u.must(err)
	u.must(n1.control.TakeSnapshot(ctx, "v", "s", []string{"disk"}))
	n3.binary = now
	u.must(n3.Start(ctx))
	u.must(n3.AwaitCatchUp(ctx, "v", n1, math.MaxInt))
	u.requireResync(n3)

	u.must(l.SetPrimary(ctx, "v", n3))
	u.must(n2.Shutdown(ctx))
	image, err := n3.OpenImages(ctx, "v", "disk")
	u.must(err)
	defer image.Close()
	u.must(image.Fill(ctx, SmallLogOverflowBytes))
	u.must(n2.Start(ctx))
	u.must(n2.AwaitCatchUp(ctx, "v", n3, math.MaxInt))
	u.requireResync(n2)

	u.must(n3.control.DeleteSnapshot(ctx, "v", "s", []string{"disk"}))
	u.must(n3.AwaitMerged(ctx, "v", plain.UsedBytes))
	u.says(n3, 0, "All replicas are the same", "verify", "v")
}
