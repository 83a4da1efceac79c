package sim

import (
	"slices"
	"testing"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

// withFinding is withSlowVerification after a verification has found damage on node 3, at 10 MiB.
func withFinding(t *testing.T, play func(t *testing.T, c *Cluster, vol volume.ID, f volume.Attr)) {
	withSlowVerification(t, 0, func(t *testing.T, c *Cluster, vol volume.ID, f volume.Attr) {
		c.Crash(3)
		fsys, object, sums := c.objectPaths(3, vol, f)
		c.diverge(fsys, object, sums, 10*mib/blockBytes)
		c.Start(3)
		c.awaitUpToDate(vol)
		if st := c.verify(1, vol, false); st.Damaged() != 1 {
			t.Fatalf("%+v", st)
		}
		play(t, c, vol, f)
	})
}

// Goal: a finding and its health problem outlast the start of a verification, a failover and a stop.
func TestVerify_FindingOutlastsStop(t *testing.T) {
	withFinding(t, func(t *testing.T, c *Cluster, vol volume.ID, _ volume.Attr) {
		expectFinding := func(when string) {
			time.Sleep(2 * time.Second)
			warns := slices.ContainsFunc(c.status(1).Health.Problems, func(p replica.Problem) bool { return p.Check == "replica-damaged" })
			if st := c.verifyStatus(vol); st.Damaged() != 1 || !warns {
				t.Errorf("after %s, health warns: %t; %+v", when, warns, st)
			}
		}
		c.must(c.Node(1).Verify(t.Context(), "v", replica.VerifyRequest{}))
		expectFinding("the start")
		c.Transfer(vol, 2)
		expectFinding("a failover")
		c.must(c.Node(1).Verify(t.Context(), "v", replica.VerifyRequest{Stop: true}))
		expectFinding("the stop")
		if st := c.verifyStatus(vol); st.UncomparedBytes != 20*mib-st.DoneBytes {
			t.Errorf("%+v", st)
		}
	})
}

// Goal: a finding stays while its node is down, even if another replica is repaired in the same extent.
func TestVerify_FindingOutlastsAbsence(t *testing.T) {
	withFinding(t, func(t *testing.T, c *Cluster, vol volume.ID, f volume.Attr) {
		c.Crash(3)
		c.damage(2, vol, f, 10*mib+blockBytes, "damage")
		if st := c.verify(1, vol, true); len(st.Findings) != 2 || st.Damaged() != 1 || !st.Findings[0].Earlier || st.UncomparedBytes != 20*mib {
			t.Errorf("without the node: %+v", st)
		}
		c.Start(3)
		c.awaitUpToDate(vol)
		if st := c.verify(1, vol, true); len(st.Findings) != 1 || st.Damaged() != 0 || st.UncomparedBytes != 0 {
			t.Errorf("with the node: %+v", st)
		}
	})
}

// Goal: a finding ends once its block is overwritten or removed, even while another node is down.
func TestVerify_FindingEnds(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(volume.Attr) volume.Op{
		"overwritten": func(f volume.Attr) volume.Op { return writeOp(f, 10*mib, pattern(1)) },
		"removed": func(volume.Attr) volume.Op {
			return volume.Op{Kind: volume.Remove, File: volume.RootID, Gen: 1, Name: "f"}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withFinding(t, func(t *testing.T, c *Cluster, vol volume.ID, f volume.Attr) {
				if res, err := c.Do(1, vol, change(f), time.Second); err != nil || res.Err != volume.OK {
					t.Fatal(err, res.Err)
				}
				c.Crash(2)
				if st := c.verify(1, vol, false); len(st.Findings) != 0 {
					t.Errorf("%+v", st)
				}
			})
		})
	}
}
