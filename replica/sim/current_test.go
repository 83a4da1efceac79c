package sim

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

// Goal: a command is judged by all that the cluster has decided before it, on whichever node it is typed. Method: node 3 hears nothing while
// node 4 joins and takes the replica of node 2, and is asked as soon as it hears again.
func TestCommands_OnANodeThatLags(t *testing.T) {
	t.Parallel()
	ctx := context.Background()
	for name, command := range map[string]func(*replica.Node) error{
		"move":    func(n *replica.Node) error { return n.MoveVolume(ctx, "v", "node4", "node2") },
		"primary": func(n *replica.Node) error { return n.Transfer(ctx, "v", "node4") },
		"remove":  func(n *replica.Node) error { return n.RemoveNode(ctx, "node4") },
		"replace": func(n *replica.Node) error { _, err := n.ReplaceToken(ctx, "node4"); return err },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := New(t, 2540, 3)
				c.Volume("v")
				c.Net.Pause(3)
				c.Join("node4", c.token())
				time.Sleep(3 * time.Second)
				if err := c.Node(1).MoveVolume(ctx, "v", "node2", "node4"); err != nil {
					t.Fatal(err)
				}
				time.Sleep(10 * time.Second)
				c.Net.Resume(3)
				if err := command(c.Node(3)); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// Goal: a witness that has arrived can be given a volume at once, also on the node that has yet to hear of that.
func TestCommands_RightAfterAWitnessHasArrived(t *testing.T) {
	t.Parallel()
	ctx := context.Background()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 2541, 2)
		if _, err := c.Node(1).CreateVolume(ctx, "v", 1); err != nil {
			t.Fatal(err)
		}
		c.JoinWitness(1, "node3", c.token())
		for slices.ContainsFunc(c.Node(1).Known().Nodes, func(n replica.NodeStatus) bool { return n.Joining }) {
			time.Sleep(time.Millisecond)
		}
		if err := c.Node(2).SetReplicas(ctx, "v", 2); err != nil {
			t.Error(err)
		}
	})
}

// Goal: a command that has taken effect succeeds, although its answer was lost and it was sent again to the next primary.
// Method: the cluster's primary restarts at various times while the command is in flight.
func TestCommands_AnswerLost(t *testing.T) {
	t.Parallel()
	const delay = 10 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		c, ctx := New(t, 2541, 3), t.Context()
		c.Net.SetDelay(delay)
		client := netip.MustParsePrefix("192.0.2.0/24")
		commands := []func(*replica.Node) error{
			func(n *replica.Node) error { _, err := n.CreateVolume(ctx, "v", 3); return err },
			func(n *replica.Node) error {
				return n.Allow(ctx, "v", volume.Rule{Client: client, Squash: volume.SquashRoot})
			},
			func(n *replica.Node) error { return n.Deny(ctx, "v", client) },
			func(n *replica.Node) error { return n.DeleteVolume(ctx, "v") },
		}
		for after := 5 * delay; after <= 11*delay; after += delay {
			for i, command := range commands {
				c.awaitOK(1)
				var primary uint64
				_, err := fmt.Sscanf(c.status(1).Cluster.Primary, "node%d", &primary)
				c.must(err)
				node, result := c.Node(primary%3+1), make(chan error)
				go func() { result <- command(node) }()
				time.Sleep(after)
				c.Crash(primary)
				c.Start(primary)
				if err := <-result; err != nil {
					t.Errorf("command %d, with a restart after %s: %v", i, after, err)
				}
			}
		}
	})
}
