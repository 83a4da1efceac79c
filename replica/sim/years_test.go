package sim

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/transport"
	"trinas/replica/volume"
)

// Goal: restarts, elections, new keys and volumes that come and go leave nothing behind.
// Method: each round stops the primary in one of three ways, and then uses the volume through that node.
func TestYears_Restarts(t *testing.T) {
	rounds := YearsShare(t, 4000)
	young, _ := afterRestarts(t, 6)
	old, history := afterRestarts(t, rounds)
	old.ExpectLike(t, young, history)
}

func afterRestarts(t *testing.T, rounds int) (f Footprint, history string) {
	synctest.Test(t, func(t *testing.T) {
		var ahead atomic.Int64
		now := func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
		c := New(t, 6801, 3, SmallLog, func(o *replica.Options) { o.WallClock = now })
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		ctx, vol := t.Context(), c.Volume("v")
		file := c.create(vol, "f")
		c.gather()
		authorities, volumes := map[string]bool{}, 0
		for round := range rounds {
			ahead.Add(int64(FiveYears) / int64(rounds))
			id := c.Primary(vol)
			if stop := []func(uint64){c.Crash, c.Kill, nil}[round%3]; stop != nil {
				stop(id)
				c.writeAround(vol, file, id%3+1, round)
				c.Start(id)
			} else {
				c.Restart(id)
			}
			c.waitUpToDate(vol)
			for range 10 {
				must(c.Node(id).TakeSnapshot(ctx, "v", "s", []string{"f"}))
				must(c.Node(id).DeleteSnapshot(ctx, "v", "s", []string{"f"}))
			}
			c.writeAround(vol, file, id, round)
			c.wait("the merge", func() bool { return c.Node(id).Depth(vol, file.File) <= 1 })
			if round%4 == 0 {
				c.useVolumeOnce()
				volumes++
			}
			if round%20 == 0 && round < rounds/2 { // the certificates from the last of these then get old
				c.gather()
				must(c.Node(id).RenewKeys(ctx))
				authorities[c.awaitRenewed()] = true
			}
		}
		// Five more years pass without new keys, so each node has to renew its certificate.
		ahead.Add(int64(FiveYears))
		c.gather()
		c.awaitRenewed()
		for _, k := range c.Node(1).Keys(ctx).Nodes {
			if left := k.CertificateEnds.Sub(now()); left < transport.NodeLife/2 {
				t.Errorf("the certificate of %s is valid for only %s", k.Node, left)
			}
		}
		at, _ := c.Node(1).Position(vol)
		if int(at.Term) < rounds {
			t.Errorf("%d restarts of the primary have led only to term %d", rounds, at.Term)
		}
		history = fmt.Sprintf("%d restarts, %d terms, %d CAs, %d volumes", rounds, at.Term, len(authorities), volumes)
		f = c.Footprint(3, nil)
	})
	return f, history
}

// useVolumeOnce creates a volume, writes to it, and deletes it.
func (c *Cluster) useVolumeOnce() {
	c.t.Helper()
	vol := c.Volume("temporary")
	if res, err := c.Do(1, vol, writeOp(c.create(vol, "f"), 0, pattern(1)), time.Minute); err != nil || res.Err != volume.OK {
		c.t.Fatalf("write: %v, errno %d", err, res.Err)
	}
	if err := c.Node(1).DeleteVolume(c.t.Context(), "temporary"); err != nil {
		c.t.Fatal(err)
	}
}
