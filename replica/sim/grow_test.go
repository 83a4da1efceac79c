package sim

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
)

// kept waits until exactly these nodes have a part in the volume, and one may fail.
func (p pair) kept(through uint64, names ...string) {
	p.t.Helper()
	want := strings.Join(names, ":UpToDate ") + ":UpToDate"
	p.wait(want, func() bool { return p.replicas(p.vol) == want && !p.moving(through) })
	p.awaitMargin(through)
}

func (p pair) replaceToken(through uint64, name string) string {
	p.t.Helper()
	token, err := p.Node(through).ReplaceToken(context.Background(), name)
	if err != nil {
		p.t.Fatal(err)
	}
	return token
}

// Goal: one node becomes two and a witness, in either order, and then three, while a guest writes and hardly waits. Status says at each step what
// may fail.
func TestGrow_FromOneNode(t *testing.T) {
	t.Parallel()
	for _, witnessFirst := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			p := pair{Cluster: New(t, 2530, 1)}
			p.vol = p.Volume("v")
			p.f = p.create(p.vol, "f")
			p.writes(1, 1)
			longest := make(chan time.Duration, 1)
			go func() { longest <- p.longestWrite(1, p.vol, p.f, 25*time.Second) }()

			const alone = "no node may fail: volume v is on node1 alone; "
			p.awaitSaid(1, alone+"a second node has to join")
			witness, second := "node3", "node2"
			if witnessFirst {
				witness, second = second, witness
				p.Crash(p.addWitness(farWay))
				p.awaitSaid(1, alone+"a second node with data")
				p.Join(second, p.token()) // one node does not need its witness
				p.Start(2)
			} else {
				p.Join(second, p.token())
				p.awaitSaid(1, alone+"two nodes need each other")
				p.addWitness(farWay)
			}
			p.kept(1, "node1", "node2", "node3")

			p.Join("node4", p.replaceToken(1, witness))
			p.kept(1, "node1", second, "node4")
			if len(longest) > 0 {
				t.Fatal("the guest has ended before")
			}
			if took := <-longest; took > 20*time.Millisecond {
				t.Errorf("a write has taken %s", took)
			}
			p.Crash(1)
			p.has(4, 1)
		})
	}
}

// Goal: a dead node with data and a dead witness are replaced as any node is.
func TestGrow_Replace(t *testing.T) {
	t.Parallel()
	withPair(t, 2531, func(t *testing.T, p pair) {
		p.Crash(2)
		p.writes(1, 2)
		p.Join("node4", p.replaceToken(1, "node2"))
		p.kept(1, "node1", "node3", "node4")
		p.Crash(theWitness)
		p.JoinWitness(1, "node5", p.replaceToken(1, "node3"))
		p.kept(1, "node1", "node4", "node5")
		p.Crash(1)
		p.has(4, 2)
		p.replaceToken(4, "node1") // the cluster's own group continues, too
	})
}

// Goal: a third node takes the witness's place by one command, and gives it back by another.
func TestGrow_ThirdCopy(t *testing.T) {
	t.Parallel()
	withPair(t, 2532, func(t *testing.T, p pair) {
		p.Join("node4", p.token())
		time.Sleep(3 * time.Second)
		if err := p.Node(2).SetReplicas(context.Background(), "v", 3); err != nil {
			t.Fatal(err)
		}
		p.kept(1, "node1", "node2", "node4")
		p.Crash(theWitness)
		p.Crash(2)
		p.replaceToken(1, "node2") // two of three are a majority: the witness has no vote there
		p.Start(theWitness)
		p.remove(1, "node2")
		p.kept(1, "node1", "node3", "node4")
		p.Crash(1)
		p.has(4, 1)
	})
}

// Goal: what cannot be with a witness is refused, with what is in the way.
func TestGrow_Refusals(t *testing.T) {
	t.Parallel()
	ctx := context.Background()
	join := func(c *Cluster, through, token string) error {
		m := c.candidate("more")
		m.opt.Witness = true
		return replica.Join(ctx, m.opt, "more", through+":7370", token)
	}
	refused := func(t *testing.T, err error, want string) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
	withPair(t, 2533, func(t *testing.T, p pair) {
		n := p.Node(1)
		refused(t, join(p.Cluster, "node1", p.token()), "has a witness, node3")
		refused(t, join(p.Cluster, "node3", p.token()), "cannot admit nodes")
		refused(t, n.Transfer(ctx, "v", "node3"), "cannot be a primary")
		refused(t, n.SetReplicas(ctx, "v", 3), "needs 1 more nodes")
		refused(t, n.RemoveNode(ctx, "node3"), "trinas node replace node3")
		refused(t, p.Node(theWitness).DeleteVolume(ctx, "v"), "on a node with data")
		one, err := n.CreateVolume(ctx, "one", 1)
		if err != nil {
			t.Fatal(err)
		}
		refused(t, n.MoveVolume(ctx, "one", one.Primary, "node3"), "exactly two replicas")
	})
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 2534, 3)
		c.Net.SetOlder(2, true)
		refused(t, join(c, "node1", c.token()), "node2 is of an older version")
		c.Crash(2)
		refused(t, join(c, "node1", c.token()), "node2 does not answer")
	})
}
