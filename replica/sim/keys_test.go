package sim

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/transport"
	"trinas/replica/volume"
	"trinas/test/need"
)

// gather has all nodes that are up ask each other, as their agents do every few seconds, and note what they hear.
func (c *Cluster) gather() {
	time.Sleep(time.Millisecond) // a node may just have started: what it reports before its connection is noted counts as of the one before
	for id := uint64(1); id <= uint64(len(c.nodes)); id++ {
		if n := c.Node(id); n != nil {
			n.Gather(context.Background())
		}
	}
	time.Sleep(1100 * time.Millisecond)
}

// renewed reports whether all nodes answer each other and show certificates by one authority, which it returns.
func (c *Cluster) renewed() (authority string, ok bool) {
	for id := uint64(1); id <= uint64(len(c.nodes)); id++ {
		keys := c.Node(id).Keys(context.Background())
		for _, k := range keys.Nodes {
			if !k.Renewed {
				return "", false
			}
		}
		if authority != "" && keys.Authority != authority {
			return "", false
		}
		authority = keys.Authority
	}
	return authority, true
}

func (c *Cluster) awaitRenewed() (authority string) {
	c.t.Helper()
	c.wait("certificates by one authority", func() (ok bool) { authority, ok = c.renewed(); return ok })
	return authority
}

// writeAround writes through one node and reads through the others that are up.
func (c *Cluster) writeAround(vol volume.ID, f volume.Attr, from uint64, content int) {
	c.t.Helper()
	if res, err := c.Do(from, vol, writeOp(f, 0, pattern(content)), 10*time.Second); err != nil || res.Err != volume.OK {
		c.t.Fatalf("write through node %d: %v, errno %d", from, err, res.Err)
	}
	for id := uint64(1); id <= 3; id++ {
		if c.Node(id) == nil {
			continue
		}
		res, err := c.Do(id, vol, readOp(f, 0, uint32(len(pattern(content)))), 10*time.Second)
		if err != nil || string(res.Data) != string(pattern(content)) {
			c.t.Errorf("read through node %d: %v", id, err)
		}
	}
}

// Goal: certificates and the authority are renewed long before their ends while the cluster is used, and a cluster, or a node, that was off
// for longer than any certificate is good comes back by itself. Method: years pass while all are up, by their clocks, and while all or one are off.
func TestCluster_Decades(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var years atomic.Int64
		c := New(t, 401, 3, func(o *replica.Options) {
			o.WallClock = func() time.Time { return time.Now().AddDate(int(years.Load()), 0, 0) }
		})
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.gather()
		now := c.nodes[0].opt.WallClock
		authorities := map[string]bool{}
		for years.Load() < 60 {
			years.Add(1)
			c.gather()
			c.writeAround(vol, f, uint64(1+years.Load()%3), int(years.Load()))
			authorities[c.awaitRenewed()] = true
			for _, k := range c.Node(1).Keys(t.Context()).Nodes {
				if left := k.CertificateEnds.Sub(now()); left < transport.NodeLife/2-time.Hour {
					t.Errorf("after %d years the certificate of %s is good for %s", years.Load(), k.Node, left)
				}
			}
			if left := c.Node(1).Keys(t.Context()).Ends.Sub(now()); left < transport.CALife/2-time.Hour {
				t.Errorf("after %d years the authority's certificate is good for %s", years.Load(), left)
			}
		}
		if len(authorities) != 5 {
			t.Errorf("%d authorities in 60 years", len(authorities))
		}
		c.Kill(3)
		years.Add(25) // node 3 misses a renewal
		c.gather()
		c.writeAround(vol, f, 1, 61)
		c.Start(3)
		c.waitUpToDate(vol)
		c.awaitRenewed()
		for id := uint64(1); id <= 3; id++ {
			c.Kill(id)
		}
		years.Add(100)
		for id := uint64(1); id <= 3; id++ {
			c.Start(id)
		}
		c.waitUpToDate(vol)
		c.gather()
		c.awaitRenewed()
		c.writeAround(vol, f, 2, 62)
	})
}

// Goal: the authority can be renewed while a node is off, which then comes back by itself; so does one that joined meanwhile with it, and one whose
// directory is put back from before all that. Tokens from before are good for nothing.
func TestCluster_KeysRenewed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 402, 3)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.Kill(2)
		backup := c.Backup(2) // it knows nobody's key
		c.Start(2)
		c.waitUpToDate(vol)
		c.gather()
		before := c.awaitRenewed()
		c.Kill(3)
		token := c.token()
		if err := c.Node(1).RenewKeys(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.writeAround(vol, f, 1, 1)
		if err := c.candidate("late").join("late", token); err == nil || !strings.Contains(err.Error(), "were renewed") {
			t.Errorf("join by a token from before: %v", err)
		}
		c.Join("node4", c.token())
		c.Kill(1) // node 3 meets nodes 2 and 4, and knows nothing of the last
		c.Start(3)
		c.wait("node 3", func() bool {
			st := c.Node(3).Status(context.Background())
			return len(st.Nodes) == 4 && st.Nodes[1].Connected && st.Nodes[3].Connected
		})
		c.Start(1)
		if after := c.awaitRenewed(); after == before {
			t.Error("the authority is the former one")
		}
		c.Kill(2)
		c.Restore(2, backup)
		c.Start(2)
		c.awaitRenewed()
		c.waitUpToDate(vol)
		c.writeAround(vol, f, 2, 2)
	})
}

// Goal: whatever breaks down while the authority is renewed, all come back, and to one authority. Method: the k-th disk operation of a node from
// the renewal's beginning on crashes it; every third time all others are killed then too.
func TestCluster_KeysRenewedCrash(t *testing.T) {
	need.LongRun(t)
	t.Parallel()
	for victim := uint64(1); victim <= 2; victim++ {
		synctest.Test(t, func(t *testing.T) {
			c := New(t, 403+victim, 3)
			vol := c.Volume("v")
			f := c.create(vol, "f")
			c.waitUpToDate(vol)
			c.gather()
			for k, through := 1, 0; k <= 60 && through < 3; k++ {
				var ops atomic.Int64
				m := c.nodes[victim-1]
				crashed := make(chan struct{})
				m.disk.OnOp(func(string, string, int64, int64) error {
					if ops.Add(1) == int64(k) {
						close(crashed)
					}
					if ops.Load() >= int64(k) {
						return syscall.EIO
					}
					return nil
				})
				done := make(chan error, 1)
				go func() {
					ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
					defer cancel()
					done <- c.Node(1).RenewKeys(ctx)
				}()
				select {
				case <-crashed:
				case <-time.After(3 * time.Second): // it has written all that there was
					through++
				}
				c.Crash(victim)
				err := <-done
				m.disk.OnOp(m.trouble.hook)
				if k%3 == 0 {
					for id := uint64(1); id <= 3; id++ {
						c.Kill(id)
					}
				}
				for id := uint64(1); id <= 3; id++ {
					if c.Node(id) == nil {
						c.Start(id)
					}
				}
				c.waitUpToDate(vol)
				c.awaitRenewed()
				if t.Failed() {
					t.Fatalf("node %d crashed at operation %d; the renewal: %v", victim, k, err)
				}
			}
			c.writeAround(vol, f, victim, 9)
		})
	}
}

// Goal: of four nodes one can be removed while another one is off: the cluster continues deciding, and gets new keys. The removed one, with the former ones,
// stays out.
func TestCluster_RemovedWhileOneIsOff(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 407, 4)
		c.gather()
		c.Kill(3)
		if err := c.Node(1).RemoveNode(t.Context(), "node4"); err != nil {
			t.Fatal(err)
		}
		c.wait("the removal", func() bool { return len(c.Node(1).Status(context.Background()).Nodes) == 3 })
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if err := c.Node(1).RenewKeys(ctx); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second)
		if c.Node(4).Status(t.Context()).Nodes[0].Connected {
			t.Error("the removed node is connected")
		}
		c.Kill(4)
		c.nodes = c.nodes[:3]
		c.Start(3)
		c.awaitRenewed()
	})
}

// Goal: a renewal is refused, and named is the node, while there is a member that could not follow; nothing has changed then.
func TestCluster_KeysNotRenewed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 405, 3)
		refused := func(say ...string) {
			t.Helper()
			before := c.Node(1).Keys(t.Context()).Authority
			err := c.Node(1).RenewKeys(t.Context())
			for _, text := range say {
				if err == nil || !strings.Contains(err.Error(), text) {
					t.Errorf("%v, want %q", err, text)
				}
			}
			if after := c.Node(1).Keys(t.Context()).Authority; after != before {
				t.Error("the authority was renewed")
			}
		}
		c.Net.SetOlder(3, true)
		refused("node3", "older version", "upgrade")
		c.Kill(3)
		refused("node3", "not connected", "trinas node remove node3")
		c.Net.SetOlder(3, false)
		c.Start(3)
		time.Sleep(time.Second)
		if err := c.Node(1).RenewKeys(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.awaitRenewed()
	})
}

// Goal: a member that is slow to answer does not prevent a renewal. Method: a witness with a round trip of 0.4 s.
func TestCluster_KeysRenewedBesideSlowNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 406, 2)
		c.addWitness(200 * time.Millisecond)
		c.must(c.Node(1).RenewKeys(t.Context()))
		c.wait("the witness's new certificate", func() bool { return c.Node(1).Keys(t.Context()).Nodes[2].Renewed })
	})
}

// Goal: the node whose clock is wrong is named, by how much, by all nodes; of two it is the other one.
func TestCluster_ClockWrong(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var ahead [4]atomic.Int64
		nodes := 0
		c := New(t, 406, 3, func(o *replica.Options) {
			nodes++
			mine := &ahead[nodes]
			o.WallClock = func() time.Time { return time.Now().Add(time.Duration(mine.Load())) }
		})
		look := func(node uint64) string {
			c.gather()
			var out []string
			for _, n := range c.Node(node).Status(context.Background()).Nodes {
				if n.ClockAhead != 0 {
					out = append(out, n.Name+" "+replica.ClockText(n.ClockAhead))
				}
			}
			return fmt.Sprint(out)
		}
		for node := uint64(1); node <= 3; node++ {
			if got := look(node); got != "[]" {
				t.Errorf("node %d says %s", node, got)
			}
		}
		ahead[2].Store(int64(30 * 24 * time.Hour))
		for node := uint64(1); node <= 3; node++ {
			if got := look(node); got != "[node2 30 days ahead]" {
				t.Errorf("node %d says %s", node, got)
			}
		}
		c.Kill(3)
		time.Sleep(15 * time.Second)
		if got := look(2); got != "[node1 30 days behind]" {
			t.Errorf("of two nodes: %s", got)
		}
	})
}
