package sim

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
)

// readdress has a node that is down start at another address the next time.
func (c *Cluster) readdress(id uint64, address string) {
	m := c.nodes[id-1]
	m.opt.Advertise, m.opt.Network = address, c.Net.attach(address)
}

// startAt starts a node at an address.
func (c *Cluster) startAt(id uint64, address string) {
	c.t.Helper()
	c.readdress(id, address)
	c.Start(id)
}

// allAt waits until every node that is up is connected with every other one, both ways, and has the addresses noted in the cluster's log: there is
// nothing to tell of them.
func (c *Cluster) allAt(want ...string) {
	c.t.Helper()
	c.wait(fmt.Sprintf("all nodes at %q", want), func() bool {
		for id := range uint64(len(c.nodes)) {
			for i, n := range c.Node(id + 1).Status(context.Background()).Nodes {
				if !n.Connected || n.Address != want[i] || n.AddressTrouble != "" || n.Twice != nil {
					return false
				}
			}
		}
		return true
	})
}

func addresses(network int) (all []string) {
	for id := 1; id <= 3; id++ {
		all = append(all, fmt.Sprintf("10.0.%d.%d:7370", network, id))
	}
	return all
}

// renumbered is a cluster with a volume in which all three nodes have numbers for addresses.
func renumbered(t *testing.T, seed uint64) *Cluster {
	c := New(t, seed, 3)
	for id, address := range addresses(0) {
		c.Kill(uint64(id + 1))
		c.startAt(uint64(id+1), address)
		time.Sleep(3 * time.Second)
	}
	c.allAt(addresses(0)...)
	return c
}

// Goal: a node that starts with another address is found by the others, and the cluster's log has it for those that come later. The node itself
// may know only one of them, since another one has moved at the same time.
func TestAddress_OneByOne(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := renumbered(t, 501)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.waitUpToDate(vol)
		c.Kill(2)
		c.Kill(3)
		time.Sleep(5 * time.Second)
		c.startAt(2, "10.9.9.7:1234")
		c.startAt(3, "10.8.8.3:7370")
		want := []string{"10.0.0.1:7370", "10.9.9.7:1234", "10.8.8.3:7370"}
		c.allAt(want...)
		if done := c.fill(1, vol, f, 20, 1); done != 20 {
			t.Errorf("%d writes of 20", done)
		}
		time.Sleep(2 * time.Second)
		for id := range uint64(3) { // what they have heard is on their disks, and in the log
			c.Crash(id + 1)
		}
		for id, address := range want {
			c.startAt(uint64(id+1), address)
		}
		c.allAt(want...)
		c.waitUpToDate(vol)
		if got := c.count(3, vol, f, 20, 1); got != 20 {
			t.Errorf("%d blocks of 20", got)
		}
	})
}

// Goal: all nodes go to another network while they are off, with the same last bytes of their addresses, and find each other by themselves.
func TestAddress_Subnet(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := renumbered(t, 502)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		for id := range uint64(3) {
			c.Crash(id + 1)
		}
		for id, address := range addresses(7) {
			c.startAt(uint64(id+1), address)
		}
		c.allAt(addresses(7)...)
		if done := c.fill(1, vol, f, 20, 1); done != 20 {
			t.Errorf("%d writes of 20", done)
		}
	})
}

// Goal: where nothing tells where the others have gone, one address that a person names on one node is enough for a primary, and one more for
// the third node. Until then each node says where it looks, and what to do. It needs no primary.
func TestAddress_Named(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := renumbered(t, 503)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		for id := range uint64(3) {
			c.Crash(id + 1)
		}
		where := []string{"192.0.2.31:7370", "198.51.100.4:7370", "203.0.113.77:7370"}
		for id, address := range where {
			c.startAt(uint64(id+1), address)
		}
		time.Sleep(15 * time.Second)
		nodes := c.Node(1).Status(t.Context()).Nodes
		if nodes[1].Connected || !strings.Contains(nodes[1].AddressRemedy, "trinas node address node2 ") || !strings.Contains(nodes[0].AddressTrouble, "192.0.2.31:7370 now") {
			t.Fatalf("status says %+v", nodes)
		}
		if err := c.Node(1).SetAddress(t.Context(), "node2", where[2]); err == nil || !strings.Contains(err.Error(), "has not authenticated") {
			t.Errorf("another node's address: %v", err)
		}
		if err := c.Node(1).SetAddress(t.Context(), "node2", where[1]); err != nil {
			t.Fatal(err)
		}
		if done := c.fill(2, vol, f, 20, 1); done != 20 {
			t.Errorf("%d writes of 20 with two nodes", done)
		}
		if err := c.Node(3).SetAddress(t.Context(), "node1", where[0]); err != nil {
			t.Fatal(err)
		}
		c.allAt(where...)
		for name, want := range map[string]string{"node1": "is this one", "node2": "is connected", "node9": "no node is named"} {
			if err := c.Node(1).SetAddress(t.Context(), name, where[1]); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("address of %s: %v", name, err)
			}
		}
	})
}

// Goal: the command for addresses is not in the log while a node is connected that would stop at it; it is there once that node is upgraded. Until then
// that node does not find the one that has moved, which therefore leads nothing: guests continue everywhere.
func TestAddress_OlderNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := renumbered(t, 504)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.waitUpToDate(vol)
		c.Net.SetOlder(1, true)
		c.Kill(3)
		time.Sleep(5 * time.Second)
		if err := c.Node(1).HandOver(t.Context()); err != nil { // node 2 would note it
			t.Fatal(err)
		}
		c.startAt(3, "10.8.8.3:7370")
		c.waitUpToDate(vol)
		for _, primary := range []uint64{3, 1} { // the one that has moved, and the one that does not find it
			c.Transfer(vol, primary)
			time.Sleep(20 * time.Second)
			for id := range uint64(3) {
				if done := c.fill(id+1, vol, f, 20, byte(id)); done != 20 {
					t.Errorf("%d writes of 20 through node %d, after node %d was the primary", done, id+1, primary)
				}
			}
		}
		n := c.Node(2).Status(t.Context()).Nodes[2]
		if !n.Connected || !strings.Contains(n.AddressRemedy, "upgrade node1") {
			t.Errorf("node 2 says of node 3: %+v", n)
		}
		if n := c.Node(3).Status(t.Context()).Nodes[0]; n.Connected || !strings.Contains(n.AddressRemedy, "upgrade it") {
			t.Errorf("node 3 says of node 1: %+v", n)
		}
		c.Net.SetOlder(1, false)
		c.Kill(1)
		c.startAt(1, "10.0.0.1:7370")
		c.allAt("10.0.0.1:7370", "10.0.0.2:7370", "10.8.8.3:7370")
	})
}

// Goal: a copy of a running node stops, and says why; the node itself and the others continue as if nothing were, and name both addresses. The copy may have
// the data of today or of a backup, and tell another address: it is taken neither for a restart, nor for a move, nor for a restored node.
func TestTwice_Clone(t *testing.T) {
	t.Parallel()
	for _, age := range []string{"of now", "of a former run"} {
		t.Run(age, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := renumbered(t, 505)
				vol := c.Volume("v")
				f := c.create(vol, "f")
				c.waitUpToDate(vol)
				var copied = c.Backup(2)
				if age == "of a former run" {
					c.Kill(2)
					c.startAt(2, addresses(0)[1])
				}
				c.waitUpToDate(vol)
				primary := c.Primary(vol)
				opt := c.nodes[1].opt
				opt.Disk, opt.Network = copied.FS(), c.Net.attach("10.0.0.9:7370")
				clone, err := replica.Open(opt)
				if err != nil {
					t.Fatal(err)
				}
				defer clone.Close()
				if err := clone.Advertise("10.0.0.9:7370"); err != nil {
					t.Fatal(err)
				}
				for range 20 {
					for _, node := range []uint64{1, 2} {
						began := time.Now()
						if done := c.fill(node, vol, f, 20, 1); done != 20 || time.Since(began) > time.Second {
							t.Errorf("%d writes of 20 through node %d in %s, while the copy runs", done, node, time.Since(began))
						}
					}
					time.Sleep(time.Second)
				}
				select {
				case <-clone.Done():
				default:
					t.Fatal("the copy goes on")
				}
				if err := clone.Err(); !errors.Is(err, replica.ErrTwice) || !strings.Contains(err.Error(), "10.0.0.2") || !strings.Contains(err.Error(), "trinas wipe") {
					t.Errorf("the copy says %v", err)
				}
				for _, id := range []uint64{1, 3} {
					n := c.Node(id).Status(t.Context()).Nodes[1]
					if n.Twice == nil || !strings.HasPrefix(n.Twice.Older, "10.0.0.2") || !strings.HasPrefix(n.Twice.Younger, "10.0.0.9") || !n.Connected || n.Address != "10.0.0.2:7370" {
						t.Errorf("node %d says of node 2: %+v", id, n)
					}
				}
				if n := c.Node(2).Status(t.Context()).Node; n.Health != replica.Healthy {
					t.Errorf("node 2 is %s: %s", n.Health, n.HealthReason)
				}
				if got := c.Primary(vol); got != primary {
					t.Errorf("the primary went from %d to %d", primary, got)
				}
			})
		})
	}
}
